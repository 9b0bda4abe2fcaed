'use strict';

// A run coordinator for node-cron, which this module does not load.

/**
 * The `RunCoordinator` of node-cron.
 *
 * @typedef {{ shouldRun(key: string, ttlMs: number): Promise<boolean> }} RunCoordinator
 */

/** @import { TicketBroker } from './lib/broker.js' */

const { claimFiring } = require('./lib/firing.js');
const input = require('./lib/input.js');
const native = require('./lib/native.js');
const { warn } = require('./lib/warnings.js');

const { maxLease: MAX_LEASE } = native.constants();

/**
 * Creates a coordinator for `cron.setRunCoordinator`. Each firing of a task with `distributed: true` then runs in at
 * most one process. If no server is available, node-cron logs the error and skips the firing.
 *
 * Different firings can still overlap. Use `tryWithLock` in the task to prevent that, and to get a fencing token.
 *
 * @param {TicketBroker} broker
 * @returns {RunCoordinator}
 */
function createCoordinator(broker) {
  if (typeof broker?.tryAcquire !== 'function') throw input.typeError('broker', 'a TicketBroker', broker);
  let hasWarned = false;
  return {
    async shouldRun(key, ttlMs) {
      const lease = ttlMs / 1000;
      if (!(lease > 0)) throw new RangeError(`distributedLease must be a positive number of milliseconds, not ${ttlMs}`);
      // An error would skip every firing.
      if (lease > MAX_LEASE && !hasWarned) {
        hasWarned = true;
        warn('TICKETING_LEASE_CLAMPED', `${key}: distributedLease of ${ttlMs} ms was reduced; set it to at most ${MAX_LEASE * 1000}`);
      }
      return await claimFiring(broker, key, Math.min(lease, MAX_LEASE));
    },
  };
}

module.exports = { createCoordinator };
