'use strict';

// Fencing helpers for three database drivers, and one for any PostgreSQL library. This module loads none of them.

/**
 * The required subset of a `pg` `Client` or `PoolClient`. A `Pool` does not work, because it has no transactions.
 *
 * @typedef {{
 *   query(query: { text: string, values: unknown[], rowMode: 'array', query_timeout?: number }): Promise<{ rows: any[] }>,
 *   query(text: string): Promise<unknown>,
 * }} PgClient
 */

/**
 * The required subset of a promise-based `mysql2` connection. A callback-based one provides it through `promise()`.
 *
 * @typedef {{
 *   query(options: { sql: string, values: unknown[], rowsAsArray: true }): Promise<[any, any]>,
 *   query(sql: string): Promise<[any, any]>,
 * }} MysqlConnection
 */

/**
 * The required subset of a `better-sqlite3` database.
 *
 * @typedef {{
 *   readonly inTransaction: boolean,
 *   prepare(sql: string): { raw(): { get(...values: unknown[]): unknown }, run(...values: unknown[]): unknown },
 *   exec(sql: string): unknown,
 * }} SqliteDatabase
 */

/** @import { Claims, FenceOptions, FenceResult } from './lib/fencing/check.js' */

const { EventEmitter } = require('node:events');

const { ABORT, Check, SAVEPOINT_PROBE, schema } = require('./lib/fencing/check.js');
const errors = require('./lib/fencing/errors.js');
const { failKnexTransaction, rollBackFailedKnexCommit } = require('./lib/fencing/knex.js');
const { hasOrmTransaction, inSqliteTransactionFunction } = require('./lib/fencing/transaction-owner.js');
const { typeError } = require('./lib/input.js');
const { warn } = require('./lib/warnings.js');

const { FencingError } = errors;

// The longest delay of a timer.
const MAX_TIMEOUT_MS = 2 ** 31 - 1;

// Twice a guard's default wait for a fence. The limit matters if the server is unreachable, because every abort then times out.
const MAX_ABORT_MS = 100_000;

const OTHER_LIBRARIES = 'for another PostgreSQL library, use guardPostgres (see docs/concepts/fencing.md)';

// The client's queries report the error.
const ignoreConnectionError = () => {};

/**
 * Checks a ticket against the fence of its lock, in the transaction that `BEGIN` opened on this `pg` client.
 *
 * Call the guard first, then write and commit in the same transaction. The comparison with the highest token seen, the
 * update of that token and the write are then atomic. See docs/concepts/fencing.md for the rule and its rationale.
 *
 * Every key of a multi-lock or a list is fenced, in key order. A shared lock is fenced by its generation, and a
 * semaphore's permit also by its slot.
 *
 * Rejects with `StaleToken` if the fence has seen a higher token, `ForeignDomain` if the fence belongs to another fencing
 * domain, `UnusableFence` if the table is missing or cannot store every token, or `NoTransaction` if no transaction is
 * open. Driver errors propagate unchanged. One of them is 55P03, if another transaction keeps a fence locked for
 * `lock_timeout`, or for 50 s if that is unset.
 *
 * An error aborts the transaction, so it cannot commit even if the error is caught. Every later statement fails until
 * the caller, or the library that owns the transaction, rolls back. Guard in the outermost transaction, because a rollback
 * to a savepoint undoes the abort. A rejection within a savepoint emits a process warning. `managed` has no effect.
 * **Roll back before you return the client to its pool**, and close the client if that fails.
 *
 * In a Knex transaction, pass `await trx.client.acquireConnection()` as the client. In Sequelize 6, pass
 * `transaction.connection`. Both libraries roll back for you.
 *
 * A parsed grant must include its `owner`. Invalid input, such as an empty list or a grant without a domain, is a `RangeError`.
 *
 * @param {PgClient} client
 * @param {Claims} ticket
 * @param {FenceOptions & { managed?: boolean | undefined }} [options]
 */
async function guardPg(client, ticket, options = {}) {
  checkConnection(client, 'query', 'a pg client');
  // A pool does not listen for the errors of a checked-out client, so a lost connection would crash the process.
  if (client instanceof EventEmitter) client.off('error', ignoreConnectionError).on('error', ignoreConnectionError);
  /** @type {(text: string, values: string[]) => Promise<unknown[]>} */
  const execute = async (text, values) => {
    try {
      return [(await client.query({ text, values, rowMode: 'array' })).rows[0]];
    } catch (/** @type {any} */ cause) {
      // An ORM's `query` has other arguments or another result. A check of the class would reject wrapped clients.
      if (cause instanceof TypeError) throw new TypeError(`connection must be a pg client: ${OTHER_LIBRARIES}`, { cause });
      throw cause;
    }
  };
  // A statement without a timeout stays in the client's queue, ahead of every later one, so the guard need not wait for it.
  const queueAbort = () => void client.query({ text: ABORT, values: [], rowMode: 'array', query_timeout: MAX_TIMEOUT_MS }).catch(() => {});
  await checkOrAbort(execute, ticket, options, queueAbort);
}

/**
 * Like `guardPg`, for any PostgreSQL library. Inside `hold`:
 *
 * ```js
 * // Drizzle, with `sql` from 'drizzle-orm'
 * await db.transaction(async (tx) => {
 *   await guardPostgres((text, values) => {
 *     const parts = text.split(/\$\d+/);
 *     return tx.execute(sql(Object.assign(parts, { raw: parts }), ...values));
 *   }, ticket);
 *   await write(tx);
 * });
 *
 * // Kysely, with `CompiledQuery` from 'kysely'
 * await db.transaction().execute(async (tx) => {
 *   await guardPostgres((text, values) => tx.executeQuery(CompiledQuery.raw(text, values)), ticket);
 *   await write(tx);
 * });
 *
 * // TypeORM
 * await db.transaction(async (tx) => {
 *   await guardPostgres((text, values) => tx.query(text, values), ticket);
 *   await write(tx);
 * });
 *
 * // postgres.js
 * await db.begin(async (tx) => {
 *   await guardPostgres((text, values) => tx.unsafe(text, values), ticket);
 *   await write(tx);
 * });
 *
 * // Prisma
 * await db.$transaction(async (tx) => {
 *   await guardPostgres((text, values) => tx.$queryRawUnsafe(text, ...values), ticket);
 *   await write(tx);
 * });
 * ```
 *
 * `execute` runs one statement in the open transaction, and returns its rows (objects or arrays), or a result with
 * `rows`. The placeholders are `$1`, `$2` and so on, each once and in that order.
 *
 * Rejects with `NoTransaction` if the statements do not share a transaction. The guard can abort the transaction only if
 * `execute` works and uses that transaction.
 *
 * A statement keeps running after pg's `query_timeout`. The guard then rejects only once that statement has ended and the
 * transaction is aborted. After 100 s, it stops waiting and emits a process warning, so keep `lock_timeout` below that.
 *
 * A lost `pg` connection crashes the process unless it has an `error` listener. `guardPg` adds one, but this guard cannot,
 * so on a `pg` pool, add it yourself: `pool.on('connect', (client) => client.on('error', () => {}))`.
 *
 * @param {(sql: string, values: string[]) => PromiseLike<unknown>} execute
 * @param {Claims} ticket
 * @param {FenceOptions} [options]
 */
async function guardPostgres(execute, ticket, options = {}) {
  if (typeof execute !== 'function') throw typeError('execute', 'a function of (sql, values)', execute);
  await checkOrAbort(execute, ticket, options);
}

/**
 * @param {(sql: string, values: string[]) => PromiseLike<unknown>} execute
 * @param {Claims} ticket
 * @param {FenceOptions} options
 * @param {() => void} [queueAbort] Queues an abort that cannot time out, if the library allows that.
 */
async function checkOrAbort(execute, ticket, options, queueAbort) {
  try {
    const check = new Check('postgresql', '$1', ticket, options);
    for (const { sql, values } of check) {
      const result = /** @type {any} */ (await execute(sql, values.map(String)));
      const rows = result?.rows ?? result;
      // Every query returns one row. The fence would report any other result as a missing table.
      if (!Array.isArray(rows) || rows.length !== 1) throw typeError('the result of execute', "the array of the statement's rows", result);
      check.record(Object.values(rows[0]));
    }
  } catch (error) {
    await abortPg(async (sql) => execute(sql, []), error, queueAbort);
    throw error;
  }
}

/** @type {(query: (sql: string) => Promise<unknown>, error: unknown, queueAbort?: () => void) => Promise<void>} */
async function abortPg(query, error, queueAbort) {
  // After a driver error, the probe would fail in any transaction.
  if (error instanceof FencingError) await query(SAVEPOINT_PROBE).catch(() => warnOfNestedGuard(error));
  // A statement keeps running after `query_timeout`, and pg drops an abort that times out behind it. The abort cannot be
  // repeated in the background, because the connection may be back in its pool by then.
  const deadline = performance.now() + MAX_ABORT_MS;
  while (await query(ABORT).then(() => false, isQueryTimeout)) {
    if (queueAbort) return queueAbort();
    if (performance.now() > deadline) {
      return warn('TICKETING_CLIENT', 'a guard could not abort its transaction, because every statement exceeds query_timeout; roll back, or close the connection');
    }
  }
}

/** @type {(error: any) => boolean} pg's error has neither a code nor a class, and a library may wrap it. */
function isQueryTimeout(error) {
  return [error, error?.cause].some((one) => /Query read timeout/.test(one?.message));
}

/** @type {(rejection: Error) => void} A program may recover from one item's rejection on purpose, so this is no error. */
function warnOfNestedGuard(rejection) {
  const remedy = 'the outer transaction can still commit; call the guard in the outermost transaction';
  warn('TICKETING_NESTED_GUARD', `a guard was rejected in a savepoint (${rejection.message}): ${remedy}`, rejection);
}

// A bit in MySQL's server status flags.
const IN_TRANSACTION = 1;

// The number of an error with which MariaDB rolls back the transaction.
const SNAPSHOT_CONFLICT = 1020;

/**
 * Like `guardPg`, in the transaction that `beginTransaction` opened on this `mysql2` connection.
 *
 * A rejection rolls back the transaction, so a later write would commit on its own. Set `managed` if a query builder or
 * an ORM owns the transaction. A rejection then replaces it with a read-only one, so every later write fails until the
 * owner commits or rolls back. Savepoints do not survive. The guard cannot reliably detect such an owner, so without
 * `managed`, a write after a caught `StaleToken` can commit.
 *
 * In Knex, pass `await trx.client.acquireConnection()`, and in Sequelize 6 `transaction.connection`, both with
 * `{ managed: true }`.
 *
 * @param {MysqlConnection | { promise(): MysqlConnection }} connection
 * @param {Claims} ticket
 * @param {FenceOptions & { managed?: boolean | undefined }} [options]
 */
async function guardMysql(connection, ticket, options = {}) {
  // Callback-based connections expose a promise wrapper.
  const promised = connection && 'promise' in connection ? connection.promise() : connection;
  checkConnection(promised, 'query', 'a mysql2 connection');
  const check = new Check('mysql', '?', ticket, options);
  let wasRolledBack = false;
  const managed = options.managed ?? hasOrmTransaction(connection);
  const reject = async (/** @type {Error} */ error) => {
    // Without an open transaction, there is no owner to end the read-only one.
    const hasOwner = managed && (wasRolledBack || ((await promised.query('DO 0'))[0].serverStatus & IN_TRANSACTION) !== 0);
    const rollback = promised.query('ROLLBACK');
    if (!managed) failKnexTransaction(Reflect.get(promised, 'connection') ?? connection, 'query', error);
    await rollback;
    if (hasOwner) await promised.query('START TRANSACTION READ ONLY');
  };
  try {
    for (const { sql, values, returnsRow } of check) {
      try {
        const [result] = await promised.query({ sql, values, rowsAsArray: true });
        check.record(returnsRow ? result[0] : (result.serverStatus & IN_TRANSACTION) !== 0);
      } catch (/** @type {any} */ error) {
        wasRolledBack ||= error.errno === SNAPSHOT_CONFLICT;
        check.fail(error);
      }
    }
  } catch (error) {
    // The caller handles driver errors, such as a deadlock or a lost connection.
    if (error instanceof FencingError) await reject(error);
    throw error;
  }
}

/**
 * Like `guardMysql`, inside `database.transaction(…).immediate(…)` of `better-sqlite3`.
 *
 * Set `managed` in such a function, and in a Knex transaction. A rejection then makes the commit fail.
 * That requires the pragma `foreign_keys`, which the driver enables; if it is off, the transaction is rolled back.
 *
 * @param {SqliteDatabase} database
 * @param {Claims} ticket
 * @param {FenceOptions & { managed?: boolean | undefined }} [options]
 */
function guardSqlite(database, ticket, options = {}) {
  checkConnection(database, 'prepare', 'a better-sqlite3 database');
  const check = new Check('sqlite', '?', ticket, options, database.inTransaction);
  try {
    for (const { sql, values, returnsRow } of check) {
      try {
        const prepared = database.prepare(sql);
        check.record(/** @type {FenceResult} */ (returnsRow ? prepared.raw().get(...values) : void prepared.run(...values)));
      } catch (error) {
        check.fail(error);
      }
    }
  } catch (error) {
    if (error instanceof FencingError && database.inTransaction) {
      const managed = options.managed ?? inSqliteTransactionFunction(database);
      if (managed && preventCommit(database)) {
        rollBackFailedKnexCommit(database, () => warnOfNestedGuard(error));
      } else {
        // SQLite rejects COMMIT and ROLLBACK outside a transaction, which would hide the rejection.
        failKnexTransaction(database, 'prepare', error, () => database.inTransaction || database.exec('BEGIN'));
        if (database.inTransaction) database.exec('ROLLBACK');
      }
    }
    throw error;
  }
}

/** @type {(connection: any, method: string, expected: string) => void} */
function checkConnection(connection, method, expected) {
  if (typeof connection?.[method] === 'function') return;
  const hint = typeof connection?.then === 'function' ? ' (is an await missing?)' : '';
  const error = typeError('connection', `${expected} with a ${method} method${hint}`, connection);
  throw Object.assign(new TypeError(`${error.message}: ${OTHER_LIBRARIES}`), error);
}

/**
 * SQLite has no aborted state, so this violates a deferred constraint. The owner's rollback removes the table.
 *
 * @param {SqliteDatabase} database
 * @returns {boolean} Whether the commit will fail.
 */
function preventCommit(database) {
  try {
    database.exec(`
      CREATE TEMP TABLE IF NOT EXISTS ticketing_rejected (id PRIMARY KEY, parent REFERENCES ticketing_rejected DEFERRABLE INITIALLY DEFERRED);
      INSERT INTO temp.ticketing_rejected (parent) VALUES (0)`);
    return String(database.prepare('PRAGMA foreign_keys').raw().get()) === '1';
  } catch {
    // For example, the connection is read-only. The caller reports the rejection instead.
    return false;
  }
}

module.exports = { guardPg, guardPostgres, guardMysql, guardSqlite, schema, ...errors };
