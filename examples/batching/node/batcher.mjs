// Serves the waiting callers of a hot key with one grant.
// To shut down, stop accepting requests, await the pending `submit` calls, and then close the client.

const MAX_BATCH = 100;
const MAX_WAITING = 1000;
// In seconds. `keep` turns a write that hangs into a loss.
const LIMITS = { wait: 15, lease: 10, keep: 10 };

export class QueueFull extends Error {
  name = 'QueueFull';
}

/**
 * Returns a function that submits an item, and resolves after the commit. After an abort or any error but `QueueFull`,
 * the item may still commit.
 *
 * @template Item, Result
 * @param {import('ticketing').TicketBroker} broker
 * @param {string} key
 * @param {(ticket: import('ticketing').Ticket, items: Item[], signal: AbortSignal) => Promise<Result[]>} write
 *   Commits the items in one fenced transaction, and returns a result for each, in order.
 * @returns {(item: Item, signal?: AbortSignal) => Promise<Result>}
 */
export function batcher(broker, key, write) {
  /** @type {Set<{ item: Item, resolve(result: Result): void, reject(error: unknown): void }>} */
  const waiting = new Set();
  const take = (limit = MAX_WAITING) => [...waiting].slice(0, limit).filter((caller) => waiting.delete(caller));
  let isRunning = false;

  async function run() {
    isRunning = true;
    while (waiting.size > 0) {
      let batch;
      try {
        await broker.hold(key, LIMITS, async (ticket, signal) => {
          batch = take(MAX_BATCH);
          if (batch.length === 0) return;
          // Do not wait for an aborted write, because a rollback can hang too. The fence makes that safe.
          const results = await abortable(write(ticket, batch.map(({ item }) => item), signal), signal);
          if (results.length !== batch.length) throw new Error('write must return one result for each item');
          // Reply inside the block: the commit stands even if `hold` then fails.
          batch.forEach((caller, index) => caller.resolve(results[index]));
        });
      } catch (error) {
        console.warn(`hold of ${key} failed: ${error}`);
        for (const caller of batch ?? take()) caller.reject(error);
      }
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
