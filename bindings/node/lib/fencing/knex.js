'use strict';

// Knex does not notice that its transaction was rolled back, so its later writes would autocommit.
//
// A connection does not show whether Knex owns its transaction: version 3.1 never clears `__knexTxId`, and 3.3 clears
// it when a nested transaction ends. Aborting the transaction on a guess would return a manual one to the pool still
// open. The guard therefore rolls back, and this module determines the owner of each later statement from its caller.

const { callStack } = require('./owners.js');

const TRANSACTION_CLIENT = /\btrxClient\.(query|stream)\b/;
const BEGIN = /^BEGIN\b/;
const END = /^(COMMIT|ROLLBACK);?$/;

const intercepted = new WeakSet();

/**
 * Makes the statements of a Knex transaction fail with `rejection`, until Knex ends that transaction or starts another.
 * Other statements are not affected.
 *
 * @param {any} connection The driver's connection, whose transaction is about to be rolled back.
 * @param {'query' | 'prepare'} method The method to which Knex passes its statements.
 * @param {Error} rejection
 * @param {() => void} [beforeEnd] Runs before Knex's COMMIT or ROLLBACK.
 */
function failKnexTransaction(connection, method, rejection, beforeEnd) {
  if (!('__knexUid' in connection || '__knexTxId' in connection) || intercepted.has(connection)) return;
  intercepted.add(connection);
  const original = connection[method];
  connection[method] = (/** @type {any[]} */ ...args) => {
    if (TRANSACTION_CLIENT.test(callStack())) {
      const sql = String(args[0].text ?? args[0].sql ?? args[0]);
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

module.exports = { failKnexTransaction };
