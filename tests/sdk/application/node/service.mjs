import { setTimeout as sleep } from 'node:timers/promises';
import { TicketBroker } from 'ticketing';

import { report, work } from './work.mjs';

const broker = new TicketBroker({
  addrs: process.env.TICKETING_SERVERS,
  secretFile: process.env.TICKETING_CLIENT_SECRET_FILE,
  drainTimeout: 25,
});

// `work` finishes gracefully once its signal aborts, and immediately once `ticket.lossSignal` does.
broker.elector('scheduler', process.env.SERVICE_NAME, { lease: 10 }, work).start();

async function repeat(key, limit, shutdown) {
  const options = { limit, lease: 10, keep: 3600, wait: 60, resolve: true, signal: shutdown };
  while (!shutdown.aborted) {
    try {
      await broker.withLock(key, options, work);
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
