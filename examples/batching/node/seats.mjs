// The transaction of a batch, with pg.

import pg from 'pg';
import { guardPg } from 'ticketing/fencing';

import { abortable } from './batcher.mjs';

/** Connects as the `PG*` environment variables specify. */
export function createPool() {
  const pool = new pg.Pool({
    // Keeps aborted batches from accumulating in the pool's queue.
    connectionTimeoutMillis: 5000,
    // Without these, a frozen process keeps the fence row locked, and blocks all others.
    statement_timeout: 5000,
    idle_in_transaction_session_timeout: 5000,
  });
  // Without these listeners, a lost database connection crashes the process.
  pool.on('error', (error) => console.error(error.message));
  pool.on('connect', (client) => client.on('error', () => {}));
  return pool;
}

/** @type {(orderId: unknown) => boolean} Accepts 1 to 128 visible ASCII characters, which the database can always store and index. */
export const isValidId = (orderId) => typeof orderId === 'string' && /^[!-~]{1,128}$/.test(orderId);

/**
 * Returns the seat of each order, or `undefined` if none is left. A repeated ID gets the same seat.
 * Check each ID with `isValidId` before `submit`, because one invalid ID can fail the batch.
 *
 * @param {pg.Pool} pool
 * @param {import('ticketing').Ticket} ticket
 * @param {string[]} orderIds
 * @param {AbortSignal} signal
 */
export async function sell(pool, ticket, orderIds, signal) {
  const db = await pool.connect();
  try {
    const seats = await abortable(assign(db, ticket, orderIds), signal);
    db.release();
    return seats;
  } catch (error) {
    db.release(true); // closes the connection, which rolls back
    throw error;
  }
}

/** @type {(db: pg.PoolClient, ticket: import('ticketing').Ticket, orderIds: string[]) => Promise<(number | undefined)[]>} */
async function assign(db, ticket, orderIds) {
  await db.query('BEGIN');
  await guardPg(db, ticket);
  let [{ remaining }] = (await db.query('SELECT remaining FROM stock')).rows;
  const { rows } = await db.query('SELECT id, seat FROM orders WHERE id = ANY($1)', [orderIds]);
  const seats = new Map(rows.map(({ id, seat }) => [id, seat]));
  const added = [...new Set(orderIds)].filter((id) => !seats.has(id)).slice(0, remaining);
  for (const id of added) seats.set(id, remaining--);
  await db.query('UPDATE stock SET remaining = $1', [remaining]);
  await db.query('INSERT INTO orders SELECT * FROM unnest($1::text[], $2::int[])', [added, added.map((id) => seats.get(id))]);
  await db.query('COMMIT');
  return orderIds.map((id) => seats.get(id));
}
