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
 * @import { AcquireParams } from './params.js'
 * @import { Bridge } from './bridge.js'
 * @import { Failure } from './native.js'
 */

const { Call } = require('./call.js');
const { TicketInvalidInput, fail } = require('./errors.js');
const { Holding } = require('./holding.js');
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
   * Makes `then` return a plain promise.
   *
   * @internal
   */
  static get [Symbol.species]() {
    return Promise;
  }

  /**
   * `validate` throws if the arguments are invalid.
   *
   * @internal
   * @param {AcquireCall} call
   * @param {() => AcquireParams} validate
   */
  constructor(call, validate) {
    if (typeof validate !== 'function') throw new TypeError('an acquire cannot be created directly: use a method of TicketBroker');
    super(call.executor(() => call.start(validate())));
    this.#call = call;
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

// The inherited `resolve`, `all` and so on would call the constructor with an executor. These return plain promises.
for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(Promise))) {
  if (typeof value === 'function') Object.defineProperty(Acquiring, name, { value: value.bind(Promise) });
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
    const call = new AcquireCall(bridge);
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

  /**
   * Changes the limit (2 to 65535) of a waiting shared acquire, which keeps its queue position, and resolves to that
   * position. An increase takes effect once the holders with a lower limit have left. Has no effect on a grant.
   *
   * Rejects like `place`, or with `TicketInvalidInput` for an invalid limit or an exclusive acquire.
   *
   * @param {number} limit
   */
  async setLimit(limit) {
    return this.#call.place(input.integer('limit', limit));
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
    super(new AcquireCall(bridge), validate);
  }
}

// The internal state of an acquire.
class AcquireCall extends Call {
  /** @param {Bridge} bridge */
  constructor(bridge) {
    super(bridge);
    /** @type {any} */
    this.keys = undefined;
  }

  /** @param {AcquireParams} params */
  start(params) {
    this.keys = params.keys;
    if (this.subscribe(params.signal)) this.number = this.bridge.acquire(this, params);
  }

  /** @type {(handle: any) => any} */
  convert(handle) {
    const { bridge, keys } = this;
    if (typeof keys === 'string') return new Ticket(bridge, keys, handle);
    return new Tickets(bridge, handle);
  }

  /** @type {(failure: Failure) => Promise<never>} */
  rejectWith(failure) {
    return fail(failure, (unresolved, timeout) => {
      const secs = input.seconds('timeout', timeout);
      return this.bridge.call(
        (core, number) => core.verify(number, unresolved, secs),
        (handle) => (handle ? this.convert(handle) : null),
        (nextFailure) => this.rejectWith(nextFailure),
      );
    });
  }

  /** @type {(limit?: number) => Promise<Place>} With `limit`, first changes that of the acquire. */
  async place(limit) {
    if (this.number === undefined) throw new TicketInvalidInput('no queue position: the acquire was never started');
    return this.bridge.call((core, number) => core.position(number, this.keys, this.number, limit), ([place, waiters]) => ({ place, waiters }));
  }
}

/** @internal The acquire of a `hold`, which claims its grant immediately before the callback runs, if there is one. */
class HoldCall extends AcquireCall {
  /** @type {(params: AcquireParams, section: any) => Promise<any>} */
  async hold(params, section) {
    // A plain promise is faster than an `Acquire`.
    const number = await new Promise(this.executor(() => this.start(params)));
    let result;
    while (!(result = this.bridge.claim(number, this, section !== undefined))) await new Promise(this.executor(() => this.waitAgain()));
    if (result.code) return await this.rejectWith(result);
    const ticket = this.convert(result);
    if (section) return await Holding.run(ticket, section);
    // A loss stays visible after the release only if a signal existed by then.
    void ticket.signal;
    return ticket;
  }

  /** The claim has left the call pending, so it can be cancelled again. */
  waitAgain() {
    this.settled = false;
    try {
      this.subscribe(this.signal);
    } catch (error) {
      this.cancel(error);
    }
  }

  resumeHold() {
    if (this.settled) return false;
    this.markSettled();
    this.resolve(this.number);
    return true;
  }
}

module.exports = { Acquire, AcquireAll, HoldCall };
