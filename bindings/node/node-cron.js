'use strict';

// A run coordinator for node-cron, which this module does not load.

/**
 * The `RunCoordinator` of node-cron.
 *
 * @typedef {{ shouldRun(key: string, ttlMs: number): Promise<boolean> }} RunCoordinator
 */

/** @import { TicketBroker } from './lib/broker.js' */

const { TicketUnsupported } = require('./lib/errors.js');
const { claimFiring } = require('./lib/firing.js');
const input = require('./lib/input.js');
const native = require('./lib/native.js');
const { warn } = require('./lib/warnings.js');

const { maxLease: MAX_LEASE } = native.constants();

// The longest minimum hold that the client accepts, in seconds. The server caps it at `--max-hold`.
const MAX_HOLD = 2 ** 32 - 1;

// The deadline of a release, in seconds.
const RELEASE_TIMEOUT = 5;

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
  let limit = MAX_HOLD;
  return {
    async shouldRun(key, ttlMs) {
      const lease = ttlMs / 1000;
      if (!(lease > 0)) throw new RangeError(`distributedLease must be a positive number of milliseconds, not ${ttlMs}`);
      try {
        return await claimFiring(broker, key, Math.min(lease, limit));
      } catch (error) {
        if (!(error instanceof TicketUnsupported && lease > MAX_LEASE)) throw error;
      }
      // On an older server, an error would skip every firing.
      if (limit > MAX_LEASE) {
        limit = MAX_LEASE;
        warn('TICKETING_LEASE_CLAMPED', `${key}: distributedLease of ${ttlMs} ms was reduced; upgrade the server, or set it to at most ${limit * 1000}`);
      }
      // The rejected claim is still being released.
      return await claimFiring(broker, key, limit, RELEASE_TIMEOUT);
    },
  };
}

module.exports = { createCoordinator };
