// A shop that never oversells: POST /buy?article=lamp&customer=Ada
// Run it on any number of hosts.

import { createServer } from 'node:http';

import mysql from 'mysql2/promise';
import { TicketBroker, TicketError, TicketInvalidInput } from 'ticketing';
import { guardMysql, StaleToken } from 'ticketing/fencing';

const env = { TICKETING_SERVERS: '127.0.0.1:5225', DATABASE_URL: 'mysql://root@127.0.0.1/shop', PORT: '8080', ...process.env };
const broker = new TicketBroker({ addrs: env.TICKETING_SERVERS.split(',') });
const pool = mysql.createPool(env.DATABASE_URL);

/** Returns whether the article was in stock. Its customers are served one at a time, in FIFO order. */
async function buy(article, customer) {
  const ticket = await broker.acquire(`stock:${article}`, { wait: 20, lease: 10 });
  try {
    const [[found]] = await pool.execute('SELECT pieces FROM stock WHERE article = ?', [article]);
    if (!found?.pieces) return false;
    const shelf = await askWarehouse(article);
    await deduct(ticket, article, customer, shelf);
    return true;
  } finally {
    // A committed sale stands even if the release fails. The lease then expires.
    await ticket.release().catch((error) => console.error(error.message));
  }
}

/** Stub for a slow call. A lock can be held across it; a transaction should not be. */
const askWarehouse = async (article) => new Promise((resolve) => setTimeout(resolve, 50, `shelf of ${article}`));

/** The fence check and the writes share one transaction, so a holder that was paused past its lease writes nothing. */
async function deduct(ticket, article, customer, shelf) {
  const connection = await pool.getConnection();
  try {
    await connection.beginTransaction();
    await guardMysql(connection, ticket);
    await connection.execute('UPDATE stock SET pieces = pieces - 1 WHERE article = ?', [article]);
    await connection.execute('INSERT INTO orders (article, customer, shelf) VALUES (?, ?, ?)', [article, customer, shelf]);
    await connection.commit();
    connection.release();
  } catch (error) {
    connection.destroy(); // which rolls back
    throw error;
  }
}

/** Maps an error to an HTTP status and body. */
function explain(error) {
  if (error instanceof TicketInvalidInput) return [400, error.message];
  // For example a wrong secret, which no retry can fix.
  if (error instanceof TicketError && !error.transient) return [500, 'nothing was sold, the shop is out of order'];
  // Timeout, Busy, NotConnected, Indeterminate: the lock was not granted or the outcome is unknown, so no work started.
  // StaleToken: the lock has had a newer holder, so nothing was written.
  if (error instanceof TicketError || error instanceof StaleToken) return [503, 'nothing was sold, try again'];
  // A database error. If the response to the commit was lost, the sale may have happened.
  return [500, 'check your orders before you try again'];
}

const server = createServer(async (request, response) => {
  const { pathname, searchParams } = new URL(request.url, 'http://shop');
  const [article, customer] = [searchParams.get('article'), searchParams.get('customer')];
  let answer;
  if (request.method !== 'POST' || pathname !== '/buy' || !article || !customer) {
    answer = [400, 'POST /buy?article=…&customer=…'];
  } else {
    try {
      answer = (await buy(article, customer)) ? [200, 'sold'] : [409, 'sold out'];
    } catch (error) {
      console.error(error.message);
      answer = explain(error);
    }
  }
  response.writeHead(answer[0], { 'Content-Type': 'text/plain; charset=utf-8' }).end(`${answer[1]}\n`);
});
server.listen(Number(env.PORT), '127.0.0.1', () => console.log(`http://127.0.0.1:${server.address().port}`));
