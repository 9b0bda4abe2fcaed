'use strict';

/** @import { Duration } from './input.js' */

const { onDisposeRead } = require('./using.js');
const { END_CANCELLED, END_FAILED, END_RETURNED } = require('./bridge.js');
const { TicketNotHeld } = require('./errors.js');
const input = require('./input.js');
const { Kept } = require('./kept.js');
const { lazyKind, rejectGenerator, warnOfLazyResult } = require('./lazy.js');
const { warn } = require('./warnings.js');

const UNCLONEABLE = Symbol(
  'a ticket cannot be sent to another thread: send the result of detach(), and adopt it there',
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
  #handle;
  /** @type {{ stop?: import('./monitor.js').Monitor, loss?: import('./monitor.js').Monitor }} Created on first use. */
  #monitors = {};

  static {
    onDisposeRead(this.prototype, (ticket) => {
      if (!(#handle in ticket) || !ticket.#handle.isOwned || ticket.#handle.scope) return;
      ticket.#handle.scope = 'using';
      ticket.#bridge.core.enterIfHeld(ticket.#handle.number);
    });
  }

  /**
   * @internal
   * @param {import('./bridge.js').Bridge} bridge
   * @param {string | readonly string[]} keys
   * @param {import('./handle.js').Handle} handle
   */
  constructor(bridge, keys, handle) {
    handle.keys = keys;
    this.#bridge = bridge;
    this.#handle = handle;
    bridge.receive(this, handle);
  }

  /**
   * Runs the callback of a block, and reports to the core how it has ended.
   *
   * @internal
   * @template {Holding} H
   * @template T
   * @param {H} ticket
   * @param {(ticket: H, signal: AbortSignal) => T | PromiseLike<T>} section
   */
  static async run(ticket, section) {
    const bridge = ticket.#bridge;
    const handle = ticket.#handle;
    const { signal } = (ticket.#monitors.stop = bridge.enter(handle));
    let result;
    try {
      result = await section(ticket, signal);
      const kind = lazyKind(result);
      if (kind) {
        rejectGenerator(handle.name, result);
        warnOfLazyResult(bridge, handle.name, kind);
        // Such work has not started. A stream may be a response body, which an abort would destroy.
        if (kind !== 'stream') ticket.stepDown();
      }
    } catch (error) {
      // Aborting is the usual way for a term to end, so a campaign rejects with that error as it is.
      const isCancelled = !handle.isTerm && ticket.#isCancellation(error);
      // Work that the section started, such as another branch of `Promise.all`, may still be running.
      ticket.stepDown();
      // Any other error of the section takes precedence over a loss.
      await (isCancelled ? ticket.#end(END_CANCELLED) : ticket.#end(END_FAILED).catch(() => {}));
      throw error;
    }
    await ticket.#end(END_RETURNED);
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
    if (!ticket.#handle.isOwned) throw ticket.#notHeld();
    ticket.#consume();
    try {
      return ticket.#bridge.detach(ticket.#handle);
    } catch (error) {
      ticket.#handle.isOwned = true;
      throw error;
    }
  }

  /**
   * Reports a loss to a running block, and leaves its lease to expire.
   *
   * @internal
   * @param {Holding} ticket
   */
  static letExpire(ticket) {
    if (!ticket.#handle.isOwned) return;
    ticket.#bridge.core.letExpire(ticket.#handle.number);
    ticket.#pollMonitors();
  }

  /** The fencing domain in which tokens are comparable (32 hexadecimal digits), if the server reported one. */
  get domain() {
    return this.#handle.domain;
  }

  /**
   * Aborts when the protected work must stop: the lease is about to expire, the lock is lost, a stop was requested, the
   * callback of a block failed, or a term ended. Its reason is a `TicketNotHeld` or a `TicketClosed` with a `reason`.
   * It never aborts after the lock is released. This is the signal that `hold` passes to its callback.
   *
   * `aborted`, `reason` and `throwIfAborted` read the clock, so they are current even while the event loop is blocked.
   *
   * A signal from `AbortSignal.any` is updated only by the event loop, so check this one. Until that update, passing
   * such a signal to `AbortSignal.any` again can throw.
   *
   * @type {AbortSignal}
   */
  get signal() {
    return this.#signal('stop');
  }

  /**
   * Like `signal`, but ignores the stop requests of `close`, `stepDown` and `Elector.stop`, after which a block still holds
   * its lock and may finish. When this signal aborts, the work must end immediately.
   *
   * @type {AbortSignal}
   */
  get lossSignal() {
    return this.#signal('loss');
  }

  /**
   * Requests a stop: aborts `signal` and returns immediately. The lock stays held and renewed until the block ends. An
   * elector then resigns and campaigns again. Has no effect after the release.
   */
  stepDown() {
    if (this.#handle.isOwned) this.#requestStop();
  }

  /**
   * Returns a lower bound on the remaining lease time in seconds, or 0 after expiry or release. For multiple locks,
   * this is the shortest lease.
   */
  remaining() {
    return this.#handle.isOwned ? this.#bridge.core.remaining(this.#handle.number) : 0;
  }

  /**
   * Extends the lease to `lease` from now, 1 to 250 s, rounded up to whole seconds. Tokens do not change.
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
   * @param {Duration} lease
   */
  async renew(lease) {
    const secs = input.seconds('lease', lease);
    if (!this.#handle.isOwned) throw this.#notHeld();
    await this.#bridge.call((core, number) => core.renew(number, this.#handle.number, secs));
  }

  /**
   * Auto-renews the lease whenever a third of it has elapsed, for at most `upTo` from now, until the ticket is
   * released, detached or disposed of. Renewal continues while the event loop is blocked. The returned object reports
   * the loss of the lock, or of any one of multiple locks. Renewal also ends if the ticket of an `acquire` is
   * garbage-collected.
   *
   * Throws `TicketUnsupported` if the server does not renew leases, `TicketInvalidInput` if the ticket already has a
   * `keep`, `TicketNotHeld` if the ticket was released or detached, and `TicketClosed` if the client is closed. Emits a
   * process warning if `upTo` exceeds the server's `--max-hold`.
   *
   * ```js
   * const { signal } = ticket.keep({ hours: 6 });
   * await writeReport({ signal });
   * await ticket.release();
   * ```
   *
   * Auto-renewal does not keep the process alive. CPU-bound code must call `signal.throwIfAborted()` between steps.
   *
   * @param {Duration} upTo
   */
  keep(upTo) {
    const secs = input.seconds('upTo', upTo);
    this.#settleSignals();
    if (!this.#handle.isOwned) throw this.#notHeld();
    return new Kept(this, this.#bridge.keep(this.#handle, secs));
  }

  /**
   * Releases the lock. Retries for up to 5 s, on any usable connection. Rejects with `TicketNotHeld` if the lease had
   * expired, and with `TicketReleaseUnconfirmed` if no response arrived.
   *
   * If the release fails for multiple locks, the error describes one and lists the rest in `others`. All unlisted locks
   * were released.
   *
   * The release of an unscoped hold ends its block: it rejects with `TicketNotHeld` and a `reason` after any loss. It does
   * not abort `signal`; to stop work that is still running, call `stepDown` first. `TicketReleaseUnconfirmed` does not undo
   * the work, so never repeat work because of it. `await using` only warns in that case.
   *
   * A second release rejects with `TicketNotHeld`.
   *
   * @returns {Promise<void>}
   */
  release() {
    if (!this.#handle.isOwned) return Promise.reject(this.#notHeld());
    this.#consume();
    return this.#bridge.release(this.#handle);
  }

  /**
   * Ends an `await using` block, and releases the lock unless the block has released or detached it. Rejects with
   * `TicketNotHeld` after a loss. A release that gets no response only emits a process warning. Has no effect inside the
   * ticket's callback.
   *
   * If the block throws too, the language combines the errors in a `SuppressedError`. It does not report that exception to
   * the ticket, so unlike a failed callback, a failed scope does not abort `signal`. To stop work that is still running, call
   * `stepDown`.
   *
   * `using` takes ownership, as for any resource, so declare a ticket with it only once. Any read of a ticket's dispose
   * method counts as the start of such a scope.
   */
  async [Symbol.asyncDispose]() {
    if (this.#isDisposable()) await this.#end(END_RETURNED);
  }

  /**
   * Ends a `using` block, and releases the lock in the background. Throws `TicketNotHeld` after a loss. A loss that only
   * the release reveals is a process warning, so prefer `await using`.
   *
   * @returns {void}
   */
  [Symbol.dispose]() {
    if (!this.#isDisposable()) return;
    // A lease without a signal counts in full, so the check must not create one before the expiry.
    const loss = (this.#handle.monitors || this.remaining() === 0) && this.lossSignal.reason;
    this.#end(END_RETURNED).catch((error) => {
      if (!loss) warn('TICKETING_RELEASE_FAILED', `release failed at the end of a block: ${error.message}`, error);
    });
    if (loss) throw new TicketNotHeld(loss.message, loss);
  }

  #isDisposable() {
    return this.#handle.scope ? this.#handle.scope === 'using' : this.#handle.isOwned;
  }

  /** @param {number} ending */
  #end(ending) {
    // The usual end needs no check of its own, because the core's response says whether there is a loss to read.
    if (ending === END_RETURNED && this.#handle.scope === 'callback' && this.#handle.isOwned && !this.#handle.isTerm) {
      this.#handle.isOwned = false;
      return this.#bridge.end(this.#handle, ending, () => this.#settleSignals());
    }
    if (this.#handle.isOwned) this.#consume();
    return this.#bridge.end(this.#handle, ending);
  }

  /** @type {(error: any) => boolean | undefined} Whether one of the ticket's signals has caused `error`. */
  #isCancellation(error) {
    // Node.js wraps the reason in an `AbortError`.
    const reason = error?.name === 'AbortError' ? error.cause : error;
    return this.#handle.monitors?.some(({ signal }) => signal.aborted && signal.reason === reason);
  }

  /** @param {'stop' | 'loss'} kind */
  #signal(kind) {
    const isConnected = this.#handle.isOwned || this.#bridge.isWatched(this.#handle);
    if (isConnected) (this.#monitors[kind] ??= this.#bridge.monitor(this.#handle, kind === 'loss')).poll();
    return (this.#monitors[kind] ?? new AbortController()).signal;
  }

  #requestStop() {
    this.#bridge.core.requestStop(this.#handle.number);
    this.#pollMonitors();
  }

  /** Returns whether any signal has aborted. */
  #pollMonitors() {
    let isAborted = false;
    for (const monitor of this.#handle.monitors ?? []) isAborted = monitor.poll() || isAborted;
    return isAborted;
  }

  #consume() {
    this.#handle.isOwned = false;
    if (this.#handle.isTerm) this.#requestStop();
    this.#settleSignals();
  }

  /** A loss must stay visible on a signal that is first read after a release or `keep`. */
  #settleSignals() {
    if (!this.#pollMonitors()) return;
    this.#signal('stop');
    this.#signal('loss');
  }

  #notHeld() {
    return new TicketNotHeld(`${this.#handle.name}: the ticket was already released or detached`, this.#handle.context);
  }
}

module.exports = { Holding };
