'use strict';

const { TicketNotHeld, errorOf } = require('./errors.js');
const input = require('./input.js');
const { nameOf } = require('./names.js');
const { warn } = require('./warnings.js');

const UNCLONEABLE = Symbol(
  'a ticket cannot be sent to another thread: send its key and token, or the result of detach()',
);

/** The base class of `Ticket` and `Tickets`, which implements renewal, release and loss notification. */
class Holding {
  /**
   * Makes `postMessage` and `structuredClone` throw instead of copying a ticket as an empty object. Their error message
   * includes the symbol's description.
   *
   * @internal
   */
  uncloneable = UNCLONEABLE;
  #bridge;
  #keys;
  #held;
  #throwOnReleaseError;
  #consumed = false;

  /**
   * If the ticket is garbage-collected while held, its lock is released.
   *
   * @internal
   * @param {import('./bridge.js').Bridge} bridge
   * @param {string | readonly string[]} keys
   * @param {import('./outcomes.js').Held} held
   * @param {boolean} throwOnReleaseError
   */
  constructor(bridge, keys, held, throwOnReleaseError) {
    this.#bridge = bridge;
    this.#keys = keys;
    this.#held = held;
    this.#throwOnReleaseError = throwOnReleaseError;
    bridge.watch(this, keys, held);
  }

  /**
   * Runs the critical section, then releases the lock.
   *
   * @internal
   * @template {Holding} H
   * @template T
   * @param {H} ticket
   * @param {(ticket: H, signal?: any) => T | PromiseLike<T>} section
   * @param {number | undefined} [upTo] The auto-renewal limit, in seconds.
   */
  static async hold(ticket, section, upTo) {
    // The event loop may have been blocked since the ticket was delivered.
    const leaseFailure = ticket.#bridge.core.checkLease(ticket.#held.number);
    if (leaseFailure) {
      ticket[Symbol.dispose]();
      throw errorOf(leaseFailure);
    }
    let result;
    try {
      result = await (upTo === undefined ? section(ticket) : section(ticket, ticket.keep(upTo).signal));
    } catch (error) {
      // The critical section's error takes precedence over a release error.
      await ticket.#exitScope(false, 'release failed after the critical section threw');
      throw error;
    }
    await ticket.#exitScope(ticket.#throwOnReleaseError);
    return result;
  }

  /**
   * Disables automatic release. Returns the remaining time of each lease in seconds; none remains once the client is
   * closed.
   *
   * @internal
   * @param {Holding} ticket
   */
  static detach(ticket) {
    if (ticket.#consumed) throw ticket.#notHeld();
    ticket.#consumed = true;
    return ticket.#bridge.detach(ticket, ticket.#held);
  }

  /** The fencing domain in which tokens are comparable (32 hexadecimal digits), if the server reported one. */
  get domain() {
    return this.#held.domain;
  }

  /**
   * Returns a lower bound on the remaining lease time in seconds, or 0 after expiry or release. For multiple locks,
   * this is the shortest lease.
   */
  remaining() {
    return this.#consumed ? 0 : this.#bridge.core.remaining(this.#held.number);
  }

  /**
   * Extends the lease to `lease` seconds from now, 1 to 250; fractions are rounded up. Tokens do not change.
   * `remaining` reflects the new expiry, which is never earlier than the previous one. Retries for up to 5 s.
   *
   * If the call rejects, the previous expiry stands:
   * - `TicketNotHeld`: the lease has already expired, and another client may hold the lock
   * - `TicketNotConnected`: no response arrived
   * - `TicketBusy`: the server will not extend the lease further, or cannot renew yet
   * - `TicketUnsupported`: the server is too old to renew leases
   * - `TicketInvalidInput`, `TicketClientCapacity`, `TicketClosed`, `TicketAuthError`, `TicketTlsError`,
   *   `TicketWrongDomain`: as for an acquire
   *
   * If the renewal fails for multiple locks, the error describes one and lists the rest in `others`.
   *
   * @param {number} lease
   */
  async renew(lease) {
    const secs = input.seconds('lease', lease);
    if (this.#consumed) throw this.#notHeld();
    await this.#bridge.ask((core, number) => core.renew(number, this.#held.number, secs));
  }

  /**
   * Auto-renews the lease whenever a third of it has elapsed, for at most `upTo` seconds from now, until the ticket is
   * released, detached or disposed of. Renewal continues while the event loop is blocked. The returned object reports
   * the loss of the lock, or of any one of multiple locks.
   *
   * Throws `TicketUnsupported` if the server does not renew leases, `TicketInvalidInput` if auto-renewal is already
   * active, `TicketNotHeld` if the ticket was released or detached, and `TicketClosed` if the client is closed.
   *
   * ```js
   * const { signal } = ticket.keep(6 * 3600);
   * await writeReport({ signal });
   * await ticket.release();
   * ```
   *
   * @param {number} upTo
   */
  keep(upTo) {
    const secs = input.seconds('upTo', upTo);
    if (this.#consumed) throw this.#notHeld();
    return this.#bridge.keep(this.#held, secs, nameOf(this.#keys), this.#errorContext());
  }

  /**
   * Releases the lock. Retries for up to 5 s, on any usable connection. Rejects with `TicketNotHeld` if the lease had
   * expired, and with `TicketReleaseUnconfirmed` if no response arrived.
   *
   * If the release fails for multiple locks, the error describes one and lists the rest in `others`. All unlisted locks
   * were released.
   *
   * @returns {Promise<void>}
   */
  release() {
    if (this.#consumed) return Promise.reject(this.#notHeld());
    this.#consumed = true;
    return this.#bridge.release(this, this.#held);
  }

  /**
   * Calls `release`, for `await using`. Has no effect if the ticket was released or detached. A failed release does not
   * undo the work, so it only emits a warning, unless the acquire set `throwOnReleaseError`.
   */
  async [Symbol.asyncDispose]() {
    await this.#exitScope(this.#throwOnReleaseError);
  }

  /** Releases the lock in the background, for `using`. Does not report whether the lock was still held. */
  [Symbol.dispose]() {
    if (this.#consumed) return;
    this.#consumed = true;
    this.#bridge.giveBack(this.#held, this);
  }

  /**
   * @param {boolean} throws
   * @param {string} [context] The prefix of the warning message.
   */
  async #exitScope(throws, context = 'release failed after the critical section completed') {
    if (this.#consumed) return;
    try {
      await this.release();
    } catch (error) {
      if (throws) throw error;
      const { message } = /** @type {Error} */ (error);
      warn('TICKETING_RELEASE_FAILED', `${context}: ${message}`, error);
    }
  }

  #notHeld() {
    return new TicketNotHeld(`${nameOf(this.#keys)}: the ticket was already released or detached`, this.#errorContext());
  }

  // The error context, which is empty for multiple locks.
  #errorContext() {
    if (typeof this.#keys !== 'string') return {};
    const { owner, token } = this.#held;
    return { key: this.#keys, owner, token };
  }
}

module.exports = { Holding };
