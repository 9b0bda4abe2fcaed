'use strict';

/** @import { TicketErrorAbout } from './errors.js' */

const { TicketNotHeld } = require('./errors.js');

/** The auto-renewal of one or more locks. It does not keep the ticket alive: also keep a reference to the ticket. */
class Kept {
  #name;
  #about;
  #controller = new AbortController();
  /** @type {any} */
  #resolveLost;
  /** @type {Promise<boolean>} */
  #lost = new Promise((resolve) => {
    this.#resolveLost = resolve;
  });

  /**
   * @internal
   * @param {string} name The name of the lock or lock set in messages.
   * @param {TicketErrorAbout} about
   */
  constructor(name, about) {
    this.#name = name;
    this.#about = about;
  }

  /**
   * Aborts when the lock, or any one of multiple locks, is lost. Stop the protected work: another client can acquire
   * the lock a fifth of the lease later, or 2 s later if that is shorter. The reason is a `TicketNotHeld`, or a
   * `TicketClosed` if the client was closed. The signal never aborts after the lock is released.
   *
   * @type {AbortSignal}
   */
  get signal() {
    return this.#controller.signal;
  }

  /**
   * Resolves to `true` if the lock is lost, or to `false` if the ticket is released, detached or disposed of first.
   * Never rejects, and does not keep the process alive.
   */
  lost() {
    return this.#lost;
  }

  /** @internal */
  giveBack() {
    this.#resolveLost(false);
  }

  /**
   * @internal
   * @param {string} reason
   * @param {new (message: string, about: TicketErrorAbout) => Error} [Kind]
   */
  lose(reason, Kind = TicketNotHeld) {
    this.#controller.abort(new Kind(`${this.#name} was lost: ${reason}`, this.#about));
    this.#resolveLost(true);
  }
}

module.exports = { Kept };
