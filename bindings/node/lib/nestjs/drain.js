'use strict';

// NestJS waits without a limit for requests, BullMQ jobs and `waitForCompletion` schedules, and the client must stay
// open until it has. With an explicit `drainTimeout`, this module signals the locked methods during that wait, and
// bounds it. Without one, a signal would only fail work that NestJS lets finish.

/** @import { Ticket } from '../ticket.js' */

const { TicketClosed } = require('../errors.js');
const { Holding } = require('../holding.js');
const { startTimer } = require('../timer.js');

// A stop request aborts whatever received the signal, so ordinary requests and jobs get this long to finish first.
const GRACE_SECS = 5;

/** @type {WeakMap<object, Drain>} The drain of each client that `TicketingModule` created. */
const drains = new WeakMap();

/** The running `Locked` calls of one application. */
class Drain {
  #timeout;
  #hasStarted = false;
  /** @type {Set<LockedCall>} */
  #calls = new Set();

  /** @param {number} [timeout] The explicit `drainTimeout`, in seconds. NestJS has no limit of its own. */
  constructor(timeout) {
    this.#timeout = timeout;
  }

  /** Starts the timers of the running calls. A later call has its own, so that a backlog does not fail. */
  start() {
    if (this.#hasStarted) return;
    this.#hasStarted = true;
    for (const call of this.#calls) call.startTimers(this.#timeout);
  }

  /** @type {(label: string, body: (call: LockedCall) => Promise<unknown>) => Promise<unknown>} */
  run(label, body) {
    return new Promise((resolve, reject) => {
      const call = new LockedCall(label, reject);
      const finish = () => {
        this.#calls.delete(call);
        call.cancelTimers();
      };
      this.#calls.add(call);
      if (this.#hasStarted) call.startTimers(this.#timeout);
      body(call).then(resolve, reject).then(finish);
    });
  }
}

class LockedCall {
  #label;
  #reject;
  /** @type {Ticket | undefined} */
  #ticket;
  #isStopRequested = false;
  /** @type {Error | undefined} */
  #timeoutError;
  /** @type {(() => void)[]} */
  #cancellations = [];

  /**
   * @param {string} label
   * @param {(error: Error) => void} reject Ends the framework's wait for the call.
   */
  constructor(label, reject) {
    this.#label = label;
    this.#reject = reject;
  }

  /** @type {(ticket: Ticket) => void} Throws if the method must not start. */
  enter(ticket) {
    if (this.#timeoutError) throw this.#timeoutError;
    this.#ticket = ticket;
    if (this.#isStopRequested) ticket.stepDown();
  }

  /** @param {number | undefined} timeout */
  startTimers(timeout) {
    if (timeout === undefined) return;
    this.#cancellations.push(startTimer(Math.min(GRACE_SECS, timeout / 2), () => this.#requestStop()));
    this.#cancellations.push(startTimer(timeout, () => this.#abandon(timeout)));
  }

  cancelTimers() {
    for (const cancel of this.#cancellations) cancel();
  }

  #requestStop() {
    this.#isStopRequested = true;
    this.#ticket?.stepDown();
  }

  /** @param {number} timeout */
  #abandon(timeout) {
    const outcome = this.#ticket ? 'did not finish within' : 'did not start: it was still waiting for its lock at';
    this.#timeoutError = new TicketClosed(`@Locked ${this.#label} ${outcome} the drainTimeout of ${timeout} s`);
    if (this.#ticket) Holding.letExpire(this.#ticket);
    this.#reject(this.#timeoutError);
  }
}

module.exports = { Drain, drains };
