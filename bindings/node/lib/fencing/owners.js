'use strict';

// Recognizes transactions that a library will commit. After a plain ROLLBACK, their later writes would autocommit.

/**
 * Knex and Sequelize store the ID of their open transaction on the driver's connection. Knex deletes it when a nested
 * transaction ends, so every connection from its pool counts.
 *
 * @param {any} connection
 */
function hasOrmTransaction(connection) {
  // The promise API of mysql2 wraps that connection.
  return [connection, connection.connection].some((it) => typeof (it?.__knexTxId ?? it?.__knexUid ?? it?.uuid) === 'string');
}

/** better-sqlite3 does not record that a transaction function is running, but the function is synchronous. */
function inSqliteTransactionFunction() {
  const { stackTraceLimit } = Error;
  // Unlike an assignment, this does not throw with --frozen-intrinsics.
  Reflect.set(Error, 'stackTraceLimit', Infinity);
  const error = new Error();
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit);
  return /\bsqliteTransaction\b.*better-sqlite3/.test(String(error.stack));
}

module.exports = { hasOrmTransaction, inSqliteTransactionFunction };
