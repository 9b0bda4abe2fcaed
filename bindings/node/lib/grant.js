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
 */

/** @type {(lock: { key: string, token: bigint, owner: bigint, domain: string | null }, remaining: number) => LockJson} */
function json({ key, token, owner, domain }, remaining) {
  return { key, token: token.toString(), owner: owner.toString(), domain, remaining };
}

/** A held lock as plain data. Pass it, or its JSON form, to `TicketBroker.adopt` in any process or language. */
class Grant {
  /**
   * @internal
   * @param {{ key: string, token: bigint, owner: bigint, domain: string | null }} lock
   * @param {number} remaining
   */
  constructor({ key, token, owner, domain }, remaining) {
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
  }

  /** Returns plain data for `JSON.stringify`, with 64-bit integers as strings. */
  toJSON() {
    return json(this, this.remaining);
  }
}

module.exports = { Grant, json };
