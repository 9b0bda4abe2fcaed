'use strict';

// Fencing helpers for three database drivers. This module loads neither the addon nor a driver.

/**
 * The required subset of a `pg` `Client` or `PoolClient`. A `Pool` does not work, because it has no transactions.
 *
 * @typedef {{
 *   query(query: { text: string, values: unknown[], rowMode: 'array' }): Promise<{ rows: any[] }>,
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

/**
 * @import { FenceOptions } from './lib/fencing/dialects.js'
 * @import { Held, Statement } from './lib/fencing/rule.js'
 */

const { TABLE, dialects, schema } = require('./lib/fencing/dialects.js');
const errors = require('./lib/fencing/errors.js');
const { positional, steps } = require('./lib/fencing/rule.js');

const { FencingError } = errors;

/**
 * Checks a ticket against the fence of its lock, in the transaction that `BEGIN` opened on this `pg` client.
 *
 * Call the guard first, then write and commit in the same transaction. The comparison with the highest token seen, the
 * update of that token and the write are then atomic. See docs/fencing.md for the rule and its rationale.
 *
 * Rolls back the transaction and rejects with `StaleToken` if the fence has seen a higher token, `ForeignDomain` if the
 * fence belongs to another fencing domain, `UnusableFence` if the table is missing or cannot store every token, or
 * `NoTransaction` if no transaction is open. Driver errors, such as a deadlock, propagate unchanged.
 *
 * @param {PgClient} client
 * @param {Held} ticket
 * @param {FenceOptions} [options]
 */
async function guardPg(client, ticket, options = {}) {
  const { table = TABLE } = options;
  /** @param {Statement} statement */
  const execute = async (statement) => {
    const { text, list } = positional(statement, (position) => `$${position}`);
    const { rows } = await client.query({ text, values: list, rowMode: 'array' });
    return rows[0];
  };
  await runSteps(steps(dialects.postgresql, ticket, table), execute, () => client.query('ROLLBACK'));
}

// A bit in MySQL's server status flags.
const IN_TRANSACTION = 1;

/**
 * Like `guardPg`, in the transaction that `beginTransaction` opened on this `mysql2` connection.
 *
 * @param {MysqlConnection | { promise(): MysqlConnection }} connection
 * @param {Held} ticket
 * @param {FenceOptions} [options]
 */
async function guardMysql(connection, ticket, options = {}) {
  const { table = TABLE } = options;
  // Callback-based connections expose a promise wrapper.
  const promised = 'promise' in connection ? connection.promise() : connection;
  /** @param {Statement} statement */
  const execute = async (statement) => {
    const { text, list } = positional(statement, () => '?');
    const [result] = await promised.query({ sql: text, values: list, rowsAsArray: true });
    return statement.returnsRow ? result[0] : (result.serverStatus & IN_TRANSACTION) !== 0;
  };
  await runSteps(steps(dialects.mysql, ticket, table), execute, () => promised.query('ROLLBACK'));
}

/**
 * Like `guardPg`, inside `database.transaction(…).immediate(…)` of `better-sqlite3`.
 *
 * @param {SqliteDatabase} database
 * @param {Held} ticket
 * @param {FenceOptions} [options]
 */
function guardSqlite(database, ticket, options = {}) {
  const { table = TABLE } = options;
  const statements = steps(dialects.sqlite, ticket, table, database.inTransaction);
  try {
    let step = statements.next();
    while (!step.done) {
      const { text, list } = positional(step.value, () => '?');
      let result;
      try {
        const prepared = database.prepare(text);
        result = step.value.returnsRow ? prepared.raw().get(...list) : void prepared.run(...list);
      } catch (error) {
        step = statements.throw(error);
        continue;
      }
      step = statements.next(result);
    }
  } catch (error) {
    if (error instanceof FencingError && database.inTransaction) database.exec('ROLLBACK');
    throw error;
  }
}

/**
 * @param {Generator<Statement, void, any>} statements
 * @param {(statement: Statement) => Promise<any>} execute
 * @param {() => Promise<unknown>} rollback
 */
async function runSteps(statements, execute, rollback) {
  try {
    let step = statements.next();
    while (!step.done) {
      let result;
      try {
        result = await execute(step.value);
      } catch (error) {
        step = statements.throw(error);
        continue;
      }
      step = statements.next(result);
    }
  } catch (error) {
    // The caller handles driver errors, such as a deadlock or a lost connection.
    if (error instanceof FencingError) await rollback();
    throw error;
  }
}

module.exports = { guardPg, guardMysql, guardSqlite, schema, ...errors };
