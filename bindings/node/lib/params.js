'use strict';

// The arguments of acquires and blocks.

/**
 * Options for an acquire. A number is seconds, and durations are rounded up to whole seconds.
 *
 * @typedef {object} AcquireOptions
 * @property {Duration | undefined} [wait] How long to wait for the lock, 0 to 86400. 0 is a try-lock, which never queues.
 *   Default: 30.
 * @property {Duration | undefined} [deadline] A limit on the wait for the grant, which is not rounded and also
 *   applies to an unresponsive server. The acquire is then cancelled, and rejects with `TicketTimeout`, or with
 *   `TicketNotConnected` if no server is responding. `wait` still applies. Renewing the late grant of a `hold`
 *   can add up to 5 s. Default: none.
 * @property {boolean | undefined} [resolve] Verifies an acquire that got no response, and starts a new one if it was not
 *   granted. The call then rejects with `TicketIndeterminate` only if the verification fails. Default: `false`.
 * @property {Duration | undefined} [lease] The lease TTL, 1 to 250, after which the server releases the lock. It should
 *   exceed the slowest run of the critical section. Default: 60.
 * @property {boolean | undefined} [shared] Acquires a read lock, which excludes only exclusive holders. Not for multiple
 *   locks, and not together with `limit`.
 * @property {number | undefined} [limit] Acquires a semaphore's permit: the maximum number of holders, 1 to 65535. Not
 *   for multiple locks. Default: 1, an exclusive lock.
 * @property {Duration | undefined} [minRemaining] The minimum lease time that must remain when the grant arrives. A grant
 *   with less is released. Default: no minimum.
 * @property {Duration | undefined} [holdAtLeast] Keeps the lock held for this long after the grant, up to the server's
 *   `--max-hold`, so that a short scheduled job runs only once. The server defers an earlier release, even if the process
 *   exits. A shorter `lease` is raised to it, up to 250. Default: 0.
 * @property {AbortSignal | undefined} [signal] Aborting the signal rejects the acquire with the signal's reason. The
 *   waiter leaves the queue, and a late grant is released.
 */

/**
 * The options of `hold` that differ from those of an acquire. A number is seconds, and durations are rounded up to whole seconds.
 *
 * @typedef {object} HoldDurations
 * @property {Duration | undefined} [wait] How long to wait for the lock, 0 to 86400. Default: 60, or 0 for `tryHold`.
 * @property {Duration | undefined} [lease] The lease TTL, 1 to 250. It bounds both the outage that the holder survives and
 *   how long a crashed holder keeps the lock. Default: 30.
 * @property {Duration | undefined} [keep] The maximum time to auto-renew the lease. It never shortens the first lease, so a
 *   short limit also needs a short `lease`. With 0, the lease is the time limit. Default: the server's `--max-hold`.
 */

/**
 * Options for `hold` and `tryHold`.
 *
 * @typedef {HoldDurations & Omit<AcquireOptions, 'wait' | 'lease' | 'resolve'>} HoldOptions
 */

/**
 * @import { Duration } from './input.js'
 * @import { OptionTable } from './native.js'
 *
 * @typedef {ReturnType<typeof acquireParams>} AcquireParams
 */

const { errorOf } = require('./errors.js');
const { types } = require('./host.js');
const input = require('./input.js');
const native = require('./native.js');

const { acquireOptions: ACQUIRE, campaignOptions: CAMPAIGN } = native.constants();

// The core's flag for a `hold`, which a caller cannot set.
const HOLD_FLAG = 'hold';

const ACQUIRE_OPTIONS = optionNames(ACQUIRE).filter((name) => name !== HOLD_FLAG && name !== 'keep');
const HOLD_OPTIONS = optionNames(ACQUIRE).filter((name) => name !== HOLD_FLAG && name !== 'resolve');
const HOLD_DEFAULTS = encode(ACQUIRE, {}, true);

/** @type {(table: OptionTable) => string[]} The options of the core, and those that JavaScript implements. */
function optionNames(table) {
  return [...table.map(([name]) => name), 'signal'];
}

/**
 * Validates the options of a call. `values` has those of the core, in the encoding of src/options.rs.
 *
 * @param {OptionTable} table
 * @param {Record<string, unknown>} options
 */
function encode(table, options, isHold = false) {
  const values = table.map(([name, type]) => {
    const value = name === HOLD_FLAG ? isHold : options[name];
    return value === undefined ? NaN : Number(input[type](name, value));
  });
  return { values, signal: input.signal(options.signal) };
}

/**
 * Validates the arguments of an acquire, in positional or options form.
 *
 * @param {string | readonly string[]} keys
 * @param {unknown} [wait]
 * @param {unknown} [lease]
 */
function acquireParams(keys, wait, lease) {
  /** @type {Record<string, unknown>} */
  let options = { wait, lease };
  if (input.isOptions(wait)) {
    if (lease !== undefined) throw input.typeError('lease', 'passed in the options object', lease);
    options = input.options('options', wait, ACQUIRE_OPTIONS);
  }
  return { keys, ...encode(ACQUIRE, options) };
}

/** @type {(keys: string | readonly string[], options: unknown) => AcquireParams} Validates a `hold`. */
function holdParams(keys, options) {
  const { values, signal } = options === undefined ? HOLD_DEFAULTS : encode(ACQUIRE, input.options('options', options, HOLD_OPTIONS), true);
  return { keys, values, signal };
}

/**
 * Validates the options of a campaign.
 *
 * @param {unknown} options
 */
function campaignParams(options, known = optionNames(CAMPAIGN)) {
  return encode(CAMPAIGN, input.options('options', options, known));
}

/**
 * Whether the arguments after the key of `hold` omit the callback. Neither an undefined callback nor the promise of
 * `hold(key, work())` counts, because nothing would release that lock.
 *
 * @param {any[]} args
 */
function isUnscoped(args) {
  return args.length === 0 || (args.length === 1 && isMeantAsOptions(args[0]));
}

/** @param {any} value */
function isMeantAsOptions(value) {
  return typeof value === 'object' && value !== null && typeof value.then !== 'function';
}

/**
 * Returns the options and the callback of a call whose options can be omitted. Options are never taken for the
 * callback, so that the error for a missing callback does not describe them.
 *
 * @type {(first: any, second: any) => [any, any]}
 */
function splitCallback(first, second) {
  return second === undefined && !isMeantAsOptions(first) ? [undefined, first] : [first, second];
}

/** @param {unknown} fn */
function checkCallback(fn) {
  if (typeof fn !== 'function') throw input.typeError('fn', 'a function', fn);
  if (types.isGeneratorFunction(fn)) throw new TypeError('fn is a generator function: its body would run after the release');
}

/** @type {(options: unknown, fn: unknown) => void} Throws if `hold` would reject these arguments. */
function checkBlock(options, fn) {
  const key = 'valid';
  checkCallback(fn);
  const failure = native.checkAcquire(key, holdParams(key, options).values);
  if (failure) throw errorOf(failure);
}

module.exports = { HOLD_OPTIONS, acquireParams, campaignParams, checkBlock, checkCallback, holdParams, isUnscoped, splitCallback };
