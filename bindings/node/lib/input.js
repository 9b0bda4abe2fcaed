'use strict';

// What JavaScript would let through, and the core has no value for: other types
// are a TypeError, values without a meaning a TicketInvalidInput. All rules of
// the service itself are the core's.

/**
 * How TLS is spoken. By default the certificates that Node's machine trusts, and the host of each address.
 *
 * @typedef {object} TlsOptions
 * @property {string | undefined} [caFile] A PEM file with the certificates to trust, in place of the system's.
 * @property {string | Uint8Array | undefined} [caPem] The same as text or bytes; both may be given.
 * @property {string | undefined} [serverName] The name that the certificate must have, in place of each address's host.
 * @property {boolean | undefined} [dangerouslyAcceptAnyCertificate] Turns every check of the certificate off: anyone on
 *   the path can then read and change all that is said, and hand out locks. For experiments only.
 */

/**
 * What a broker is told.
 *
 * @typedef {object} BrokerOptions
 * @property {string | readonly string[]} addrs The servers, as `host:port`: all nodes of a cluster.
 *   One text may list several, with commas. An IPv6 address stands in brackets; without a port it
 *   is 5225.
 * @property {string | Uint8Array | undefined} [secret] The secret shared with the servers. Default: none.
 * @property {boolean | TlsOptions | undefined} [tls] `true` for TLS with the system's roots. Default: plain TCP.
 * @property {string | undefined} [expectDomain] Talk only to servers of this fencing domain (32 hexadecimal digits), so
 *   that tokens stay comparable. Default: any.
 * @property {number | undefined} [maxPending] How many acquires, and how many releases, may be pending at once; more are
 *   refused. Default: 16,384.
 * @property {boolean | undefined} [onlyConfigured] Dial only the addresses in `addrs`. By default a server may name
 *   another one as the leader, which is dialled too.
 * @property {string | undefined} [clientName] What operators see beside the locks that this broker holds; the first 48 bytes
 *   count. Default: program and host, such as `payroll.js@db3`; empty: no name.
 * @property {string | Uint8Array | undefined} [token] The older name of `secret`. Give one of the two.
 */

/**
 * What a broker is told besides where the servers are.
 *
 * @typedef {Omit<BrokerOptions, 'addrs'>} ConnectOptions
 */

const { TicketInvalidInput } = require('./errors.js');

/** @type {(name: string, wanted: string, value: unknown) => TypeError} */
function typeError(name, wanted, value) {
  const found = value === null ? 'null' : typeof value;
  return Object.assign(new TypeError(`${name} must be ${wanted}, not ${found}`), { code: 'ERR_INVALID_ARG_TYPE' });
}

/** @type {(name: string, value: unknown) => string} */
function text(name, value) {
  if (typeof value !== 'string') throw typeError(name, 'a string', value);
  // Its UTF-8 would be another one.
  if (!value.isWellFormed()) throw new TicketInvalidInput(`${name} is no valid Unicode: it has half a surrogate pair`);
  return value;
}

/**
 * Several keys, and one too many of those that name more than `most`. One text would be as many as it has characters.
 *
 * @type {(value: any, most: number) => string[]}
 */
function keys(value, most) {
  const wanted = "several names, such as ['a', 'b']";
  if (typeof value === 'string' || typeof value?.[Symbol.iterator] !== 'function') throw typeError('keys', wanted, value);
  const named = [];
  for (const key of value) {
    named.push(text('a key', key));
    if (named.length > most) break;
  }
  return named;
}

/** @type {(name: string, value: unknown) => number} */
function seconds(name, value) {
  if (typeof value !== 'number') throw typeError(name, 'a number of seconds', value);
  if (!(value >= 0 && value < Infinity)) {
    throw new TicketInvalidInput(`${name} is ${value}; it must be a number of seconds that is neither negative nor endless`);
  }
  return value;
}

/** @type {(name: string, value: unknown) => bigint} */
function u64(name, value) {
  if (typeof value !== 'bigint') throw typeError(name, 'a bigint', value);
  if (BigInt.asUintN(64, value) !== value) throw new TicketInvalidInput(`${name} is ${value}; it must be 0 to 2^64 - 1`);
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
 * A misspelt option would silently mean its default.
 *
 * @type {(what: string, value: any, known: readonly string[]) => Record<string, unknown>}
 */
function options(what, value, known) {
  if (typeof value !== 'object' || value === null) throw typeError(what, 'an object', value);
  for (const name in value) {
    if (!known.includes(name)) {
      const message = `${what}: there is no option ${name}; there are ${known.join(', ')}`;
      throw Object.assign(new TypeError(message), { code: 'ERR_INVALID_ARG_VALUE' });
    }
  }
  return value;
}

/** @type {(value: unknown) => import('./native.js').Tls | undefined} */
function tls(value) {
  if (value === undefined || value === false) return undefined;
  if (value === true) return { dangerouslyAcceptAnyCertificate: false };
  const known = ['caFile', 'caPem', 'serverName', 'dangerouslyAcceptAnyCertificate'];
  const { caFile, caPem, serverName, dangerouslyAcceptAnyCertificate = false } = options('tls', value, known);
  return {
    caFile: caFile === undefined ? undefined : text('caFile', caFile),
    caPem: caPem === undefined ? undefined : bytes('caPem', caPem),
    serverName: serverName === undefined ? undefined : text('serverName', serverName),
    dangerouslyAcceptAnyCertificate: flag('dangerouslyAcceptAnyCertificate', dangerouslyAcceptAnyCertificate),
  };
}

/** @type {(name: string, value: unknown) => number} */
function count(name, value) {
  if (typeof value !== 'number') throw typeError(name, 'a number', value);
  if (!Number.isInteger(value) || value < 0 || value >= 2 ** 32) {
    throw new TicketInvalidInput(`${name} is ${value}; it must be a whole number of requests, below 2^32`);
  }
  return value;
}

/** @type {(value: unknown) => import('./native.js').Settings} */
function settings(value) {
  const known = ['addrs', 'secret', 'tls', 'expectDomain', 'maxPending', 'onlyConfigured', 'clientName', 'token'];
  const { addrs, secret, tls: tlsOptions, expectDomain, maxPending, onlyConfigured = false, clientName, token } = options('the options', value, known);
  const list = typeof addrs === 'string' ? [addrs] : addrs;
  if (!Array.isArray(list)) throw typeError('addrs', 'a string or an array of strings', addrs);
  return {
    addresses: list.map((address) => text('an address', address)),
    secret: secret === undefined ? undefined : bytes('secret', secret),
    token: token === undefined ? undefined : bytes('token', token),
    tls: tls(tlsOptions),
    expectDomain: expectDomain === undefined ? undefined : text('expectDomain', expectDomain),
    maxPending: maxPending === undefined ? undefined : count('maxPending', maxPending),
    onlyConfigured: flag('onlyConfigured', onlyConfigured),
    clientName: clientName === undefined ? undefined : text('clientName', clientName),
  };
}

/** @type {(value: any) => AbortSignal | undefined} */
function signal(value) {
  if (value === undefined) return value;
  const listens = typeof value?.addEventListener === 'function' && typeof value.removeEventListener === 'function';
  if (!listens || typeof value.aborted !== 'boolean') throw typeError('signal', 'an AbortSignal', value);
  return value;
}

module.exports = { count, flag, keys, options, seconds, settings, signal, text, typeError, u64 };
