'use strict';

// Tracks the calls and tickets of one client. Each call has a number, under which the addon also
// stores the ticket it acquires. Outcomes arrive in batches, and each settles the call with its
// number. Calls made in the same tick are submitted together.

/**
 * @import { AcquireParams } from './broker.js'
 * @import { TicketErrorAbout } from './errors.js'
 * @import { Holding } from './holding.js'
 * @import { Connection, Core, Failure, Settings } from './native.js'
 *
 * @typedef {{ end(failure?: Failure, value?: any): void }} Waiting
 * @typedef {(failure: Failure) => Promise<never>} Explain
 */

const { TicketClosed, errorOf, fail } = require('./errors.js');
const { Forgotten } = require('./forgotten.js');
const { Kept } = require('./kept.js');
const { nameOf } = require('./names.js');
const native = require('./native.js');
const { Held, read } = require('./outcomes.js');
const { warn } = require('./warnings.js');

// Keeps clients with in-flight calls from being garbage-collected when only their own outcomes
// reference them.
const busy = new Set();

// Not queueMicrotask, which tests with fake timers replace.
const endOfTurn = Promise.resolve();

// A batch of this size is submitted mid-tick, so that the client thread and server work in
// parallel.
const BURST = 32;

// The encoding is defined in src/submissions.rs.
const SUBMISSION = 6;
const [ACQUIRE, RELEASE, CANCEL] = [0, 1, 2];

// The most common reason for losing an auto-renewed lock.
const OVER = 'the lease has expired or is about to expire, and auto-renewal has stopped';

class Bridge {
  #core;
  #forgotten = new Forgotten(this);
  /** @type {any[]} */
  #calls = [];
  #numbers = 0;
  /** @type {number[]} */
  #free = [];
  #waiting = 0;
  #submissions = new Float64Array(BURST * SUBMISSION);
  #submitted = 0;
  #keys = '';
  #flushing = false;
  #isAlive = false;
  #isClosing = false;
  #isClosed = false;
  /**
   * The auto-renewed locks, by token.
   *
   * @type {Map<bigint, Kept>}
   */
  #kept = new Map();
  /** @type {Connection[] | undefined} */
  #lastConnections;

  /** @param {Settings} settings */
  constructor(settings) {
    // The addon retains the callback, so a strong reference would keep an unused client from ever
    // being garbage-collected.
    const here = new WeakRef(this);
    const started = native.start(settings, () => {
      const bridge = here.deref();
      if (bridge) bridge.#deliver();
    });
    if (!(started instanceof native.Core)) throw errorOf(started);
    this.#core = started;
  }

  get core() {
    return this.#core;
  }

  connections() {
    return this.#lastConnections ?? this.#core.connections();
  }

  /**
   * Starts an acquire; `call.end` receives its failure or ticket.
   *
   * @type {(call: Waiting, wishes: AcquireParams) => number}
   */
  acquire(call, { keys, wait, lease, minRemaining = -1 }) {
    if (typeof keys !== 'string') {
      return this.#begin(call, (core, number) => core.acquireAll(number, keys, wait, lease, minRemaining));
    }
    this.#mustBeOpen();
    // Done first: if the concatenated keys are too long, this throws before anything has started.
    this.#keys += keys;
    const number = this.#number();
    this.#enter(number, call);
    this.#submit(ACQUIRE, number, keys.length, wait, lease, minRemaining);
    return number;
  }

  /** @param {number} number */
  cancel(number) {
    this.#submit(CANCEL, number);
  }

  /**
   * Starts an infrequent, unbatched call. `start` receives the core and the call number, `read`
   * converts the value to the result, and `explain` rejects with the error for a failure.
   *
   * @type {<T = void>(
   *   start: (core: Core, number: number) => void, read?: (value: any) => T, explain?: Explain,
   * ) => Promise<T>}
   */
  ask(start, read, explain) {
    return new Promise((resolve) => {
      this.#begin(promised(resolve, read, explain), start);
    });
  }

  /**
   * Closes the client, including its handles and thread. Only memory remains, which is left to the
   * garbage collector.
   */
  async close() {
    const closed = this.ask((core, number) => core.close(number));
    this.#isClosing = true;
    for (const kept of this.#kept.values()) kept.lose('the client was closed', TicketClosed);
    this.#kept.clear();
    await closed;
    // The core still responds to requests made in the meantime.
    this.#flush();
    this.#isClosed = true;
    this.#rest();
  }

  /**
   * Registers a ticket to be released when it is garbage-collected.
   *
   * @type {(ticket: Holding, keys: string | readonly string[], held: Held) => void}
   */
  watch(ticket, keys, held) {
    this.#forgotten.watch(ticket, keys, held);
  }

  /**
   * Auto-renews a ticket's lease until the ticket is released.
   *
   * @type {(held: Held, upTo: number, name: string, about: TicketErrorAbout) => Kept}
   */
  keep({ number, token }, upTo, name, about) {
    if (this.#isClosing) throw new TicketClosed('client is closed');
    const failure = this.#core.keep(number, upTo);
    if (failure) throw errorOf(failure);
    const kept = new Kept(name, about);
    this.#kept.set(token, kept);
    return kept;
  }

  /** @type {(ticket: Holding, held: Held) => Promise<void>} */
  release(ticket, held) {
    this.#letGo(ticket, held);
    return new Promise((resolve) => {
      this.#mustBeOpen();
      this.#enter(held.number, promised(resolve));
      this.#submit(RELEASE, held.number);
    });
  }

  /** @type {(ticket: Holding, held: Held) => number[]} */
  detach(ticket, held) {
    this.#letGo(ticket, held);
    const remaining = this.#core.detach(held.number);
    this.#free.push(held.number);
    return remaining;
  }

  /**
   * Releases the lock, whether or not its ticket has been created.
   *
   * @type {(held: Held, ticket?: Holding) => void}
   */
  giveBack(held, ticket) {
    if (ticket) this.#letGo(ticket, held);
    this.#giveBack(held.number);
  }

  /**
   * Releases the lock of a garbage-collected ticket.
   *
   * @type {(keys: string | readonly string[], held: Held) => void}
   */
  lose(keys, held) {
    this.#unkeep(held.token)?.lose('released because the ticket was garbage-collected');
    const wasHeld = this.#giveBack(held.number);
    // The lease had already expired, or the client was closed.
    if (!wasHeld) return;
    const message =
      `${nameOf(keys)} was released before its lease expired because the ticket was garbage-collected. ` +
      `Use \`await broker.withLock(${JSON.stringify(keys)}, async () => { … })\`, or keep a reference to the ` +
      'ticket and call `release()`. To hold the lock until its lease expires, call `detach()`';
    warn('TICKETING_TICKET_DROPPED', message);
  }

  // This thread may have been busy since the grant arrived. Each lease is therefore rechecked
  // immediately before its caller resumes, and that caller runs before the next ticket is checked.
  async #deliver() {
    // Batch the requests that the resumed callers make.
    this.#flushing = true;
    for (const { number, failure, value, lost } of read(this.#core.take())) {
      if (lost !== undefined) {
        this.#unkeep(lost)?.lose(OVER);
        continue;
      }
      const call = this.#calls[number];
      this.#calls[number] = undefined;
      this.#waiting -= 1;
      if (!(value instanceof Held)) {
        this.#free.push(number);
        call.end(failure, value);
        continue;
      }
      const late = this.#core.checkLease(number);
      if (late) {
        this.#giveBack(number);
        call.end(late);
      } else {
        call.end(undefined, value);
        await undefined;
      }
    }
    await undefined;
    this.#flushing = false;
    this.#flush();
    this.#rest();
  }

  // Called when the holder releases or detaches the ticket.
  /** @type {(ticket: Holding, held: Held) => void} */
  #letGo(ticket, held) {
    this.#forgotten.unwatch(ticket, held);
    if (this.#kept.size === 0) return;
    const kept = this.#unkeep(held.token);
    // This thread may have been too busy to receive the loss notification.
    if (kept && this.#core.isLost(held.number)) kept.lose(OVER);
    else kept?.giveBack();
  }

  /** @param {bigint} token */
  #unkeep(token) {
    const kept = this.#kept.get(token);
    this.#kept.delete(token);
    return kept;
  }

  /** @param {number} number */
  #giveBack(number) {
    this.#free.push(number);
    return this.#core.giveBack(number);
  }

  /** @type {(call: Waiting, start: (core: Core, number: number) => void) => number} */
  #begin(call, start) {
    this.#mustBeOpen();
    // Preserve ordering with earlier submissions.
    this.#flush();
    const number = this.#number();
    start(this.#core, number);
    this.#enter(number, call);
    return number;
  }

  #mustBeOpen() {
    if (this.#isClosed) throw new TicketClosed('client is closed');
  }

  // Returns a number that no call or ticket is using.
  #number() {
    return this.#free.pop() ?? this.#numbers++;
  }

  /** @type {(number: number, call: Waiting) => void} */
  #enter(number, call) {
    this.#calls[number] = call;
    this.#waiting += 1;
    this.#stay(true);
  }

  /**
   * @param {number} what
   * @param {number} number
   */
  #submit(what, number, keyLength = 0, wait = 0, lease = 0, minRemaining = 0) {
    const [submissions, at] = [this.#submissions, this.#submitted * SUBMISSION];
    submissions[at] = what;
    submissions[at + 1] = number;
    submissions[at + 2] = keyLength;
    submissions[at + 3] = wait;
    submissions[at + 4] = lease;
    submissions[at + 5] = minRemaining;
    this.#submitted += 1;
    if (this.#submitted === BURST) this.#flush();
    else this.#flushSoon();
  }

  #flushSoon() {
    if (this.#flushing) return;
    this.#flushing = true;
    endOfTurn.then(() => {
      this.#flushing = false;
      this.#flush();
    });
  }

  #flush() {
    if (this.#submitted === 0) return;
    this.#core.begin(this.#submissions, this.#submitted, this.#keys);
    this.#submitted = 0;
    this.#keys = '';
  }

  #rest() {
    if (this.#waiting > 0) return;
    this.#stay(false);
    if (!this.#isClosed || this.#lastConnections) return;
    this.#lastConnections = this.#core.connections();
    this.#core.end();
  }

  // Keeps the client and the process alive while calls are pending.
  /** @param {boolean} alive */
  #stay(alive) {
    if (alive === this.#isAlive) return;
    this.#isAlive = alive;
    if (alive) busy.add(this);
    else busy.delete(this);
    this.#core.keepAlive(alive);
  }
}

/** @type {(resolve: (value: any) => void, read?: (value: any) => unknown, explain?: Explain) => Waiting} */
function promised(resolve, read, explain = fail) {
  return { end: (failure, value) => resolve(failure ? explain(failure) : read?.(value)) };
}

module.exports = { Bridge };
