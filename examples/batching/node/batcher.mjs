// Serves the waiting callers of a hot key with one grant.
// To shut down, stop accepting requests, await the pending `submit` calls, and then close the client.

import { setImmediate } from 'node:timers/promises';

const MAX_BATCH = 100;
const MAX_WAITING = 1000;
// In seconds. `keep` turns a write that hangs into a loss.
const LIMITS = { wait: 15, lease: 10, keep: 10 };
// A failed or slow batch blocks the other processes, so it earns a penalty of five times its duration. Time pays the
// penalty off, and the batcher pauses while it exceeds the allowance, which covers one hung write.
const SLOW_MS = 1000;
const PENALTY_FACTOR = 5;
const MIN_PENALTY_MS = 500;
const ALLOWANCE_MS = 45_000;

export class QueueFull extends Error {
  name = 'QueueFull';
}

/** The item was not written, because this process's recent batches failed or were slow. */
export class Paused extends Error {
  name = 'Paused';
}

/**
 * Returns a function that submits an item, and resolves after the commit. After an abort or any error but `QueueFull`
 * and `Paused`, the item may still commit.
 *
 * @template Item, Result
 * @param {import('ticketing').TicketBroker} broker
 * @param {string} key
 * @param {(ticket: import('ticketing').Ticket, items: Item[], signal: AbortSignal) => Promise<Result[]>} write
 *   Commits the items in one fenced transaction, and returns a result for each, in order.
 * @param {() => number} now A monotonic clock, in milliseconds.
 * @returns {(item: Item, signal?: AbortSignal) => Promise<Result>}
 */
export function batcher(broker, key, write, now = () => performance.now()) {
  /** @type {Set<{ item: Item, resolve(result: Result): void, reject(error: unknown): void }>} */
  const waiting = new Set();
  const take = (limit = MAX_WAITING) => [...waiting].slice(0, limit).filter((caller) => waiting.delete(caller));
  let isRunning = false;
  let penaltyEnd = now();

  /** @type {(grantedAt: number, hasFailed: boolean) => void} */
  function penalize(grantedAt, hasFailed) {
    const heldMs = now() - grantedAt;
    if (hasFailed || heldMs > SLOW_MS) penaltyEnd = Math.max(penaltyEnd, grantedAt) + Math.max(PENALTY_FACTOR * heldMs, MIN_PENALTY_MS);
  }

  async function run() {
    isRunning = true;
    while (waiting.size > 0) {
      if (penaltyEnd - now() > ALLOWANCE_MS) {
        await setImmediate(); // A caller that retries in a loop must not starve the event loop.
        for (const caller of take()) caller.reject(new Paused('the batcher is paused after failed or slow batches'));
        break;
      }
      let batch;
      let grantedAt;
      let hasFailed = false;
      try {
        await broker.hold(key, LIMITS, async (ticket, signal) => {
          grantedAt = now();
          batch = take(MAX_BATCH);
          if (batch.length === 0) return;
          // Do not wait for an aborted write, because a rollback can hang too. The fence makes that safe.
          const results = await abortable(write(ticket, batch.map(({ item }) => item), signal), signal);
          if (results.length !== batch.length) throw new Error('write must return one result for each item');
          // Reply inside the block: the commit stands even if `hold` then fails.
          batch.forEach((caller, index) => caller.resolve(results[index]));
        });
      } catch (error) {
        hasFailed = true;
        console.warn(`hold of ${key} failed: ${error}`);
        for (const caller of batch ?? take()) caller.reject(error);
      }
      if (grantedAt !== undefined) penalize(grantedAt, hasFailed);
    }
    isRunning = false;
  }

  return async (item, signal) => {
    if (waiting.size >= MAX_WAITING) throw new QueueFull('the batch queue is full');
    let caller;
    const result = new Promise((resolve, reject) => waiting.add((caller = { item, resolve, reject })));
    if (!isRunning) void run();
    try {
      return await abortable(result, signal);
    } finally {
      if (caller) waiting.delete(caller);
    }
  };
}

/** @type {<T>(promise: Promise<T>, signal?: AbortSignal) => Promise<T>} */
export const abortable = (promise, signal) =>
  new Promise((resolve, reject) => {
    const abort = () => reject(signal?.reason);
    if (signal?.aborted) abort();
    else signal?.addEventListener('abort', abort, { once: true });
    promise.then(resolve, reject).finally(() => signal?.removeEventListener('abort', abort));
  });
