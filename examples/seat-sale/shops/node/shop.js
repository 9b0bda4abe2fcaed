// A shop with Node.js: `node shop.js NAME BUYERS`.
//
// Prints each buyer's response: `yours SEAT`, `too-late SEAT`, `sold-out` or `unknown`.

import { once } from 'node:events';
import net from 'node:net';

import { TicketBroker, TicketError, TicketNotHeld } from 'ticketing';
import { StaleToken } from 'ticketing/fencing';

import { fenced, query } from './database.js';

const broker = TicketBroker.connect(process.env.TICKETING_SERVERS.split(','));

/** Finds a seat for a buyer and returns the response. */
async function serve(buyer) {
  for (;;) {
    const [free] = await query('SELECT id FROM seats WHERE buyer IS NULL ORDER BY random() LIMIT 1');
    if (free === undefined) return 'sold-out';
    const seat = free.id;
    let isSold = false;
    try {
      await broker.hold(`seat:${seat}`, { wait: 10, lease: 3 }, async (ticket) => {
        const [{ buyer: taken }] = await fenced(ticket, 'SELECT buyer FROM seats WHERE id = $1', seat);
        if (taken !== null) return;
        await pay(buyer, seat);
        await fenced(ticket, 'UPDATE seats SET buyer = $1 WHERE id = $2', buyer, seat);
        isSold = true;
      });
    } catch (error) {
      // The lock has had a newer holder. Nothing was written.
      if (error instanceof StaleToken) return `too-late ${seat}`;
      // A committed sale stands after a loss. Without a sale, pick another seat.
      if (!(error instanceof TicketNotHeld || (error instanceof TicketError && error.transient))) throw error;
    }
    if (isSold) return `yours ${seat}`;
  }
}

/** Authorizes the payment at the bank, which is slow. */
async function pay(buyer, seat) {
  const [host, port] = process.env.BANK.split(':');
  const bank = net.connect(port, host);
  bank.write(`${buyer} ${seat}\n`);
  await once(bank, 'data');
  bank.end();
}

const [name, buyers] = process.argv.slice(2);
let next = 0;

/** Serves buyers sequentially. */
async function worker() {
  while (next < buyers) {
    const buyer = `${name}-${next++}`;
    const response = await serve(buyer).catch((error) => {
      // For example a lost database connection. The sale may have been committed.
      console.error(buyer, error);
      return 'unknown';
    });
    console.log(buyer, response);
  }
}

await Promise.all(Array.from({ length: 16 }, worker));
await broker.close();
process.exit();
