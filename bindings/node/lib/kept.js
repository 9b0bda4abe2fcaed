'use strict';

/** The auto-renewal of one or more locks. It keeps its ticket from being garbage-collected; its signal does not. */
class Kept {
  // Never read: the reference keeps the ticket alive.
  #ticket;
  #monitor;
  /** @type {Promise<boolean>} */
  #lost;

  /**
   * @internal
   * @param {object} ticket
   * @param {import('./monitor.js').Monitor} monitor
   */
  constructor(ticket, monitor) {
    this.#ticket = ticket;
    this.#monitor = monitor;
    this.#lost = new Promise((resolve) => (monitor.onEnd = resolve));
  }

  /**
   * Aborts when the lock, or any one of multiple locks, is lost. Stop the protected work: another client can acquire
   * the lock a fifth of the lease later, or 2 s later if that is shorter. The reason is a `TicketNotHeld`, or a
   * `TicketClosed` if the client was closed. The signal never aborts after the lock is released.
   *
   * @type {AbortSignal}
   */
  get signal() {
    return this.#monitor.signal;
  }

  /**
   * Why the lock was lost, if it was. This is current even while the event loop is blocked.
   *
   * @type {import('./errors.js').LossReason | undefined}
   */
  get reason() {
    return this.signal.reason?.reason;
  }

  /**
   * Resolves to `true` if the lock is lost, or to `false` if the ticket is released, detached or disposed of first.
   * Never rejects, and does not keep the process alive.
   */
  lost() {
    return this.#lost;
  }
}

module.exports = { Kept };
