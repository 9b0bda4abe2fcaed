'use strict';

// Rejects JavaScript values that the core's types cannot represent: a wrong type is a TypeError, and an unrepresentable
// value is a TicketInvalidInput. The core enforces the service's own limits.

/**
 * A duration: a number of seconds, a `Temporal.Duration`, or an object of units such as `{ minutes: 5 }`. A day is 24
 * hours. Weeks, months and years are rejected with `TicketInvalidInput`, because Temporal gives them no fixed length.
 *
 * @typedef {number | TemporalDuration | DurationUnits} Duration
 */

/**
 * A `Temporal.Duration`. This type does not need the compiler's library `esnext.temporal`.
 *
 * @typedef {{ readonly [Symbol.toStringTag]: 'Temporal.Duration' }} TemporalDuration
 */

/**
 * The sum of one or more units, each a non-negative integer.
 *
 * @typedef {{
 *   readonly [Unit in 'days' | 'hours' | 'minutes' | 'seconds' | 'milliseconds' | 'microseconds' | 'nanoseconds']?: number | undefined
 * }} DurationUnits
 */

/**
 * TLS options. By default, certificates are verified against the system trust store and the host of each address. The
 * client does not use Node's built-in roots or `NODE_EXTRA_CA_CERTS`.
 *
 * @typedef {object} TlsOptions
 * @property {string | undefined} [caFile] A PEM file of certificates to trust instead of the system trust store.
 * @property {string | Uint8Array | undefined} [caPem] PEM certificates to trust, as a string or bytes. Can be combined
 *   with `caFile`.
 * @property {string | undefined} [serverName] The name to verify the certificate against, instead of the host of each
 *   address.
 * @property {string | undefined} [certFile] A PEM file with the client certificate chain, read again on each reconnect.
 * @property {string | undefined} [keyFile] A PEM file with the private key of `certFile`.
 * @property {boolean | undefined} [dangerouslyAcceptAnyCertificate] Disables certificate verification. An on-path
 *   attacker can then read and modify all traffic, and forge grants. For experiments only.
 */

/**
 * Client options.
 *
 * @typedef {object} BrokerOptions
 * @property {string | readonly string[]} addrs The server addresses, as `host:port`. List all nodes of a cluster. A
 *   string can contain several comma-separated addresses. Enclose IPv6 addresses in brackets. The default port is 5225.
 * @property {string | Uint8Array | undefined} [secret] The secret shared with the servers. It is never sent, and is hidden
 *   when you inspect the client. Default: none.
 * @property {string | undefined} [secretFile] A file with the secret, instead of `secret`. Like `caFile`, it is read again
 *   on each reconnect, so a rotation needs no restart.
 * @property {boolean | TlsOptions | undefined} [tls] `true` enables TLS with the system trust store. Default: plain
 *   TCP.
 * @property {string | undefined} [expectDomain] Use only servers in this fencing domain (32 hexadecimal digits), so
 *   that tokens stay comparable. Default: any domain.
 * @property {number | undefined} [maxPending] The maximum number of pending acquires and, separately, of pending
 *   releases. Further calls are rejected. Default: 16,384.
 * @property {boolean | undefined} [onlyConfigured] Connect only to the addresses in `addrs`. By default, the client
 *   also follows a redirect to a leader at another address.
 * @property {string | undefined} [clientName] The name that operators see on this client's locks, truncated to 48
 *   bytes. An empty string sends no name. Default: program, host and PID, such as `payroll.js@db3[42]`.
 * @property {Duration | undefined} [drainTimeout] How long `close` waits for running blocks and terms. They stay renewed
 *   meanwhile. At the limit, their loss signals abort and their leases are left to expire. Default: 5 s.
 */

/**
 * Client options other than the server addresses.
 *
 * @typedef {Omit<BrokerOptions, 'addrs'>} ConnectOptions
 */

/**
 * The client options that have no environment variable.
 *
 * @typedef {Pick<BrokerOptions, 'drainTimeout' | 'maxPending' | 'onlyConfigured'>} EnvOptions
 */

const { TicketInvalidInput } = require('./errors.js');
const { Grant } = require('./grant.js');
const { isStringObject } = require('./host.js').types;

// The key of the environment variables in the options of a client.
const ENVIRONMENT = Symbol('environment');

const FIXED_UNITS = ['days', 'hours', 'minutes', 'seconds', 'milliseconds', 'microseconds', 'nanoseconds'];
const CALENDAR_UNITS = ['years', 'months', 'weeks'];

const DURATION_FORMS = 'a number of seconds, a Temporal.Duration or an object such as { seconds: 30 }';

/** @type {(name: string, expected: string, value: unknown) => TypeError} */
function typeError(name, expected, value) {
  const found = value === null ? 'null' : isTemporalDuration(value) ? 'a Temporal.Duration' : typeof value;
  return Object.assign(new TypeError(`${name} must be ${expected}, not ${found}`), { code: 'ERR_INVALID_ARG_TYPE' });
}

/** @type {(value: any) => boolean} Unlike `instanceof`, it also recognizes a duration of another realm or a polyfill. */
function isTemporalDuration(value) {
  return value?.[Symbol.toStringTag] === 'Temporal.Duration';
}

/**
 * Whether an argument is an options object. A `Temporal.Duration` has no enumerable property, so it would pass for empty
 * options.
 *
 * @type {(value: unknown) => boolean}
 */
function isOptions(value) {
  return typeof value === 'object' && value !== null && !isTemporalDuration(value);
}

/** @type {(name: string, value: unknown) => string} */
function text(name, value) {
  if (typeof value !== 'string') throw typeError(name, 'a string', value);
  // Encoding to UTF-8 would replace a lone surrogate and change the string.
  if (!value.isWellFormed()) throw new TicketInvalidInput(`${name} is not valid Unicode: it contains a lone surrogate`);
  return value;
}

/**
 * Collects at most `max + 1` keys, so that the core rejects an oversized or infinite iterable. A string, even a boxed
 * one, is rejected because it would yield one key per character.
 *
 * @type {(value: any, max: number) => string[]}
 */
function keys(value, max) {
  const expected = "an iterable of strings, such as ['a', 'b']";
  if (typeof value === 'string' || isStringObject(value)) throw typeError('keys', expected, '');
  if (typeof value?.[Symbol.iterator] !== 'function') throw typeError('keys', expected, value);
  const collected = [];
  for (const key of value) {
    collected.push(text('each key', key));
    if (collected.length > max) break;
  }
  return collected;
}

/**
 * Returns the JSON text of a grant or a list of grants, which the core parses.
 *
 * @type {(value: unknown) => string}
 */
function grantJson(value) {
  if (typeof value === 'string') return text('grant', value);
  if (typeof value !== 'object' || value === null) throw typeError('grant', 'a Grant, an array of grants, or JSON text', value);
  // The core reads a grant's own fields, as for one that was posted to a worker. Its `toJSON` would call the addon.
  const fields = (/** @type {unknown} */ one) => (one instanceof Grant ? { ...one } : one);
  return JSON.stringify(Array.isArray(value) ? value.map(fields) : fields(value), function (name, field) {
    // `field` has passed through `BigInt.prototype.toJSON`, which some programs define as a rounding conversion.
    return typeof this[name] === 'bigint' ? this[name].toString() : field;
  });
}

/** @type {(name: string, value: unknown) => number} Converts a `Duration` to seconds. */
function seconds(name, value) {
  const secs = typeof value === 'number' ? value : totalSeconds(name, value);
  if (!(secs >= 0 && secs < Infinity)) {
    throw new TicketInvalidInput(`${name} must be a finite, non-negative number of seconds, not ${secs}`);
  }
  return secs;
}

/** @type {(name: string, value: any) => number} */
function totalSeconds(name, value) {
  if (typeof value !== 'object' || value === null) throw typeError(name, DURATION_FORMS, value);
  const calendarUnit = CALENDAR_UNITS.find((unit) => value[unit]);
  if (calendarUnit) throw new TicketInvalidInput(`${name}: ${calendarUnit} have no fixed length; use days or a smaller unit`);
  if (!isTemporalDuration(value)) checkUnits(name, value);
  try {
    return Temporal.Duration.from(value).total('seconds');
  } catch (/** @type {any} */ cause) {
    if (cause.name === 'TypeError') throw typeError(name, DURATION_FORMS, value);
    if (cause.name !== 'RangeError') throw cause;
    throw new TicketInvalidInput(`${name}: the units must be non-negative integers (${cause.message})`);
  }
}

/** @type {(name: string, units: object) => void} Temporal ignores a misspelled unit beside a valid one, and takes `null` for 0. */
function checkUnits(name, units) {
  for (const [unit, amount] of Object.entries(units)) {
    if (![...FIXED_UNITS, ...CALENDAR_UNITS].includes(unit)) throw unknownName(name, 'unit', unit, FIXED_UNITS);
    if (amount !== undefined && typeof amount !== 'number') throw typeError(`${name}.${unit}`, 'a number', amount);
  }
}

/** @type {(name: string, value: unknown) => number | undefined} */
function optionalSeconds(name, value) {
  return value === undefined ? undefined : seconds(name, value);
}

/** @type {(name: string, value: unknown) => number} */
function integer(name, value) {
  if (typeof value !== 'number') throw typeError(name, 'a number', value);
  if (!Number.isSafeInteger(value)) throw new TicketInvalidInput(`${name} must be a safe integer, not ${value}`);
  return value;
}

/** @type {(name: string, value: unknown) => bigint} */
function u64(name, value) {
  if (typeof value !== 'bigint') throw typeError(name, 'a bigint', value);
  if (BigInt.asUintN(64, value) !== value) throw new TicketInvalidInput(`${name} must be 0 to 2^64 - 1, not ${value}`);
  return value;
}

/** @type {(name: string, value: unknown) => boolean} */
function flag(name, value) {
  if (typeof value !== 'boolean') throw typeError(name, 'a boolean', value);
  return value;
}

/** @type {(name: string, value: unknown) => Buffer} */
function bytes(name, value) {
  if (typeof value === 'string') return Buffer.from(text(name, value));
  if (ArrayBuffer.isView(value)) return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  throw typeError(name, 'a string or a Uint8Array', value);
}

/**
 * Rejects unknown options, because a misspelled option would silently fall back to its default.
 *
 * @type {(what: string, value: any, known: readonly string[]) => Record<string, unknown>}
 */
function options(what, value, known) {
  if (!isOptions(value)) throw typeError(what, 'an object of options', value);
  for (const name in value) {
    if (!known.includes(name)) throw unknownName(what, 'option', name, known);
  }
  return value;
}

/** @type {(what: string, kind: 'option' | 'unit', name: string, known: readonly string[]) => TypeError} */
function unknownName(what, kind, name, known) {
  const message = `${what}: unknown ${kind} ${name}; valid ${kind}s are ${known.join(', ')}`;
  return Object.assign(new TypeError(message), { code: 'ERR_INVALID_ARG_VALUE' });
}

/** @type {(value: unknown) => object | undefined} */
function tls(value) {
  if (value === undefined || value === false) return undefined;
  if (value === true) return { dangerouslyAcceptAnyCertificate: false };
  if (typeof value !== 'object' || value === null) throw typeError('tls', 'a boolean or an object', value);
  const known = ['caFile', 'caPem', 'serverName', 'certFile', 'keyFile', 'dangerouslyAcceptAnyCertificate'];
  const { caFile, caPem, serverName, certFile, keyFile, dangerouslyAcceptAnyCertificate = false } = options('tls', value, known);
  return {
    caFile: caFile === undefined ? undefined : text('caFile', caFile),
    caPem: caPem === undefined ? undefined : bytes('caPem', caPem),
    serverName: serverName === undefined ? undefined : text('serverName', serverName),
    certFile: certFile === undefined ? undefined : text('certFile', certFile),
    keyFile: keyFile === undefined ? undefined : text('keyFile', keyFile),
    dangerouslyAcceptAnyCertificate: flag('dangerouslyAcceptAnyCertificate', dangerouslyAcceptAnyCertificate),
  };
}

/** @type {(name: string, value: unknown) => number} */
function count(name, value) {
  if (typeof value !== 'number') throw typeError(name, 'a number', value);
  if (!Number.isInteger(value) || value < 0 || value >= 2 ** 32) {
    throw new TicketInvalidInput(`${name} must be a non-negative integer below 2^32, not ${value}`);
  }
  return value;
}

/** @type {(value: unknown) => BrokerOptions} Adds the environment variables, which the core parses. */
function withEnvironment(value) {
  const { drainTimeout, maxPending, onlyConfigured } = options('options', value, ['drainTimeout', 'maxPending', 'onlyConfigured']);
  const variables = Object.entries(process.env).filter(([name, setting]) => name.startsWith('TICKETING_') && setting !== undefined);
  return /** @type {BrokerOptions} */ ({ addrs: [], drainTimeout, maxPending, onlyConfigured, [ENVIRONMENT]: variables });
}

/** @type {(value: any) => object} */
function settings(value) {
  const known = ['addrs', 'secret', 'secretFile', 'tls', 'expectDomain', 'maxPending', 'onlyConfigured', 'clientName', 'drainTimeout'];
  const { addrs, secret, secretFile, tls: tlsOptions, expectDomain, maxPending, onlyConfigured = false, clientName, drainTimeout } =
    options('options', value, known);
  const list = typeof addrs === 'string' ? [addrs] : addrs;
  if (!Array.isArray(list)) throw typeError('addrs', 'a string or an array of strings', addrs);
  return {
    environment: value[ENVIRONMENT],
    addresses: list.map((address) => text('each address', address)),
    secret: secret === undefined ? undefined : bytes('secret', secret),
    secretFile: secretFile === undefined ? undefined : text('secretFile', secretFile),
    tls: tls(tlsOptions),
    expectDomain: expectDomain === undefined ? undefined : text('expectDomain', expectDomain),
    maxPending: maxPending === undefined ? undefined : count('maxPending', maxPending),
    onlyConfigured: flag('onlyConfigured', onlyConfigured),
    clientName: clientName === undefined ? undefined : text('clientName', clientName),
    drainTimeout: optionalSeconds('drainTimeout', drainTimeout),
  };
}

/** @type {(value: any) => AbortSignal | undefined} */
function signal(value) {
  if (value === undefined) return value;
  const isEventTarget = typeof value?.addEventListener === 'function' && typeof value.removeEventListener === 'function';
  if (!isEventTarget || typeof value.aborted !== 'boolean') throw typeError('signal', 'an AbortSignal', value);
  return value;
}

module.exports = { bytes, flag, grantJson, integer, isOptions, keys, optionalSeconds, options, seconds, settings, signal, text, typeError, u64, withEnvironment };
