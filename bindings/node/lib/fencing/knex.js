'use strict';

// For a MySQL or SQLite guard without `managed`. Knex does not notice that its transaction was rolled back, so its later
// writes would autocommit.
//
// A connection does not show whether Knex owns its transaction, because Knex clears `__knexTxId` when a nested
// transaction ends. Aborting the transaction on a guess would return a manual one to the pool still open. The guard
// therefore rolls back, and this module determines the owner of each later statement from its caller.

const { callStack } = require('../call-stack.js');

// These match the function names on the stack, innermost first. A minifier preserves the names of methods.
// Every Knex dialect implements `_query` and `_stream`.
const THROUGH_KNEX = /\b(_query|_stream|trxClient)\b/;
// The runner calls the client directly. A transaction adds a wrapper between them.
const OUTSIDE_TRANSACTION = /\b_query \S+ query query (?!\S*query\b)|\b_stream stream \S+ ensureConnection\b/;
const BEGIN = /^BEGIN\b/;
const END = /^(COMMIT|ROLLBACK);?$/;

const intercepted = new WeakSet();

/** @type {(connection: object) => boolean} */
function isFromKnex(connection) {
  return '__knexUid' in connection || '__knexTxId' in connection;
}

/** A statement that is not recognized counts as part of the transaction, and therefore fails. */
function mayBeInTransaction() {
  const callers = callStack().map((frame) => frame.getFunctionName() || '?').join(' ');
  return callers === '' || (THROUGH_KNEX.test(callers) && !OUTSIDE_TRANSACTION.test(callers));
}

/**
 * Makes the statements of a Knex transaction fail with `rejection`, until Knex ends that transaction or starts another.
 * Other statements are not affected. Submit a ROLLBACK through `method` first, because a later one can count as Knex's.
 *
 * @param {any} connection The driver's connection, whose transaction is being rolled back.
 * @param {'query' | 'prepare'} method The method to which Knex passes its statements.
 * @param {Error} rejection
 * @param {() => void} [beforeEnd] Runs before Knex's COMMIT or ROLLBACK.
 */
function failKnexTransaction(connection, method, rejection, beforeEnd) {
  if (!isFromKnex(connection) || intercepted.has(connection)) return;
  intercepted.add(connection);
  const original = connection[method];
  connection[method] = (/** @type {any[]} */ ...args) => {
    if (mayBeInTransaction()) {
      const sql = String(args[0].sql ?? args[0]);
      if (BEGIN.test(sql) || END.test(sql)) {
        connection[method] = original;
        intercepted.delete(connection);
        if (END.test(sql)) beforeEnd?.();
      } else if (!sql.startsWith('SET TRANSACTION ')) {
        // A copy, because Knex adds the statement to the message.
        throw Object.assign(Object.setPrototypeOf(new Error(rejection.message), Object.getPrototypeOf(rejection)), rejection);
      }
    }
    return original.apply(connection, args);
  };
}

/**
 * A failed COMMIT leaves a SQLite transaction open, and Knex would return it to the pool. This rolls it back. The commit
 * fails with or without this function.
 *
 * @param {any} database
 * @param {() => void} onSavepointRollback Called if Knex rolls back to a savepoint first, which may let the commit succeed.
 */
function rollBackFailedKnexCommit(database, onSavepointRollback) {
  if (!isFromKnex(database)) return;
  const { prepare } = database;
  database.prepare = (/** @type {string} */ sql) => {
    if (sql.startsWith('ROLLBACK TO ')) onSavepointRollback();
    if (!END.test(sql)) return prepare.call(database, sql);
    database.prepare = prepare;
    const statement = database.prepare(sql);
    const run = statement.run.bind(statement);
    statement.run = () => {
      try {
        return run();
      } finally {
        if (database.inTransaction) database.exec('ROLLBACK');
      }
    };
    return statement;
  };
}

module.exports = { failKnexTransaction, rollBackFailedKnexCommit };
