'use strict';

/** @import { TicketBroker } from './broker.js' */

const { keyFor } = require('./broker.js');
const { TicketTimeout } = require('./errors.js');

/**
 * Returns whether this process is the first to claim one firing of a schedule. The claim is left to expire, because a
 * release would let a late process repeat the firing.
 *
 * @param {TicketBroker} broker
 * @param {string} name Identifies the job and the firing.
 * @param {number} [lease] The lifetime of the claim, in seconds.
 */
async function claimFiring(broker, name, lease) {
  try {
    (await broker.tryAcquire(keyFor(name), { lease, resolve: true })).detach();
    return true;
  } catch (error) {
    if (error instanceof TicketTimeout) return false;
    throw error;
  }
}

module.exports = { claimFiring };
