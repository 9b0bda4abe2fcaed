'use strict';

/**
 * The JSON form of a held lock, with 64-bit integers as strings.
 *
 * @typedef {object} LockJson
 * @property {string} key
 * @property {string} token
 * @property {string} owner
 * @property {string | null} domain
 * @property {number} remaining
 * @property {string} [generation] Only for a shared lock, like `slot` and `limit`.
 * @property {number} [slot]
 * @property {number} [limit]
 */

const native = require('./native.js');

/** @type {(lock: Omit<Grant, 'remaining' | 'toJSON'>, remaining: number) => LockJson} */
function json(lock, remaining) {
  return JSON.parse(native.formatGrant(lock, remaining));
}

/** A held lock as plain data. Pass it, or its JSON form, to `TicketBroker.adopt` in any process or language. */
class Grant {
  /**
   * @internal
   * @param {{ key: string, token: bigint, owner: bigint, domain: string | null }} lock
   * @param {number} remaining
   * @param {import('./native.js').LockShare | null} [share]
   */
  constructor({ key, token, owner, domain }, remaining, share) {
    /** @readonly */
    this.key = key;
    /** @readonly */
    this.token = token;
    /** @readonly */
    this.owner = owner;
    /** @readonly */
    this.domain = domain;
    /**
     * A lower bound on the lease time that remained when the ticket was detached, in seconds.
     *
     * @readonly
     */
    this.remaining = remaining;
    // Own properties shadow the getters below, and survive spreading and `postMessage`.
    if (share) Object.defineProperties(this, Object.getOwnPropertyDescriptors(share));
  }

  /** See `Ticket.generation`. */
  get generation() {
    return this.token;
  }

  /** See `Ticket.slot`. */
  get slot() {
    return 0;
  }

  /** See `Ticket.limit`. */
  get limit() {
    return 1;
  }

  /** Returns plain data for `JSON.stringify`, with 64-bit integers as strings. */
  toJSON() {
    return json(this, this.remaining);
  }
}

module.exports = { Grant, json };
