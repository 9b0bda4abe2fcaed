'use strict';

// A run coordinator for node-cron, which this module does not load.

/**
 * The `RunCoordinator` of node-cron. As in node-cron, a number for `ttlMs` is milliseconds.
 *
 * @typedef {{ shouldRun(key: string, ttlMs: Duration): Promise<boolean> }} RunCoordinator
 */

/**
 * @import { TicketBroker } from './lib/broker.js'
 * @import { Duration } from './lib/input.js'
 */

const { claimFiring } = require('./lib/firing.js');
const input = require('./lib/input.js');

// The longest minimum hold that the client accepts, in seconds. The server caps it at `--max-hold`.
const MAX_HOLD = 2 ** 32 - 1;

/**
 * Creates a coordinator for `cron.setRunCoordinator`. Each firing of a task with `distributed: true` then runs in at
 * most one process. If no server is available, node-cron logs the error and skips the firing.
 *
 * The coordinator does not apply to `task.execute()`. It claims a firing by locking a key that is unique to it, for the
 * task's `distributedLease`: 30 s by default, and at most the server's `--max-hold`. A firing can repeat only if a replica
 * is later than that, or if the servers lose their state.
 *
 * Different firings can still overlap, because `noOverlap` covers only one process.
 * Use `tryHold` in the task to prevent that, and to get a fencing token.
 *
 * @param {TicketBroker} broker
 * @returns {RunCoordinator}
 */
function createCoordinator(broker) {
  if (typeof broker?.hold !== 'function') throw input.typeError('broker', 'a TicketBroker', broker);
  return {
    async shouldRun(key, ttlMs) {
      // node-cron passes `distributedLease` on unchanged, and counts a number in milliseconds.
      const lease = typeof ttlMs === 'object' ? input.seconds('distributedLease', ttlMs) : ttlMs / 1000;
      if (!(lease > 0)) throw new RangeError(`distributedLease must be a positive number of milliseconds or a positive duration, not ${lease} s`);
      return await claimFiring(broker, key, Math.min(lease, MAX_HOLD));
    },
  };
}

module.exports = { createCoordinator };
