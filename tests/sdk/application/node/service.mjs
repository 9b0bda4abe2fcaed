import { setTimeout as sleep } from 'node:timers/promises';
import { fromEnv } from 'ticketing';

import { report, runTestCalls, work } from './work.mjs';

const broker = fromEnv({ drainTimeout: 25 });
await runTestCalls(broker); // test hook; omit it in your service

// `work` finishes gracefully once its signal aborts, and immediately once `ticket.lossSignal` does.
broker.elector('scheduler', process.env.SERVICE_NAME, { lease: 10 }, work).start();

async function repeat(key, limit, shutdown) {
  while (!shutdown.aborted) {
    try {
      await broker.hold(key, { limit, lease: 10, signal: shutdown }, work);
    } catch (error) {
      if (error === shutdown.reason) return;
      await report(error);
      await sleep(200);
    }
  }
}

const shutdown = new AbortController();
void repeat('stock', 1, shutdown.signal);
void repeat('exports', 3, shutdown.signal);

// The listeners stay installed, so that a second signal does not interrupt the drain.
await new Promise((resolve) => process.on('SIGTERM', resolve).on('SIGINT', resolve));
shutdown.abort();
// Signals the work, and renews its locks until it has finished or `drainTimeout` has elapsed.
await broker.close();
// Work that hangs would keep the process alive.
process.exit();
