'use strict';

// Connects the event loop to the core's packet interface. Each call has a number, under which the core also stores the
// ticket that the call acquires. Calls made in the same tick are submitted together, and events arrive in batches.

/**
 * @import { AcquireParams } from './params.js'
 * @import { Connection, Core, Failure, Problem } from './native.js'
 *
 * @typedef {{ end(failure?: Failure, value?: any): void, resumeHold?(): boolean }} Caller
 * @typedef {(failure: Failure) => Promise<never>} Reject
 */

const { Diagnostics } = require('./diagnostics.js');
const { TicketClosed, errorOf, fail } = require('./errors.js');
const { Handle } = require('./handle.js');
const { Monitor } = require('./monitor.js');
const native = require('./native.js');
const { emitCoreWarnings, warn } = require('./warnings.js');

// Keeps a client with pending calls from being garbage-collected when only its own completions reference it.
const active = new Set();

// The same for a client with watched tickets, whose blocks can be unreachable although their timers and listeners still run.
// Collected tickets are watched too, so the addon's finalizer finds a lock only when the process or the worker exits.
const holding = new Set();

// Shared by all clients: a per-client registry could be collected along with its tickets, and would never fire.
/** @type {FinalizationRegistry<{ bridge: Bridge, handle: Handle }>} */
const tickets = new FinalizationRegistry(({ bridge, handle }) => bridge.collected(handle));

// Not queueMicrotask, which tests with fake timers replace.
const nextMicrotask = Promise.resolve();

// A batch of this size is submitted mid-tick, so that the client thread and the server work in parallel.
const MAX_BATCH = 32;

// Only Node.js itself runs a libuv loop that can borrow the connections. Bun's libuv functions abort the process.
const MAY_BORROW = !['bun', 'deno', 'electron'].some((runtime) => runtime in process.versions);

// The encodings are defined in src/packets.rs.
const RECORD_LENGTH = 3 + native.constants().acquireOptions.length;
const [ACQUIRE, RELEASE, END_RETURNED, END_FAILED, END_CANCELLED, CANCEL] = [0, 1, 2, 3, 4, 5];
const [ENDED, SIGNAL] = [1, 2];

// The low bits of a number are the index of its slot, and the high bits are that slot's generation. A number is never
// reused, so a signal or a cancellation that outlives its call cannot affect the slot's next caller.
const GENERATION = 2 ** 26;
const INDEX = GENERATION - 1;
// An event has two more bits, and must be a safe integer.
const MAX_NUMBER = 2 ** 51;

class Bridge {
  /** @readonly */
  core;
  #diagnostics;
  /** @type {any[]} The `Caller` of each pending call, by index. */
  #callers = [];
  /** @type {Map<number, Handle>} By index, the tickets whose signals the core reports. They do not keep the process alive. */
  #watched = new Map();
  #nextIndex = 0;
  /** @type {number[]} The next number of each unused slot. */
  #freeNumbers = [];
  #pending = 0;
  #backgroundTasks = 0;
  #records = new Float64Array(MAX_BATCH * RECORD_LENGTH);
  #recordCount = 0;
  /** @type {string[]} */
  #keys = [];
  #isFlushScheduled = false;
  #isActive = false;
  #isClosed = false;
  /** @type {Connection[] | undefined} */
  #finalConnections;
  /** @type {string | undefined} The domain of the last grant. The addon omits an unchanged domain from most grants. */
  #domain;

  /** @param {object} settings The `Settings` of src/settings.rs. */
  constructor(settings) {
    // The addon retains the callback, so a strong reference would keep an unused client from being garbage-collected.
    const self = new WeakRef(this);
    const started = native.start(settings, MAY_BORROW, () => {
      const bridge = self.deref();
      if (bridge) bridge.#deliver();
    });
    if (!(started instanceof native.Core)) throw errorOf(started);
    this.core = started;
    this.#diagnostics = new Diagnostics(started);
    // A warning that outlived the previous client would suppress the wake-up for later ones.
    emitCoreWarnings();
  }

  connections() {
    return this.#finalConnections ?? this.core.connections();
  }

  /** @type {(caller: Caller, params: AcquireParams) => number} Starts an acquire, and returns its number. */
  acquire(caller, { keys, values }) {
    if (typeof keys !== 'string') return this.start(caller, (core, number) => core.acquireAll(number, keys, values));
    this.#checkOpen();
    const number = this.#allocate();
    this.#diagnostics.capture(number);
    this.#register(number, caller);
    this.#keys.push(keys);
    this.#submit(ACQUIRE, number, 0, values);
    return number;
  }

  /** @param {number} number */
  cancel(number) {
    this.#submit(CANCEL, number);
    // The call may be part of the batch that is being delivered, and must not be claimed first.
    this.#flush();
  }

  /**
   * Starts an infrequent, unbatched call. `convert` converts its value to the result, and `reject` its failure.
   *
   * @type {<T = void>(start: (core: Core, number: number) => void, convert?: (value: any) => T, reject?: Reject) => Promise<T>}
   */
  call(start, convert, reject) {
    return new Promise((resolve) => this.start(promiseCaller(resolve, convert, reject), start));
  }

  /** @type {(caller: Caller, start: (core: Core, number: number) => void) => number} Like `call`, but returns the number. */
  start(caller, start) {
    this.#checkOpen();
    // Preserve the order of submission.
    this.#flush();
    const number = this.#allocate();
    this.#diagnostics.capture(number);
    start(this.core, number);
    this.#register(number, caller);
    return number;
  }

  /** @type {(task: Promise<void>) => Promise<void>} Keeps the process alive until `task` settles or the client closes. */
  keepAliveDuring(task) {
    this.#backgroundTasks += 1;
    this.#setActive(true);
    return task.finally(() => {
      this.#backgroundTasks -= 1;
      this.#checkIdle();
    });
  }

  /** Closes the client, including its handles and thread. Only memory is left to the garbage collector. */
  async close() {
    const closed = this.call((core, number) => core.close(number));
    this.#pollMonitors();
    await closed;
    // A block that is still running has now lost its lock.
    this.#pollMonitors();
    // The core still completes the requests that were made in the meantime.
    this.#flush();
    this.#isClosed = true;
    this.#checkIdle();
    this.#diagnostics.close();
  }

  /** @type {(ticket: object, handle: Handle) => void} Registers a new ticket. */
  receive(ticket, handle) {
    report(handle.warning, handle);
    if (handle.scope) handle.ticket = ticket;
    else this.#track(ticket, handle);
  }

  /**
   * Takes a call's result. With `hasCallback`, it also enters the block of a grant. `null` means that the call is still
   * pending, and completes again.
   *
   * @type {(number: number, caller: Caller, hasCallback: boolean) => any}
   */
  claim(number, caller, hasCallback) {
    /** @type {any} */
    let result = this.core.claim(number, hasCallback);
    if (typeof result === 'bigint') result = { token: result >> 64n, owner: BigInt.asUintN(64, result), domain: this.#domain };
    if (result === null) {
      this.#register(number, caller);
    } else if (!result || Array.isArray(result) || 'code' in result) {
      this.#free(number);
    } else {
      this.#domain = result.domain;
      result = new Handle(number, result);
      if (hasCallback) result.scope = 'callback';
    }
    return result;
  }

  /** @type {(handle: Handle) => Monitor} Enters the block of a callback, unless the claim has, and returns its signal. */
  enter(handle) {
    const failure = !handle.scope && this.core.enter(handle.number);
    if (failure) {
      this.#forget(handle);
      throw errorOf(failure);
    }
    handle.scope = 'callback';
    return this.#addMonitor(handle);
  }

  /** @type {(handle: Handle, isLossOnly?: boolean) => Monitor} The first poll of the result reports any failure. */
  monitor(handle, isLossOnly) {
    if (!handle.monitors) this.core.watch(handle.number);
    return this.#addMonitor(handle, isLossOnly);
  }

  /** @type {(handle: Handle, upTo: number) => Monitor} Starts auto-renewal. */
  keep(handle, upTo) {
    report(this.core.watch(handle.number, upTo), handle);
    return this.#addMonitor(handle);
  }

  /** @type {(handle: Handle) => Promise<void>} */
  release(handle) {
    if (!handle.scope) return this.end(handle, RELEASE);
    this.#unwatch(handle);
    /** @type {Promise<void>} */
    const released = new Promise((resolve) => {
      this.#checkOpen();
      const number = this.#allocate();
      this.#register(number, promiseCaller(resolve));
      this.#submit(RELEASE, number, handle.number);
      this.#flush();
    });
    // The end of the block reports a loss too, so the block need not await this.
    released.catch(() => {});
    return released;
  }

  /**
   * Submits a ticket's last call, under the ticket's number.
   *
   * Without `readSignals`, the ticket has just polled its monitors, which end here. With it, they stay connected until
   * the core responds, and `readSignals` is called only if there may be a loss to read.
   *
   * @type {(handle: Handle, operation: number, readSignals?: () => void) => Promise<void>}
   */
  end(handle, operation, readSignals) {
    handle.scope = undefined;
    if (handle.isTracked) tickets.unregister(handle);
    if (!readSignals) this.#unwatch(handle);
    return new Promise((resolve) => {
      /** @type {Caller['end']} */
      const end = (failure, isFreed) => {
        if (!isFreed) readSignals?.();
        this.#unwatch(handle);
        if (!isFreed) this.core.forget(handle.number);
        resolve(failure && fail(failure));
      };
      if (this.#isClosed) return end(this.core.endAfterClose(handle.number, operation) ?? undefined);
      this.#register(handle.number, { end });
      this.#submit(operation, handle.number, handle.number);
    });
  }

  /** @type {(handle: Handle) => boolean} Whether the core still reports the ticket's signals. */
  isWatched(handle) {
    return this.#watched.get(handle.number & INDEX) === handle;
  }

  /** @param {Handle} handle */
  detach(handle) {
    const remaining = this.core.detach(handle.number);
    if (!Array.isArray(remaining)) throw errorOf(remaining);
    if (handle.scope) this.#unwatch(handle);
    else this.#forget(handle);
    return remaining;
  }

  /** @type {(handle: Handle) => void} The work of a garbage-collected ticket may still run, and may have kept its signals. */
  collected(handle) {
    const monitor = handle.isOwned && this.monitor(handle, true);
    if (!monitor || monitor.signal.aborted) return this.#forget(handle);
    monitor.onEnd = () => this.#forget(handle);
    // A block that awaits a promise that can never settle is unreachable, although its timers and listeners still run.
    if (handle.scope) return;
    const isHold = this.core.collect(handle.number);
    const cause = 'its ticket was garbage-collected without a release. Use `await using`, or pass a callback to `hold`';
    const hint = 'Use the option `deadline` instead of `Promise.race`, and an array of keys instead of `Promise.all`';
    if (isHold) warn('TICKETING_HOLD_LEAKED', `${handle.name} is still being renewed, but ${cause}. ${hint}`);
    else warn('TICKETING_TICKET_DROPPED', `${handle.name} is left to expire, because ${cause}`);
  }

  /** @type {(ticket: object, handle: Handle) => void} Calls `collected` if the ticket is garbage-collected before its end. */
  #track(ticket, handle) {
    tickets.register(ticket, { bridge: this, handle }, handle);
    handle.isTracked = true;
    handle.ticket = undefined;
  }

  /** @type {(handle: Handle) => void} Frees a ticket's number. This never releases its lock. */
  #forget(handle) {
    handle.isOwned = false;
    // A collected ticket cannot poll its other signals.
    for (const monitor of handle.monitors ?? []) monitor.poll();
    if (handle.isTracked) tickets.unregister(handle);
    this.#unwatch(handle);
    this.#free(handle.number);
    this.core.forget(handle.number);
  }

  #pollMonitors() {
    for (const { number } of this.#watched.values()) this.#signal(number);
  }

  /** @param {number} number */
  #signal(number) {
    const handle = this.#watched.get(number & INDEX);
    if (handle?.number !== number) return;
    if (handle.ticket && handle.scope) this.#track(handle.ticket, handle);
    for (const monitor of handle.monitors ?? []) monitor.poll();
  }

  // Claiming a grant rechecks its lease. Each grant is therefore claimed immediately before its caller resumes, and
  // that caller runs before the next one is claimed.
  async #deliver() {
    // Batch the requests that the resumed callers make.
    this.#isFlushScheduled = true;
    const events = this.core.drain();
    this.#diagnostics.collect(completedCalls(events));
    emitCoreWarnings();
    for (const event of events) {
      const kind = event & 3;
      const number = (event - kind) / 4;
      if (kind === SIGNAL) this.#signal(number);
      if (kind === SIGNAL || !this.#complete(number, kind === ENDED)) continue;
      // `await` takes two microtasks to resume from a subclass of Promise.
      await nextMicrotask;
      await nextMicrotask;
    }
    await nextMicrotask;
    this.#isFlushScheduled = false;
    this.#flush();
    this.#checkIdle();
  }

  /** @type {(number: number, isEnded: boolean) => boolean} Passes its result to a caller, and returns whether that can be a grant. */
  #complete(number, isEnded) {
    const caller = this.#callers[number & INDEX];
    this.#callers[number & INDEX] = undefined;
    this.#pending -= 1;
    try {
      if (isEnded) {
        this.#free(number);
        caller.end(undefined, true);
        return false;
      }
      if (caller.resumeHold?.()) return true;
      const result = this.claim(number, caller, false);
      if (result === null) return false;
      if (result?.code) caller.end(result);
      else caller.end(undefined, result);
      return result instanceof Handle;
    } catch (error) {
      // The rest of the batch has left the queue, and would never be delivered.
      warn('TICKETING_CLIENT', 'cannot deliver the result of a call', error);
    }
    return false;
  }

  /** @type {(handle: Handle, isLossOnly?: boolean) => Monitor} */
  #addMonitor(handle, isLossOnly = false) {
    if (this.#watched.set(handle.number & INDEX, handle).size === 1) holding.add(this);
    const monitor = new Monitor(() => this.core.loss(handle.number, isLossOnly));
    (handle.monitors ??= []).push(monitor);
    return monitor;
  }

  /** @param {Handle} handle */
  #unwatch(handle) {
    if (this.isWatched(handle) && this.#watched.delete(handle.number & INDEX) && this.#watched.size === 0) holding.delete(this);
    for (const monitor of handle.monitors ?? []) monitor.end();
  }

  #checkOpen() {
    if (this.#isClosed) throw new TicketClosed('client is closed');
  }

  #allocate() {
    return this.#freeNumbers.pop() ?? this.#nextIndex++;
  }

  /** @type {(number: number) => void} A slot that has used up its generations is retired. */
  #free(number) {
    if (number + GENERATION < MAX_NUMBER) this.#freeNumbers.push(number + GENERATION);
  }

  /** @type {(number: number, caller: Caller) => void} */
  #register(number, caller) {
    this.#callers[number & INDEX] = caller;
    this.#pending += 1;
    this.#setActive(true);
  }

  /** @type {(operation: number, number: number, ticket?: number, options?: number[]) => void} */
  #submit(operation, number, ticket = 0, options) {
    const start = this.#recordCount * RECORD_LENGTH;
    this.#records[start] = operation;
    this.#records[start + 1] = number;
    this.#records[start + 2] = ticket;
    if (options) this.#records.set(options, start + 3);
    this.#recordCount += 1;
    if (this.#recordCount === MAX_BATCH) this.#flush();
    else if (!this.#isFlushScheduled) this.#scheduleFlush();
  }

  #scheduleFlush() {
    this.#isFlushScheduled = true;
    nextMicrotask.then(() => {
      this.#isFlushScheduled = false;
      this.#flush();
    });
  }

  #flush() {
    if (this.#recordCount === 0) return;
    this.core.send(this.#records, this.#recordCount, this.#keys);
    this.#recordCount = 0;
    this.#keys = [];
  }

  #checkIdle() {
    if (this.#pending > 0 || (this.#backgroundTasks > 0 && !this.#isClosed)) return;
    this.#setActive(false);
    if (!this.#isClosed || this.#finalConnections) return;
    this.#finalConnections = this.core.connections();
    this.core.free();
  }

  /** @type {(isActive: boolean) => void} Keeps the client and the process alive while calls are pending. */
  #setActive(isActive) {
    if (isActive === this.#isActive) return;
    this.#isActive = isActive;
    if (isActive) active.add(this);
    else active.delete(this);
    this.core.keepAlive(isActive);
  }
}

/** @type {(events: number[]) => Iterable<number>} */
function* completedCalls(events) {
  for (const event of events) if ((event & 3) !== SIGNAL) yield Math.floor(event / 4);
}

/** @type {(problem: Problem, handle: Handle) => void} */
function report(problem, handle) {
  if (typeof problem === 'string') warn('TICKETING_KEEP_EXCEEDS_MAX_HOLD', `${handle.name}: ${problem}`);
  else if (problem) throw errorOf(problem);
}

/** @type {(resolve: (value: any) => void, convert?: (value: any) => unknown, reject?: Reject) => Caller} */
function promiseCaller(resolve, convert, reject = fail) {
  return { end: (failure, value) => resolve(failure ? reject(failure) : convert?.(value)) };
}

module.exports = { Bridge, END_CANCELLED, END_FAILED, END_RETURNED };
