'use strict';

// Recognizes transactions that a library will commit. After a plain ROLLBACK, their later writes would autocommit.

/**
 * Sequelize stores the ID of its open transaction on the driver's connection.
 *
 * @param {any} connection
 */
function hasOrmTransaction(connection) {
  // The promise API of mysql2 wraps that connection.
  return [connection, connection.connection].some((it) => typeof it?.uuid === 'string');
}

/** better-sqlite3 does not record that a transaction function is running, but the function is synchronous. */
function inSqliteTransactionFunction() {
  return /\bsqliteTransaction\b.*better-sqlite3/.test(callStack());
}

/** Returns the complete stack trace of the caller. */
function callStack() {
  const { stackTraceLimit } = Error;
  // Unlike an assignment, this does not throw with --frozen-intrinsics.
  Reflect.set(Error, 'stackTraceLimit', Infinity);
  const error = new Error();
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit);
  return String(error.stack);
}

module.exports = { callStack, hasOrmTransaction, inSqliteTransactionFunction };
