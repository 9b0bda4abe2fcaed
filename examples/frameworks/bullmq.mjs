// A BullMQ worker that limits concurrency per tenant, across processes. `work` is your code.
//
// Delayed jobs lose their order. `hold` is FIFO, but a waiting job occupies a worker slot and delays `worker.close()`.
// With `maxStalledCount: 0`, the jobs of a crashed worker fail. Omit it to run them again. A job that is signalled at
// shutdown fails, and runs again only if it has `attempts` left.

import { setTimeout as sleep } from 'node:timers/promises';
import { DelayedError, Worker } from 'bullmq';
import { TicketBroker, keyFor } from 'ticketing';

import { work } from './work.mjs';

const broker = TicketBroker.connect('127.0.0.1:5225');
// With a wrong secret, the worker would otherwise fail every job.
await broker.waitReady();
const options = { limit: 1, lease: 30, keep: 3600 };

async function processJob(job, token) {
  let hasStarted = false;
  try {
    const { skipped, value } = await broker.tryHold(keyFor(`export:${job.data.tenant}`), options, async (ticket) => {
      hasStarted = true;
      const result = await work(ticket, job.id);
      ticket.signal.throwIfAborted();
      return result;
    });
    if (!skipped) return value;
  } catch (error) {
    if (hasStarted || !error.transient) throw error;
  }
  // The tenant is at its limit, or no server is available. A delay consumes no attempt.
  await job.moveToDelayed(Date.now() + 500, token);
  throw new DelayedError();
}

const connection = { host: '127.0.0.1', port: 6379 };
const worker = new Worker('exports', processJob, { connection, concurrency: 4, maxStalledCount: 0 });

process.on('SIGTERM', async () => {
  // `worker.close` has no time limit. Jobs that outlast 20 s are signalled, and have 5 s more.
  await Promise.race([worker.close(), sleep(20_000)]);
  await broker.close();
  process.exit();
});
