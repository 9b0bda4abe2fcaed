// The shop's database: PostgreSQL or SQLite. A real program needs only one of them.

import pg from 'pg';
import { guardPg, guardSqlite } from 'ticketing/fencing';

const { DATABASE_URL, NO_FENCE } = process.env;

/** `--no-fence` disables fencing to demonstrate the consequences. */
const fence = NO_FENCE === undefined;

function postgres() {
  const pool = new pg.Pool({ connectionString: DATABASE_URL });
  // Queries on a lost connection fail with their own error. Unhandled, these events would crash the process.
  pool.on('error', () => {});
  pool.on('connect', (client) => client.on('error', () => {}));
  return {
    query: async (sql, ...values) => (await pool.query(sql, values)).rows,

    async fenced(ticket, sql, ...values) {
      const client = await pool.connect();
      try {
        await client.query('BEGIN');
        if (fence) await guardPg(client, ticket);
        const { rows } = await client.query(sql, values);
        await client.query('COMMIT');
        client.release();
        return rows;
      } catch (error) {
        client.release(error); // closes the connection, which rolls back the transaction
        throw error;
      }
    },
  };
}

async function sqlite() {
  const { default: Database } = await import('better-sqlite3');
  const database = new Database(new URL(DATABASE_URL).pathname, { timeout: 30_000 });
  const query = (sql, ...values) => {
    const statement = database.prepare(sql.replaceAll(/\$\d/g, '?'));
    return statement.reader ? statement.all(...values) : statement.run(...values);
  };
  const transaction = database.transaction((ticket, sql, ...values) => {
    if (fence) guardSqlite(database, ticket, { managed: true });
    return query(sql, ...values);
  });
  return { query, fenced: transaction.immediate };
}

/**
 * `query(sql, ...values)` runs a statement. `fenced(ticket, sql, ...values)` runs it in a fenced transaction. Reads use
 * that too, so that no stale write can land between the read and the write.
 */
export const { query, fenced } = DATABASE_URL.startsWith('sqlite:') ? await sqlite() : postgres();
