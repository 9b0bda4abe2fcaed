// Runs examples/jobs/jobs.mjs as a worker, or as a producer that reads the commands of README.md.

import { createInterface } from 'node:readline';
import { mock } from 'node:test';
import { TicketBusy } from 'ticketing';

import { broker, queue, sendInvoices, shopChanged, startSchedule, startWorker } from './jobs.mjs';
import { record } from './work.mjs';

async function work() {
  const worker = startWorker();
  worker.on('completed', ({ id }) => record('completed', { id }));
  worker.on('failed', (job, error) => {
    console.log(job?.id, error);
    record('retried', { id: job?.id });
  });
  await worker.waitUntilReady();
  record('ready');
}

async function produce() {
  queue.on('waiting', ({ id }) => record('sent', { id }));
  const sendError = new Error('the queue is unreachable');
  /** @type {unknown[]} */
  let withheld = [];
  /** @type {Record<string, () => unknown>} */
  const faults = {
    change: () => {},
    withhold: () => mock.method(queue, 'add', (...message) => (withheld = message)),
    'failed-send': () => mock.method(queue, 'add', () => Promise.reject(sendError)),
    unanswered: () => mock.method(broker, 'tryHold', () => Promise.reject(new TicketBusy('no leader'))),
  };
  await broker.waitReady(60);
  for await (const line of createInterface(process.stdin)) {
    const [command, argument] = line.split(' ');
    if (command === 'fire') {
      await sendInvoices(argument);
    } else if (command === 'schedule') {
      mock.method(Date, 'now', () => Date.parse(argument));
      await startSchedule();
      mock.reset();
    } else if (command === 'deliver') {
      await queue.add(...withheld);
    } else {
      faults[command]();
      await shopChanged(argument).catch((error) => {
        if (error !== sendError) throw error;
      });
      mock.reset();
    }
    record('produced');
  }
}

await (process.argv[2] === 'worker' ? work() : produce());
