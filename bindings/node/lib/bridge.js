'use strict';

// Where the calls and the tickets of one broker are. Each call has a number, under which the addon
// also keeps the ticket that it brings. Outcomes come back in batches, and each settles the call of
// its number. What is called in one turn begins together.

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

// A broker with calls under way must not be collected, though only its own
// outcomes refer to it.
const busy = new Set();

// Not queueMicrotask, which tests with fake timers replace.
const endOfTurn = Promise.resolve();

// So many begin at once, though the turn goes on: broker and server work on them meanwhile.
const BURST = 32;

// src/submissions.rs says what these are.
const SUBMISSION = 6;
const [ACQUIRE, RELEASE, CANCEL] = [0, 1, 2];

// Why most kept locks are lost that are.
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
   * The locks whose leases are renewed, by their tokens.
   *
   * @type {Map<bigint, Kept>}
   */
  #kept = new Map();
  /** @type {Connection[] | undefined} */
  #lastConnections;

  /** @param {Settings} settings */
  constructor(settings) {
    // The addon holds the function: through a strong reference, no broker that
    // was forgotten could ever be collected.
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
   * Begins an acquire; `call.end` will be given its failure or its ticket.
   *
   * @type {(call: Waiting, wishes: AcquireParams) => number}
   */
  acquire(call, { keys, wait, lease, minRemaining = -1 }) {
    if (typeof keys !== 'string') {
      return this.#begin(call, (core, number) => core.acquireAll(number, keys, wait, lease, minRemaining));
    }
    this.#mustBeOpen();
    // First, since keys can be too long together: then nothing has begun.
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
   * Starts a call that is made more seldom: `start` is given the core and the number of the call.
   * `read` makes a result of its value, and `explain` rejects with the error of its failure.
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
   * Ends the broker. Nothing that is open stays, and no thread: the rest is memory, which is the
   * collector's.
   */
  async close() {
    const closed = this.ask((core, number) => core.close(number));
    this.#isClosing = true;
    for (const kept of this.#kept.values()) kept.lose('the client was closed', TicketClosed);
    this.#kept.clear();
    await closed;
    // The core still answers what was asked meanwhile.
    this.#flush();
    this.#isClosed = true;
    this.#rest();
  }

  /**
   * From now on a ticket is given back when it is collected.
   *
   * @type {(ticket: Holding, keys: string | readonly string[], held: Held) => void}
   */
  watch(ticket, keys, held) {
    this.#forgotten.watch(ticket, keys, held);
  }

  /**
   * Has the lease of a ticket renewed until that is given back.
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
   * Whether there is a ticket yet or not.
   *
   * @type {(held: Held, ticket?: Holding) => void}
   */
  giveBack(held, ticket) {
    if (ticket) this.#letGo(ticket, held);
    this.#giveBack(held.number);
  }

  /**
   * Gives the ticket back that was collected.
   *
   * @type {(keys: string | readonly string[], held: Held) => void}
   */
  lose(keys, held) {
    this.#unkeep(held.token)?.lose('released because the ticket was garbage-collected');
    const wasHeld = this.#giveBack(held.number);
    // Over before, by its lease or with the broker.
    if (!wasHeld) return;
    const message =
      `${nameOf(keys)} was released before its lease expired because the ticket was garbage-collected. ` +
      `Use \`await broker.withLock(${JSON.stringify(keys)}, async () => { … })\`, or keep a reference to the ` +
      'ticket and call `release()`. To hold the lock until its lease expires, call `detach()`';
    warn('TICKETING_TICKET_DROPPED', message);
  }

  // This thread may have been busy with anything since the grant came. So a ticket is looked at
  // again when nothing is left to do but to go on with whoever waits for it, who does so before the
  // next ticket is looked at.
  async #deliver() {
    // What they ask for begins together.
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

  // Its holder gives the ticket back, or hands its lock on.
  /** @type {(ticket: Holding, held: Held) => void} */
  #letGo(ticket, held) {
    this.#forgotten.unwatch(ticket, held);
    if (this.#kept.size === 0) return;
    const kept = this.#unkeep(held.token);
    // This thread may have been too busy to hear of it.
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
    // After all that was asked for before.
    this.#flush();
    const number = this.#number();
    start(this.#core, number);
    this.#enter(number, call);
    return number;
  }

  #mustBeOpen() {
    if (this.#isClosed) throw new TicketClosed('client is closed');
  }

  // One that neither a call nor a ticket has.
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

  // While somebody waits, neither the broker nor the process may go.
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
