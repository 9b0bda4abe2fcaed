// The daily and the queued job on BullMQ. The module `work` is your code. Call `startSchedule` and `startWorker` when a worker
// process starts.
//
// A BullMQ scheduler gives every firing the same data, so it cannot pass a date. The `nightly` job therefore computes the date
// from the time at which it was due, and queues the `invoices` job with it. If you change `tz`, change `firingDate` too. The
// scheduler is stored in Redis, so a changed schedule takes effect only after `queue.removeJobScheduler('nightly')` and another
// `startSchedule`.

import { setTimeout as sleep } from 'node:timers/promises';
import { Queue, Worker } from 'bullmq';
import { fromEnv } from 'ticketing';

import { onceADay } from './daily.mjs';
import { enqueue, runQueued } from './queued.mjs';
import * as work from './work.mjs';

export const broker = fromEnv();
const connection = { host: '127.0.0.1', port: 6379 };
const defaultJobOptions = { attempts: 180, backoff: { type: 'fixed', delay: 10_000 } };
export const queue = new Queue('shop', { connection, defaultJobOptions });

export const sendInvoices = (date) => queue.add('invoices', { date });
export const shopChanged = (shop, isRetry) =>
  enqueue(broker, `reindex:${shop}`, (token) => queue.add('reindex', { shop, token }), isRetry);

export async function startSchedule() {
  // Replacing the scheduler would delete a firing that is due but has not started.
  if (await queue.getJobScheduler('nightly')) return;
  await queue.upsertJobScheduler('nightly', { pattern: '0 2 * * *', tz: 'UTC' });
}

// The UTC date on which the job was due, even if a worker starts it after midnight.
const firingDate = (job) => new Date(job.timestamp + job.opts.delay).toISOString().slice(0, 10);

function processJob(job) {
  const { name, data: { date, shop, token } } = job;
  if (name === 'nightly') return sendInvoices(firingDate(job));
  if (name === 'invoices') return onceADay(broker, 'invoices', date, work.sendInvoices);
  return runQueued(broker, `reindex:${shop}`, token, (ticket) => work.reindex(ticket, shop));
}

export function startWorker() {
  // By default, a job fails permanently when its worker dies for the second time.
  const worker = new Worker('shop', processJob, { connection, concurrency: 6, maxStalledCount: 10 });
  process.on('SIGTERM', async () => {
    const closed = worker.close();
    await Promise.race([closed, sleep(20_000)]);
    await broker.close(); // signals the jobs that are still running
    await Promise.race([closed, sleep(2_000)]); // lets BullMQ schedule their retries
    process.exit();
  });
  return worker;
}
