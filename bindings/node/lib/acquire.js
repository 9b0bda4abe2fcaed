'use strict';

/**
 * The queue position of an acquire.
 *
 * @typedef {object} Place
 * @property {number} place 1 is the head of the queue. 0 means not queued: the acquire has not been sent yet, or has
 *   completed.
 * @property {number} waiters The number of waiters for the key.
 */

/**
 * @import { AcquireParams } from './broker.js'
 * @import { Bridge } from './bridge.js'
 * @import { Failure } from './native.js'
 */

const { setMaxListeners } = require('node:events');

const { TicketInvalidInput, fail } = require('./errors.js');
const input = require('./input.js');
const { Ticket } = require('./ticket.js');
const { Tickets } = require('./tickets.js');

/**
 * A pending acquire, which is a promise of its result.
 *
 * @template T
 * @extends {Promise<T>}
 */
class Acquiring extends Promise {
  #call;

  /**
   * `validate` throws if the arguments are invalid.
   *
   * @internal
   * @param {Call} call
   * @param {() => AcquireParams} validate
   */
  constructor(call, validate) {
    super((resolve, reject) => {
      call.resolve = resolve;
      call.reject = reject;
    });
    this.#call = call;
    try {
      call.start(validate());
    } catch (error) {
      call.fail(error);
    }
  }

  /**
   * Rejects the acquire with `reason`, by default an `AbortError`. The waiter leaves the queue, and a late grant is
   * released. Has no effect once the promise has settled.
   *
   * @param {unknown} [reason]
   */
  cancel(reason = new DOMException('The acquire was cancelled', 'AbortError')) {
    this.#call.cancel(reason);
  }
}

/**
 * A pending acquire, which is a promise of a ticket.
 *
 * @extends {Acquiring<Ticket>}
 */
class Acquire extends Acquiring {
  #call;

  /**
   * @internal
   * @param {Bridge} bridge
   * @param {() => AcquireParams} validate
   */
  constructor(bridge, validate) {
    const call = new Call(bridge);
    super(call, validate);
    this.#call = call;
  }

  /**
   * Queries the server for the queue position of this acquire. Rejects with `TicketUnsupported` if the server does not
   * report positions, and with `TicketNotConnected` if no response arrives within 5 s.
   */
  place() {
    return this.#call.place();
  }
}

/**
 * A pending acquire of multiple locks, which is a promise of their tickets.
 *
 * @extends {Acquiring<Tickets>}
 */
class AcquireAll extends Acquiring {
  /**
   * @internal
   * @param {Bridge} bridge
   * @param {() => AcquireParams} validate
   */
  constructor(bridge, validate) {
    super(new Call(bridge), validate);
  }
}

// With `Promise` as the constructor, `await` uses the promise directly instead of wrapping it, and `then` returns a
// plain promise.
for (const { prototype } of [Acquire, AcquireAll]) Object.defineProperty(prototype, 'constructor', { value: Promise });

// The internal state of an acquire.
class Call {
  /** @param {Bridge} bridge */
  constructor(bridge) {
    this.bridge = bridge;
    // These settle the acquire's promise.
    /** @type {any} */
    this.resolve = undefined;
    /** @type {any} */
    this.reject = undefined;
    this.settled = false;
    /** @type {any} */
    this.keys = undefined;
    this.throwOnReleaseError = false;
    /** @type {any} */
    this.signal = undefined;
    /** @type {number | undefined} */
    this.number = undefined;
  }

  /** @param {AcquireParams} params */
  start(params) {
    const { keys, signal, throwOnReleaseError } = params;
    if (signal?.aborted) throw signal.reason;
    this.keys = keys;
    this.throwOnReleaseError = throwOnReleaseError;
    // Subscribe before submitting, because subscribing can throw.
    if (signal !== undefined) {
      this.signal = signal;
      // One signal can be shared by all acquires, and Node.js warns of a leak at the eleventh listener.
      if (signal instanceof AbortSignal) setMaxListeners(Infinity, signal);
      signal.addEventListener('abort', this, { once: true });
      // A custom signal may have called the listener synchronously.
      if (this.settled) return;
    }
    this.number = this.bridge.acquire(this, params);
  }

  /** @param {unknown} error */
  fail(error) {
    this.markSettled();
    this.reject(error);
  }

  // The signal's `abort` listener.
  handleEvent() {
    this.cancel(this.signal.reason);
  }

  /** @param {unknown} reason */
  cancel(reason) {
    if (this.settled) return;
    this.fail(reason);
    if (this.number !== undefined) this.bridge.cancel(this.number);
  }

  /** @type {(failure?: Failure, handle?: any) => void} */
  end(failure, handle) {
    // The core releases the grant of a cancelled acquire.
    if (this.settled) return;
    this.markSettled();
    this.resolve(failure ? this.rejectWith(failure) : this.ticket(handle));
  }

  /** @type {(handle: any) => any} */
  ticket(handle) {
    const { bridge, keys, throwOnReleaseError } = this;
    if (typeof keys === 'string') return new Ticket(bridge, keys, handle, throwOnReleaseError);
    return new Tickets(bridge, handle, throwOnReleaseError);
  }

  /** @type {(failure: Failure) => Promise<never>} */
  rejectWith(failure) {
    return fail(failure, (unresolved, timeout) => {
      const secs = input.seconds('timeout', timeout);
      return this.bridge.call(
        (core, number) => core.verify(number, unresolved, secs),
        (handle) => (handle ? this.ticket(handle) : null),
        (nextFailure) => this.rejectWith(nextFailure),
      );
    });
  }

  markSettled() {
    this.settled = true;
    this.signal?.removeEventListener('abort', this);
  }

  /** @returns {Promise<Place>} */
  async place() {
    if (this.number === undefined) throw new TicketInvalidInput('no queue position: the acquire was never started');
    // Once the acquire has settled, another call may reuse its number.
    const pending = this.settled ? undefined : this.number;
    return this.bridge.call((core, number) => core.position(number, this.keys, pending), ([place, waiters]) => ({ place, waiters }));
  }
}

module.exports = { Acquire, AcquireAll };
