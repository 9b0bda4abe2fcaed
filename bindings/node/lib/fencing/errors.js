'use strict';

// Errors that reject a write. They are thrown before the write, and the transaction is aborted or rolled back.

const { TicketError } = require('../errors.js');

/**
 * The fencing error kinds.
 *
 * @typedef {'stale_token' | 'foreign_domain' | 'unusable_fence' | 'no_transaction'} FencingErrorCode
 */

/**
 * The base class of all fencing errors, none of which is transient. Nothing was written, and the transaction was aborted or rolled back.
 *
 * @abstract
 */
class FencingError extends TicketError {
  /**
   * The error kind.
   *
   * @readonly
   * @type {FencingErrorCode}
   */
  // @ts-expect-error: each subclass initializes it
  code;

  /**
   * @param {string} message
   * @param {{ key: string, token: bigint }} [about]
   */
  constructor(message, about = /** @type {any} */ ({})) {
    super(message);
    /**
     * The lock key.
     *
     * @readonly
     */
    this.key = about.key;
    /**
     * The fencing token of the rejected ticket.
     *
     * @readonly
     */
    this.token = about.token;
  }

  /**
   * Returns plain data for `JSON.stringify`, with 64-bit integers as strings.
   *
   * @returns {object}
   */
  toJSON() {
    /** @type {[string, unknown][]} */
    const fields = Object.entries({ name: this.name, message: this.message, .../** @type {object} */ (this) });
    return Object.fromEntries(fields.map(([name, value]) => [name, typeof value === 'bigint' ? value.toString() : value]));
  }
}

/** The fence has seen a higher token: this ticket's lease has expired, and its write must not proceed. */
class StaleToken extends FencingError {
  /** @readonly */
  code = 'stale_token';

  /** @param {{ key: string, token: bigint, seen: bigint, message?: string }} about */
  constructor(about) {
    const { key, token, seen } = about;
    super(about.message ?? `lock ${JSON.stringify(key)}: stale fencing token ${token}: the fence has seen ${seen}`, about);
    /**
     * The highest token seen for the key.
     *
     * @readonly
     */
    this.seen = seen;
  }
}

/** The ticket and the fence belong to different fencing domains, so their tokens are not comparable. */
class ForeignDomain extends FencingError {
  /** @readonly */
  code = 'foreign_domain';

  /** @param {{ key: string, token: bigint, domain: string, seenDomain: string, message?: string }} about */
  constructor(about) {
    const { key, domain, seenDomain } = about;
    super(about.message ?? `lock ${JSON.stringify(key)}: the ticket has fencing domain ${domain}, the fence has ${seenDomain}`, about);
    /**
     * The fencing domain of the ticket.
     *
     * @readonly
     */
    this.domain = domain;
    /**
     * The fencing domain stored in the fence.
     *
     * @readonly
     */
    this.seenDomain = seenDomain;
  }
}

/** The fence table is missing or read-only, or cannot store every key and token, or the snapshot is outdated. */
class UnusableFence extends FencingError {
  /** @readonly */
  code = 'unusable_fence';
}

/** No transaction is open, so the fence check and the write would not be atomic. */
class NoTransaction extends FencingError {
  /** @readonly */
  code = 'no_transaction';
}

module.exports = { FencingError, StaleToken, ForeignDomain, UnusableFence, NoTransaction };

for (const [name, { prototype }] of Object.entries(module.exports)) {
  Object.defineProperty(prototype, 'name', { value: name, configurable: true, writable: true });
}
