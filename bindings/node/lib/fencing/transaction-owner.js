'use strict';

// The default of `managed`: recognizes transactions that a library will commit. After a plain ROLLBACK, their later
// writes would autocommit.
//
// It reads properties that Knex and Sequelize set on their connections. If a later release omits them, the guard cannot
// detect the change. `managed: true` does not depend on them.

const { callStack } = require('../call-stack.js');

/**
 * Sequelize stores the ID of its open transaction on the driver's connection.
 *
 * @param {any} connection
 */
function hasOrmTransaction(connection) {
  // The promise API of mysql2 wraps that connection.
  return [connection, connection.connection].some((it) => typeof it?.uuid === 'string');
}

/**
 * better-sqlite3 does not record that a transaction function is running, but the function is synchronous. This runs an
 * empty one to find the driver's call site, which a bundler renames and moves, and searches the stack for it. If that
 * fails, the transaction counts as managed, which prevents its commit.
 *
 * @param {any} database
 */
function inSqliteTransactionFunction(database) {
  if (typeof database.transaction !== 'function') return false;
  const callSites = () => callStack().map((frame) => `${frame.getFileName()}:${frame.getLineNumber()}:${frame.getColumnNumber()}`);
  try {
    const [, driver] = database.transaction(callSites)();
    return driver === undefined || callSites().includes(driver);
  } catch {
    return true;
  }
}

module.exports = { hasOrmTransaction, inSqliteTransactionFunction };
