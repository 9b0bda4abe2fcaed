'use strict';

/**
 * A list of 1 to 256 distinct keys: an array, a set or any other iterable. Duplicates are dropped. A string is a single
 * key. Free keys take one round trip together.
 *
 * @typedef {Iterable<string> & object} Keys
 */

/**
 * A `Grant`, or an object that was parsed from its JSON form.
 *
 * @typedef {{ readonly key: string, readonly token: bigint | string }} GrantLike
 */

/**
 * Options for `adopt`. A number or a `Temporal.Duration` is the `lease`.
 *
 * @typedef {Pick<AcquireOptions, 'lease'> | number | TemporalDuration} AdoptOptions
 */

/**
 * The result of `tryHold`: the callback's `value`, unless it was `skipped` because the lock was held.
 *
 * @template T
 * @typedef {{ skipped: false, value: T } | { skipped: true, value?: undefined }} Attempt
 */

/**
 * @import { CampaignOptions, WatchOptions } from './election.js'
 * @import { ElectorOptions } from './elector.js'
 * @import { BrokerOptions, ConnectOptions, Duration, EnvOptions, TemporalDuration } from './input.js'
 * @import { AcquireOptions, HoldOptions } from './params.js'
 */

const { Acquire, AcquireAll, HoldCall } = require('./acquire.js');
const { Bridge } = require('./bridge.js');
const { Call } = require('./call.js');
const { ConnectionStatus } = require('./connection-status.js');
const { elect, observe, watch } = require('./election.js');
const { Elector } = require('./elector.js');
const { TicketTimeout } = require('./errors.js');
const { Holding } = require('./holding.js');
const input = require('./input.js');
const native = require('./native.js');
const { HOLD_OPTIONS, acquireParams, checkCallback, holdParams, isUnscoped, splitCallback } = require('./params.js');
const { Ticket } = require('./ticket.js');
const { Tickets } = require('./tickets.js');

const { maxKeyList: MAX_KEY_LIST } = native.constants();

const UNCLONEABLE = Symbol(
  'a TicketBroker cannot be sent to another thread: send its options and create a new client there',
);

const inspect = Symbol.for('nodejs.util.inspect.custom');

/**
 * The client. It acquires and releases locks, and manages its own connections.
 *
 * The client connects in the background, and retries until a server is available. A pending call keeps the process
 * alive; an idle client does not.
 *
 * ```js
 * const broker = fromEnv();
 * await broker.hold('seat:12', async (ticket, signal) => {
 *   // … write to the database, with ticket.token …
 * });
 * await broker.close();
 * ```
 */
class TicketBroker {
  /**
   * See `Holding.uncloneable`.
   *
   * @internal
   */
  uncloneable = UNCLONEABLE;
  #bridge;
  /** @type {Promise<void> | undefined} */
  #closed;

  /**
   * Throws `TicketInvalidInput` for invalid options, and `TicketTlsError` for an unusable certificate or server name.
   *
   * @param {BrokerOptions} options
   */
  constructor(options) {
    this.#bridge = new Bridge(input.settings(options));
  }

  /**
   * Creates a client for the given servers: `TicketBroker.connect('a:5225', 'b:5225', 'c:5225', { secret })`.
   *
   * @param {string[] | [addrs: readonly string[], options?: ConnectOptions] | [...addrs: string[], options: ConnectOptions]} addrs
   */
  static connect(...addrs) {
    const last = addrs.at(-1);
    // `undefined` after a single address is more likely a missing address than omitted options.
    const hasOptions = last === undefined ? Array.isArray(addrs[0]) : input.isOptions(last) && !Array.isArray(last);
    /** @type {any} */
    const options = hasOptions ? addrs.pop() : {};
    return new TicketBroker({ ...options, addrs: addrs.flat() });
  }

  /**
   * Runs `fn` under the lock, and settles with its result or error. It never resolves if the lock was lost.
   *
   * The call waits up to 60 s, and resolves an acquire that gets no response. The lease is 30 s, and is renewed while
   * `fn` runs, so a callback that hangs keeps the lock until the server's `--max-hold`. `signal` aborts when `fn` must
   * stop: the lock is lost, the client is closing, or `fn` has failed. The ticket cannot be detached.
   *
   * Rejects with one of the following:
   * - `TicketNotHeld`, with a `reason`: the lock was lost, or `fn` threw the reason of `signal`, directly or as the cause
   *   of an `AbortError`. The work may have committed.
   * - any other error of `fn`, unchanged
   * - `TypeError`: `fn` is a generator function or returned a generator, whose body would run after the release
   * - `TicketUnsupported`: the server does not renew leases, and `keep` is unset or exceeds the lease. `fn` did not run.
   * - the errors of `acquire`. `fn` did not run.
   *
   * A release that fails without a loss emits a process warning, and so does a returned Observable or stream. To lock and
   * unlock separately, omit `fn`.
   *
   * @template T
   * @overload
   * @param {string} key
   * @param {(ticket: Ticket, signal: AbortSignal) => T | PromiseLike<T>} fn
   * @returns {Promise<T>}
   */
  /**
   * Runs `fn` under a lock that is acquired with `options`.
   *
   * @template T
   * @overload
   * @param {string} key
   * @param {HoldOptions | undefined} options
   * @param {(ticket: Ticket, signal: AbortSignal) => T | PromiseLike<T>} fn
   * @returns {Promise<T>}
   */
  /**
   * Runs `fn` under multiple locks, which are acquired like `acquireAll`.
   *
   * @template T
   * @overload
   * @param {Keys} keys
   * @param {(tickets: Tickets, signal: AbortSignal) => T | PromiseLike<T>} fn
   * @returns {Promise<T>}
   */
  /**
   * Starts an unscoped hold, for code that locks and unlocks separately. The lock is acquired and renewed as for a
   * callback, until `Ticket.release` or the end of an `await using` scope. Both reject with `TicketNotHeld` if the lock
   * was lost, and `release` also if it gets no response. Stop the work when `Ticket.signal` aborts.
   *
   * ```js
   * const ticket = await broker.hold('seat:12');
   * try {
   *   // … write to the database, with ticket.token …
   * } finally {
   *   await ticket[Symbol.asyncDispose]();
   * }
   * ```
   *
   * **Always release the ticket.** Even if it is garbage-collected, the lock is renewed until `keep` or the server's
   * `--max-hold`, and `close` waits `drainTimeout` for it. It does not keep the process alive, and cannot be detached.
   * A ticket that is collected while its lock is held causes the process warning `TICKETING_HOLD_LEAKED`.
   *
   * Rejects like `acquire`, and with `TicketUnsupported` if the server does not renew leases. An explicit `undefined`
   * after the key is a `TypeError`, because it may be a missing callback.
   *
   * @overload
   * @param {string} key
   * @returns {Promise<Ticket>}
   */
  /**
   * Starts an unscoped hold with `options`: the lock is renewed until the ticket's release, which reports a loss. With a
   * `wait` of 0, a held lock rejects with `TicketTimeout`. The option `signal` cancels only the wait. Use it instead of
   * `Promise.race`, after which nothing would release a late grant.
   *
   * @overload
   * @param {string} key
   * @param {HoldOptions} options
   * @returns {Promise<Ticket>}
   */
  /**
   * Starts an unscoped hold of multiple locks, which are acquired like `acquireAll`.
   *
   * @overload
   * @param {Keys} keys
   * @returns {Promise<Tickets>}
   */
  /**
   * Starts an unscoped hold of multiple locks with `options`.
   *
   * @overload
   * @param {Keys} keys
   * @param {HoldOptions} options
   * @returns {Promise<Tickets>}
   */
  /**
   * Runs `fn` under multiple locks that are acquired with `options`.
   *
   * @template T
   * @overload
   * @param {Keys} keys
   * @param {HoldOptions | undefined} options
   * @param {(tickets: Tickets, signal: AbortSignal) => T | PromiseLike<T>} fn
   * @returns {Promise<T>}
   */
  /**
   * @param {any} key
   * @param {any[]} args
   */
  async hold(key, ...args) {
    const [given, critical] = splitCallback(args[0], args[1]);
    if (!isUnscoped(args)) checkCallback(critical);
    const isMultiLock = typeof key === 'object' && key !== null;
    const params = holdParams(isMultiLock ? input.keys(key, MAX_KEY_LIST) : input.text('key', key), given);
    return await new HoldCall(this.#bridge).hold(params, critical);
  }

  /**
   * Like `hold`, but skips `fn` if the lock is held. Every other error rejects, including an outage and a
   * `TicketTimeout` that `fn` throws.
   *
   * @template T
   * @overload
   * @param {string} key
   * @param {(ticket: Ticket, signal: AbortSignal) => T | PromiseLike<T>} fn
   * @returns {Promise<Attempt<T>>}
   */
  /**
   * Tries to acquire the lock with `options`, in which `wait` defaults to 0. With `holdAtLeast`, a job that several hosts
   * schedule runs once.
   *
   * @template T
   * @overload
   * @param {string} key
   * @param {HoldOptions | undefined} options
   * @param {(ticket: Ticket, signal: AbortSignal) => T | PromiseLike<T>} fn
   * @returns {Promise<Attempt<T>>}
   */
  /**
   * Skips `fn` if any of multiple locks is held.
   *
   * @template T
   * @overload
   * @param {Keys} keys
   * @param {(tickets: Tickets, signal: AbortSignal) => T | PromiseLike<T>} fn
   * @returns {Promise<Attempt<T>>}
   */
  /**
   * Tries to acquire multiple locks with `options`.
   *
   * @template T
   * @overload
   * @param {Keys} keys
   * @param {HoldOptions | undefined} options
   * @param {(tickets: Tickets, signal: AbortSignal) => T | PromiseLike<T>} fn
   * @returns {Promise<Attempt<T>>}
   */
  /**
   * @param {any} key
   * @param {any} options
   * @param {any} [section]
   */
  async tryHold(key, options, section) {
    const [given = {}, critical] = splitCallback(options, section);
    checkCallback(critical);
    const { wait } = input.options('options', given, HOLD_OPTIONS);
    let hasStarted = false;
    try {
      const value = await this.hold(key, { ...given, wait: wait ?? 0 }, (ticket, signal) => {
        hasStarted = true;
        return critical(ticket, signal);
      });
      return { skipped: false, value };
    } catch (error) {
      if (hasStarted || !(error instanceof TicketTimeout)) throw error;
      return { skipped: true };
    }
  }

  /**
   * Waits in the queue of `key`, then holds the lock for a fixed lease. Use it to `detach` a lock or to read the queue
   * position, and otherwise prefer `hold`. Locks are not reentrant: a holder that acquires the same key again queues like
   * any other client.
   *
   * Rejects with one of the following. The lock is not held, except possibly after `TicketIndeterminate`.
   * - `TicketTimeout`, `TicketBusy`, `TicketNotConnected`
   * - `TicketIndeterminate`: the request was sent, but no response arrived. See its `verify` method.
   * - `TicketInsufficientLease`: the grant arrived with too little lease time left, and was released
   * - `TicketInvalidInput`, `TicketClientCapacity`, `TicketClosed`: nothing was sent
   * - `TicketAuthError`, `TicketTlsError`, `TicketWrongDomain`: every connection fails for that reason
   * - `TicketUnsupported`: the servers do not support `shared`, `limit` or a `wait` above 255 s
   * - the signal's reason, if the signal was aborted
   * - `TypeError`: an argument has the wrong type
   *
   * A ticket that is garbage-collected keeps its lock until the lease expires, and causes the process warning
   * `TICKETING_TICKET_DROPPED`.
   *
   * **Await the acquire directly.** The lease keeps running while a ticket sits in a stored promise or in
   * `Promise.all`. In that case check `remaining()` before you start, as `hold` does.
   *
   * **Await a release** before you acquire the same key again. Requests use several connections and can be reordered.
   *
   * @overload
   * @param {string} key
   * @param {AcquireOptions} [options]
   * @returns {Acquire}
   */
  /**
   * Overload that takes `wait` and `lease` as positional arguments.
   *
   * @overload
   * @param {string} key
   * @param {number | TemporalDuration} [wait]
   * @param {Duration} [lease]
   * @returns {Acquire}
   */
  /**
   * @param {string} key
   * @param {AcquireOptions | number | TemporalDuration} [wait]
   * @param {Duration} [lease]
   */
  acquire(key, wait, lease) {
    return new Acquire(this.#bridge, () => acquireParams(input.text('key', key), wait, lease));
  }

  /**
   * Acquires 1 to 256 distinct locks for a fixed lease, all or nothing. Duplicate keys are dropped. Free keys take one round
   * trip together.
   *
   * Locks are acquired in the byte order of their keys, so calls that list them in different orders cannot deadlock.
   * `wait` applies to the whole call. Locks that are already held are renewed while the call waits for the next one,
   * and released if the call fails or is cancelled.
   *
   * Rejects with the same errors as `acquire`, for the lock that could not be acquired. After `TicketIndeterminate`,
   * that lock is also released in the background.
   *
   * ```js
   * const both = await broker.acquireAll(['account:7', 'account:12'], { wait: 30, lease: 10 });
   * ```
   *
   * The call can be cancelled, but has no queue position.
   *
   * @overload
   * @param {Keys} keys
   * @param {AcquireOptions} [options]
   * @returns {AcquireAll}
   */
  /**
   * Overload that takes `wait` and `lease` as positional arguments.
   *
   * @overload
   * @param {Keys} keys
   * @param {number | TemporalDuration} [wait]
   * @param {Duration} [lease]
   * @returns {AcquireAll}
   */
  /**
   * @param {Keys} keys
   * @param {AcquireOptions | number | TemporalDuration} [wait]
   * @param {Duration} [lease]
   */
  acquireAll(keys, wait, lease) {
    return new AcquireAll(this.#bridge, () => acquireParams(input.keys(keys, MAX_KEY_LIST), wait, lease));
  }

  /**
   * Tries once to acquire the lock for a fixed lease, without queueing. Rejects with `TicketTimeout` if the lock is held.
   *
   * @overload
   * @param {string} key
   * @param {Omit<AcquireOptions, 'wait'>} [options]
   * @returns {Acquire}
   */
  /**
   * Overload that takes `lease` as a positional argument.
   *
   * @overload
   * @param {string} key
   * @param {number | TemporalDuration} [lease]
   * @returns {Acquire}
   */
  /**
   * @param {string} key
   * @param {Omit<AcquireOptions, 'wait'> | number | TemporalDuration} [lease]
   */
  tryAcquire(key, lease) {
    return new Acquire(this.#bridge, () => {
      const name = input.text('key', key);
      if (!input.isOptions(lease)) return acquireParams(name, 0, lease);
      const { wait, ...options } = /** @type {AcquireOptions} */ (lease);
      if (wait !== undefined) throw input.typeError('wait', 'omitted in tryAcquire', wait);
      return acquireParams(name, { ...options, wait: 0 });
    });
  }

  /**
   * Waits to win the election `name`, runs `fn` as its leader, and resigns however `fn` exits. Settles with the result
   * or error of `fn`. `value` is what observers see, such as an address: one non-empty line, with at most 160 bytes
   * together with `name`.
   *
   * The lease is auto-renewed while `fn` runs. `signal` aborts as in `hold`, and also before every resignation. After
   * a loss, an `elector` rejoins automatically. Fence the leader's writes with the ticket.
   *
   * Rejects like `acquire`, and with `TicketUnsupported` if the servers do not support elections. If `fn` returns after a
   * loss, the call rejects with `TicketNotHeld`.
   *
   * A waiting candidate keeps the process alive; the leadership itself does not.
   *
   * @template T
   * @overload
   * @param {string} name
   * @param {string} value
   * @param {(ticket: Ticket, signal: AbortSignal) => T | PromiseLike<T>} fn
   * @returns {Promise<T>}
   */
  /**
   * Campaigns with `options`.
   *
   * @template T
   * @overload
   * @param {string} name
   * @param {string} value
   * @param {CampaignOptions | undefined} options
   * @param {(ticket: Ticket, signal: AbortSignal) => T | PromiseLike<T>} fn
   * @returns {Promise<T>}
   */
  /**
   * @param {string} name
   * @param {string} value
   * @param {any} options
   * @param {any} [section]
   */
  async campaign(name, value, options, section) {
    const [given, lead] = splitCallback(options, section);
    checkCallback(lead);
    return Holding.run(await elect(this.#bridge, input.text('name', name), input.text('value', value), given), lead);
  }

  /**
   * Creates an elector for the election `name`; call its `start`. It runs `fn` like `campaign`, and campaigns again,
   * with backoff, after a loss, an outage or a rejection, and after `fn` returns or throws. Errors become process
   * warnings. `signal` aborts on a loss, on `stop` and `Ticket.stepDown`, and at the end of every term.
   *
   * Throws `TypeError` or `TicketInvalidInput` for invalid arguments.
   *
   * @overload
   * @param {string} name
   * @param {string} value
   * @param {(ticket: Ticket, signal: AbortSignal) => unknown} fn
   * @returns {Elector}
   */
  /**
   * Creates an elector with `options`.
   *
   * @overload
   * @param {string} name
   * @param {string} value
   * @param {ElectorOptions | undefined} options
   * @param {(ticket: Ticket, signal: AbortSignal) => unknown} fn
   * @returns {Elector}
   */
  /**
   * @param {string} name
   * @param {string} value
   * @param {any} options
   * @param {any} [section]
   */
  elector(name, value, options, section) {
    const [given, lead] = splitCallback(options, section);
    checkCallback(lead);
    return new Elector(this.#bridge, input.text('name', name), input.text('value', value), lead, given);
  }

  /**
   * Returns the leader and the number of holders and waiters of any key. The read is linearizable.
   *
   * Rejects with `TicketNotConnected` if no response arrives within 5 s, with `TicketBusy` if the server is at a limit,
   * and with `TicketUnsupported` if it does not support elections.
   *
   * @param {string} key
   */
  async status(key) {
    return await observe(new Call(this.#bridge), input.text('key', key));
  }

  /**
   * Returns the leader of an election, or `null` if there is none. Rejects like `status`.
   *
   * @param {string} name
   */
  async leader(name) {
    return (await this.status(input.text('name', name))).leader;
  }

  /**
   * Yields the leader of an election, and then each change. `null` means that there is no leader. A short-lived leader
   * can be skipped.
   *
   * The iteration ends with the errors of `status`, except that it waits through outages after its first result. While
   * it waits, it keeps the process alive.
   *
   * ```js
   * for await (const leader of broker.watch('scheduler')) console.log(leader?.value);
   * ```
   *
   * @param {string} name
   * @param {WatchOptions} [options]
   */
  watch(name, options) {
    return watch(this.#bridge, name, options);
  }

  /**
   * Takes over a lock that was detached by any client, in any language. The ticket has a new token and a renewed lease
   * (default 60 s). A grant has one adopter. If a response is lost, the call repeats its request, and can last as long
   * as the lease.
   *
   * Rejects with `TicketNotHeld` if the grant was already adopted or its lease has expired, `TicketInvalidInput` if it is
   * malformed, `TicketWrongDomain` if it is from another fencing domain, `TicketUnsupported` if the servers do not support
   * adoption, and otherwise like `Ticket.renew`.
   *
   * @overload
   * @param {GrantLike} grant
   * @param {AdoptOptions} [lease]
   * @returns {Promise<Ticket>}
   */
  /**
   * Takes over multiple locks. If the first key in bytewise order fails, nothing changes. If another fails, all are released.
   *
   * @overload
   * @param {readonly GrantLike[]} grants
   * @param {AdoptOptions} [lease]
   * @returns {Promise<Tickets>}
   */
  /**
   * Takes over the grant, or the array of grants, in JSON text.
   *
   * @overload
   * @param {string} json
   * @param {AdoptOptions} [lease]
   * @returns {Promise<Ticket | Tickets>}
   */
  /**
   * @param {unknown} grant
   * @param {AdoptOptions} [lease]
   */
  async adopt(grant, lease) {
    // A ticket has the same JSON form, but its lock would then have two owners.
    if ([grant].flat().some((one) => one instanceof Holding)) throw input.typeError('grant', 'the result of detach()', grant);
    const [bridge, json] = [this.#bridge, input.grantJson(grant)];
    const isList = json.trimStart().startsWith('[');
    const options = input.isOptions(lease) ? input.options('options', lease, ['lease']) : { lease };
    const secs = input.optionalSeconds('lease', options.lease);
    const own = (/** @type {import('./handle.js').Handle} */ handle) => {
      if (isList) return new Tickets(bridge, handle);
      return new Ticket(bridge, bridge.core.locks(handle.number)[0]?.[0] ?? '', handle);
    };
    return await bridge.call((core, number) => core.adopt(number, json, secs), own);
  }

  /**
   * Releases the lock that was granted with exactly this token, to any client. Use this for a `Grant`; a ticket has its
   * own `release`.
   *
   * @param {string} key
   * @param {bigint} token
   */
  async release(key, token) {
    const [name, exact] = [input.text('key', key), input.u64('token', token)];
    await this.#bridge.call((core, number) => core.releaseToken(number, name, exact));
  }

  /**
   * Waits until a connection is ready to serve acquires. Rejects with `TicketAuthError`, `TicketTlsError` or
   * `TicketWrongDomain` as soon as every connection fails for that reason, with `TicketNotConnected` after `timeout`
   * (default 10 s), and with `TicketClosed` if the client is closed.
   *
   * A new client is still connecting, so a `timeout` of 0 can fail although the servers are healthy.
   *
   * @param {Duration} [timeout]
   */
  async waitReady(timeout = 10) {
    const secs = input.seconds('timeout', timeout);
    await this.#bridge.call((core, number) => core.waitReady(number, secs));
  }

  /** Returns the status of each connection, in address order. */
  connections() {
    return this.#bridge.connections().map((status) => new ConnectionStatus(status));
  }

  /**
   * Closes the client gracefully. New acquires are rejected. Pending acquires reject with `TicketClosed`, or with
   * `TicketIndeterminate` if their outcome is unknown. Idempotent.
   *
   * A running `hold`, `await using` or `using` block, or an elector's function, is notified through its signal
   * and has `drainTimeout` to finish; after that, its lease is left to expire. Every other ticket is released, which takes at
   * most 5 s, or 2 s if no server responds. First detach any lock that must outlive the client.
   *
   * An unscoped hold is a running block until its release. One that is never released delays this call by `drainTimeout`,
   * and then blocks its key until the lease expires.
   *
   * The call leaves no socket, thread or handle open. After `process.exit` without it, locks can stay held until their
   * leases expire.
   */
  close() {
    this.#closed ??= this.#bridge.close();
    return this.#closed;
  }

  /** Calls `close`, for `await using`. */
  async [Symbol.asyncDispose]() {
    await this.close();
  }

  /**
   * Returns the connection statuses, for `JSON.stringify`.
   *
   * @internal
   */
  toJSON() {
    return { connections: this.connections() };
  }

  /**
   * @internal
   * @param {number} _depth
   * @param {import('node:util').InspectOptions} options
   * @param {typeof import('node:util').inspect} inspectValue
   */
  [inspect](_depth, options, inspectValue) {
    return `TicketBroker ${inspectValue(this.toJSON(), options)}`;
  }
}

/**
 * Creates a client from the `TICKETING_*` variables in `process.env`; see docs/sdks/languages.md. `TICKETING_SERVERS` is
 * required.
 *
 * Throws `TicketInvalidInput`, which names the variable, if one is missing, empty, invalid or misspelled. Otherwise it
 * throws like the constructor.
 *
 * @param {EnvOptions} [options]
 */
function fromEnv(options = {}) {
  return new TicketBroker(input.withEnvironment(options));
}

/**
 * Maps any name to a valid key, with the same result in every language. A valid key (1 to 128 bytes of UTF-8 without a
 * space, CR or LF) is returned unchanged. Any other name becomes a readable prefix followed by a hash.
 *
 * @param {string | Uint8Array} name
 */
function keyFor(name) {
  return native.keyFor(input.bytes('name', name));
}

module.exports = { TicketBroker, fromEnv, keyFor };
