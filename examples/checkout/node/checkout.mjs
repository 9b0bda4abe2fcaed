// The steps of a checkout. A reservation is a row, and the seats are locked only while a step changes it.

import { setTimeout as sleep } from 'node:timers/promises';

import { guardPg } from 'ticketing/fencing';

// A guard can wait for a paused holder until its idle timeout, so the deadline of a transaction must be longer.
const TRANSACTION_SECS = 15;
const PROVIDER_SECS = 10;

// These timeouts make PostgreSQL end a transaction whose process has paused or has abandoned it.
const BEGIN = `
  BEGIN ISOLATION LEVEL READ COMMITTED;
  SET LOCAL idle_in_transaction_session_timeout = '5s';
  SET LOCAL statement_timeout = '${TRANSACTION_SECS}s'`;

const READ = `
  SELECT id, seats, CASE WHEN state = 'reserved' AND expires_at <= clock_timestamp() THEN 'expired' ELSE state END AS state,
         expires_at, payment_key, card, charge_id
    FROM reservations WHERE id = $1`;

const IS_TAKEN = `
  SELECT seats.id, state = 'sold' OR (state IN ('reserved', 'paying') AND expires_at > clock_timestamp()) AS is_taken
    FROM seats LEFT JOIN reservations ON reservations.id = seats.reservation WHERE seats.id = ANY($1)`;

// A buyer who pays at the last moment keeps the seats for another minute, so that the charge can finish.
const START_PAYMENT = `
  UPDATE reservations
     SET state = 'paying', payment_key = gen_random_uuid(), card = $1, paying_at = clock_timestamp(),
         expires_at = greatest(expires_at, clock_timestamp() + interval '1 minute')
   WHERE id = $2`;

// The random order keeps payments that always fail from starving the others.
const UNFINISHED = `
  SELECT id FROM reservations WHERE state IN ('paying', 'refund_due') AND paying_at < now() - interval '15 seconds'
   ORDER BY random() LIMIT 20`;

export class Rejected extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

async function read(db, id) {
  const [reservation] = (await db.query(READ, [id])).rows;
  if (!reservation) throw new Rejected(404, 'no such reservation');
  return reservation;
}

async function setState(db, id, state) {
  await db.query('UPDATE reservations SET state = $1 WHERE id = $2', [state, id]);
}

export class Checkout {
  constructor(broker, pool, providerUrl) {
    this.broker = broker;
    this.pool = pool;
    this.providerUrl = providerUrl;
  }

  async transaction(work) {
    const db = await this.pool.connect();
    // Closing the connection fails the running query and all later ones, including a rollback that would hang too.
    const deadline = setTimeout(() => db.end(), TRANSACTION_SECS * 1000);
    let isBroken = false;
    try {
      await db.query(BEGIN);
      const result = await work(db);
      await db.query('COMMIT');
      return result;
    } catch (error) {
      await db.query('ROLLBACK').catch(() => (isBroken = true));
      throw error;
    } finally {
      clearTimeout(deadline);
      db.release(isBroken);
    }
  }

  /** Locks the seats, and then runs `work` in a guarded transaction. Decide only on rows that were read inside it. */
  step(seats, work) {
    // One call acquires all keys in a fixed order, so overlapping requests cannot deadlock.
    return this.broker.hold(seats.map((seat) => `seat:${seat}`), { wait: 15 }, (tickets) =>
      this.transaction(async (db) => {
        await guardPg(db, tickets);
        return work(db);
      }),
    );
  }

  get(id) {
    return this.transaction((db) => read(db, id));
  }

  async reserve(id, requested) {
    const seats = [...new Set(requested)].sort((a, b) => a - b);
    return this.step(seats, async (db) => {
      const isNew = (await db.query('SELECT FROM reservations WHERE id = $1', [id])).rowCount === 0;
      if (isNew) {
        const { rows } = await db.query(IS_TAKEN, [seats]);
        for (const seat of seats) {
          const row = rows.find((found) => found.id === seat);
          if (!row) throw new Rejected(404, `seat ${seat} does not exist`);
          if (row.is_taken) throw new Rejected(409, `seat ${seat} is taken`);
        }
        await db.query('INSERT INTO reservations (id, seats) VALUES ($1, $2)', [id, seats]);
        await db.query('UPDATE seats SET reservation = $1 WHERE id = ANY($2)', [id, seats]);
      }
      const reservation = await read(db, id);
      // Reject inside the step, so that the rollback also removes the fence rows that the guard has inserted.
      if (reservation.seats.join() !== seats.join()) throw new Rejected(409, 'this ID belongs to a reservation of other seats');
      return reservation;
    });
  }

  /** Has no effect once the payment has started, because the card may already have been charged. */
  async cancel(id) {
    return this.step((await this.get(id)).seats, async (db) => {
      if ((await read(db, id)).state === 'reserved') await setState(db, id, 'cancelled');
      return read(db, id);
    });
  }

  /** Commits the attempt before the charge, so that every retry sends the same idempotency key. */
  async pay(id, card) {
    const reservation = await this.step((await this.get(id)).seats, async (db) => {
      if ((await read(db, id)).state === 'reserved') await db.query(START_PAYMENT, [card, id]);
      return read(db, id);
    });
    return reservation.state === 'paying' ? this.charge(reservation) : reservation;
  }

  /** Calls the provider without a lock or a database connection, and then records the result. */
  async charge({ id, seats, payment_key: key, card }) {
    const charge = await this.callProvider('/charges', key, { reservation: id, card }, 'charged', 'declined');
    return this.step(seats, async (db) => {
      if ((await read(db, id)).state === 'paying') {
        // If the reservation expired during the charge, a later buyer may have reserved one of its seats.
        const lost = await db.query('SELECT FROM seats WHERE id = ANY($1) AND reservation <> $2', [seats, id]);
        const state = charge.state === 'declined' ? 'declined' : lost.rowCount ? 'refund_due' : 'sold';
        await db.query('UPDATE reservations SET state = $1, charge_id = $2 WHERE id = $3', [state, charge.id, id]);
      }
      return read(db, id);
    });
  }

  async finishPayment(id) {
    let reservation = await this.get(id);
    if (reservation.state === 'paying') reservation = await this.charge(reservation);
    if (reservation.state === 'refund_due') {
      // A refund is another request, so it needs its own idempotency key.
      await this.callProvider('/refunds', `refund-${reservation.payment_key}`, { charge: reservation.charge_id }, 'refunded');
      await this.step(reservation.seats, (db) => setState(db, id, 'refunded'));
    }
  }

  /** Finishes interrupted payments, and sends refunds. Every instance runs this, because a repetition is harmless. */
  async sweep(signal) {
    while (!signal.aborted) {
      try {
        const { rows } = await this.transaction((db) => db.query(UNFINISHED));
        const report = (id, error) => console.error(`payment not finished: reservation=${id} error=${error.cause ?? error}`);
        await Promise.all(rows.map(({ id }) => this.finishPayment(id).catch((error) => report(id, error))));
      } catch (error) {
        console.error(`sweep failed: ${error}`);
      }
      await sleep(2000);
    }
  }

  /** Returns the charge's `id`, if any, and one of the expected states. After any error, the outcome is unknown. */
  async callProvider(path, key, body, ...expected) {
    const response = await fetch(this.providerUrl + path, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json', 'Idempotency-Key': key },
      body: JSON.stringify(body),
      redirect: 'manual', // By default, `fetch` follows a redirect, and can turn the POST into a GET.
      signal: AbortSignal.timeout(PROVIDER_SECS * 1000),
    });
    // The status alone proves nothing, because a maintenance page can have status 200.
    const charge = await response.json().catch(() => null);
    if ([200, 402].includes(response.status) && typeof charge?.id === 'string' && expected.includes(charge.state)) return charge;
    // A card error guarantees that nothing was charged. Another 400 can come from a proxy, after an earlier attempt.
    if (response.status === 400 && charge?.type === 'card_error' && expected.includes('declined')) return { id: null, state: 'declined' };
    throw new Error(`unexpected response from the provider: path=${path} status=${response.status}`);
  }
}
