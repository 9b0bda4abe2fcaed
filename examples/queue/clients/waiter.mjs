// The Node.js version of waiter.py: `node waiter.mjs KEYS WAITERS`.

import { setTimeout as sleep } from 'node:timers/promises';

// Use `from 'ticketing'` with the installed package. This imports it from the checkout.
import { TicketBroker, TicketBusy, TicketIndeterminate, TicketNotConnected } from '../../../bindings/node/index.mjs';

const broker = TicketBroker.connect(process.env.TICKETING_SERVERS.split(','));

async function waitForLock(key) {
  let pending = broker.acquire(key, { wait: 250, lease: 5 });
  let place;
  while ((place = (await pending.place()).place) === 0) await sleep(10);
  console.log('waits', key, place);
  let ticket;
  let lost = 0;
  while (ticket === undefined) {
    try {
      ticket = await pending;
    } catch (error) {
      const isRetryable = [TicketBusy, TicketNotConnected, TicketIndeterminate].some((kind) => error instanceof kind);
      if (!isRetryable) throw error;
      // The queue position was lost: rejoin at the end.
      lost += 1;
      pending = broker.acquire(key, { wait: 250, lease: 5 });
    }
  }
  console.log('served', key, place, String(ticket.token), lost);
  await ticket.release().catch(() => {}); // If the release fails, the lease expires.
}

const [keys, waiters] = process.argv.slice(2).map(Number);
// Acquires that wait for a connection would be sent in arbitrary order.
await broker.waitReady(60);
const tasks = [];
for (let number = 0; number < waiters; number++) {
  tasks.push(waitForLock(`event-${number % keys}`));
  await sleep(100); // Interleave with the waiters of the other clients.
}
await Promise.all(tasks);
await broker.close();
