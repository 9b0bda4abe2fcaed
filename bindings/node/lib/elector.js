'use strict';

/**
 * Options for `elector`.
 *
 * @typedef {object} ElectorOptions
 * @property {Duration | undefined} [lease] The auto-renewed lease, 1 to 250 seconds. A crashed leader is replaced within
 *   this time. Default: 10.
 */

/** @import { Duration } from './input.js' */

const { TicketClosed, TicketTimeout, errorOf } = require('./errors.js');
const { Holding } = require('./holding.js');
const { AsyncLocalStorage, types } = require('./host.js');
const input = require('./input.js');
const { rejectGenerator } = require('./lazy.js');
const { campaignParams } = require('./params.js');
const { Ticket } = require('./ticket.js');
const { startTimer } = require('./timer.js');
const { emitCoreWarnings, warn } = require('./warnings.js');

/**
 * Campaigns in the background, and runs a function during each term as the leader. Two runs never overlap. A running
 * elector keeps the process alive, and needs no reference.
 */
class Elector {
  #bridge;
  #name;
  #candidate;
  #fn;
  /** @type {Promise<void> | undefined} */
  #loop;
  /** @type {Ticket | undefined} */
  #term;
  // Identifies a `stop` from within the function, which would otherwise wait for itself.
  #callerTerm = new AsyncLocalStorage();

  /**
   * @internal
   * @param {import('./bridge.js').Bridge} bridge
   * @param {string} name
   * @param {string} value
   * @param {(ticket: Ticket, signal: AbortSignal) => unknown} fn
   * @param {unknown} options
   */
  constructor(bridge, name, value, fn, options = {}) {
    const candidate = bridge.core.elector(name, value, campaignParams(options, ['lease']).values);
    if ('code' in candidate) throw errorOf(candidate);
    this.#bridge = bridge;
    this.#name = name;
    this.#candidate = candidate;
    this.#fn = fn;
  }

  /** The fencing token of the current term, or `null` unless this candidate is the leader. */
  get token() {
    return this.#candidate.token();
  }

  /** Whether this candidate is the leader. The result can be outdated, so fence writes with the token. */
  get isLeader() {
    return this.token !== null;
  }

  /**
   * Starts to campaign, and returns the elector. Throws `TicketInvalidInput` if it was already started or stopped, and
   * `TicketClosed` if the client is closed.
   */
  start() {
    const failure = this.#candidate.start();
    if (failure) throw errorOf(failure);
    this.#loop = this.#bridge.keepAliveDuring(this.#campaign());
    return this;
  }

  /**
   * Aborts the function's signal, waits for the function while the lease is renewed, and resigns. A standby stops
   * immediately. Within the function or a callback that it created, `stop` does not wait; to end only the current term,
   * use `Ticket.stepDown`. A second call, or one before `start`, emits a warning.
   *
   * Rejects with `TicketTimeout` after `timeout` (default: no limit). The lease then stays renewed until the
   * function exits.
   *
   * @param {Duration} [timeout]
   */
  async stop(timeout) {
    const secs = input.optionalSeconds('timeout', timeout);
    this.#candidate.stop();
    emitCoreWarnings();
    await this.#join(secs);
  }

  /** Stops the elector if it is running, for `await using`. */
  async [Symbol.asyncDispose]() {
    await (this.#candidate.isStopped() ? this.#join() : this.stop());
  }

  /** @param {number} [secs] */
  async #join(secs) {
    // Reading the signal aborts it without waiting for the event loop.
    void this.#term?.signal;
    if (this.#term && this.#callerTerm.getStore() === this.#term) return;
    if (!this.#term || secs === undefined) return this.#loop;
    let cancelTimer = () => {};
    const timedOut = new Promise((resolve) => (cancelTimer = startTimer(secs, () => resolve(true))));
    if (await Promise.race([this.#loop, timedOut])) {
      const message = `election ${JSON.stringify(this.#name)} did not stop within ${secs} s; the lease is renewed until its function exits`;
      throw new TicketTimeout(message, { key: this.#name });
    }
    cancelTimer();
  }

  async #campaign() {
    while (!this.#candidate.isStopped()) {
      try {
        const handle = await this.#bridge.call((core, number) => core.nextTerm(number, this.#candidate), (handle) => handle);
        if (!handle) return;
        handle.isTerm = true;
        this.#term = new Ticket(this.#bridge, this.#name, handle);
        await Holding.run(this.#term, (ticket, signal) => this.#lead(ticket, signal));
      } catch (/** @type {any} */ error) {
        // The core logs a failed campaign, and backs off before the next.
        const isTermFailure = this.#term && !(error instanceof TicketClosed);
        if (isTermFailure) warn('TICKETING_ELECTION', `election ${JSON.stringify(this.#name)}: the term failed: ${error.message}`, error);
      }
      this.#term = undefined;
    }
  }

  /** @type {(ticket: Ticket, signal: AbortSignal) => Promise<void>} */
  async #lead(ticket, signal) {
    try {
      if (!this.#candidate.isStopped()) rejectGenerator('fn', await this.#callerTerm.run(ticket, this.#fn, ticket, signal));
    } catch (error) {
      const { message, cause } = types.isNativeError(error) ? error : { message: error, cause: undefined };
      // Throwing is the usual response to an aborted signal.
      if (signal.aborted && [error, cause].includes(signal.reason)) return;
      warn('TICKETING_ELECTION', `election ${JSON.stringify(this.#name)}: the function threw; resigning: ${String(message)}`, error);
    } finally {
      // Context tracking slows down every promise in the process.
      this.#callerTerm.disable();
    }
  }
}

module.exports = { Elector };
