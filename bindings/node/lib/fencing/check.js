'use strict';

// Converts between JavaScript values and the core's fence, which defines the SQL and the decision rule.

/**
 * One lock to check: a `Ticket`, a `Grant`, or any other object with these properties. A shared lock needs
 * `generation`, `slot` and `limit`, and is fenced by those.
 *
 * @typedef {{
 *   readonly key: string,
 *   readonly token: bigint,
 *   readonly domain: string | null,
 *   readonly generation?: bigint,
 *   readonly slot?: number,
 *   readonly limit?: number,
 * }} Held
 */

/**
 * A lock, a multi-lock, or the JSON of a grant, parsed or as text.
 *
 * @typedef {Held
 *   | { readonly tokens: ReadonlyMap<string, bigint>, readonly domain: string | null }
 *   | { readonly key: string, readonly token: string, readonly owner: string, readonly domain: string | null }
 *   | string} Claim
 */

/**
 * The locks that protect a write.
 *
 * @typedef {Claim | readonly Claim[]} Claims
 */

/**
 * The location of the fence.
 *
 * @typedef {object} FenceOptions
 * @property {string | undefined} [table] The fence table, as `name` or `schema.name`. Default: `ticketing_fence`.
 */

/**
 * @typedef {{ sql: string, values: unknown[], returnsRow: boolean }} FenceStatement
 * @typedef {unknown[] | boolean | undefined} FenceResult The first row or, if the driver reports it for a statement
 *   without rows, whether a transaction is open.
 */

const input = require('../input.js');
const { Tickets } = require('../tickets.js');
const { warn } = require('../warnings.js');
const { ForeignDomain, NoTransaction, StaleToken, UnusableFence } = require('./errors.js');

// Documented in `src/fencing.rs`.
const { Fence } = /** @type {any} */ (require('../native.js'));

/** @type {string} Always fails, which makes PostgreSQL reject every later statement in the transaction. */
const ABORT = Fence.abortStatement();

/** @type {string} Fails within a PostgreSQL savepoint. */
const SAVEPOINT_PROBE = Fence.savepointProbe();

/** @type {Set<string>} The option names that have caused a warning. */
const unknownOptions = new Set();
const MAX_UNKNOWN_OPTIONS = 100;

/**
 * Yields the statements of one fence check. Call `record` or `fail` after executing each. The iteration completes only
 * if the write may proceed, and throws otherwise.
 */
class Check {
  #fence;
  /** @type {unknown[]} */
  #failures = [];

  /**
   * @param {string} dialect
   * @param {string} placeholder
   * @param {Claims} ticket
   * @param {FenceOptions} options
   * @param {boolean} [inTransaction] Omitted if the driver cannot tell in advance.
   */
  constructor(dialect, placeholder, ticket, options, inTransaction) {
    const claims = (Array.isArray(ticket) ? [...ticket] : [ticket])
      .flatMap((claim) => (claim instanceof Tickets ? Tickets.claims(claim) : [claim]))
      .map((claim) => (isShare(claim) ? shareJson(claim) : claim));
    const locks = claims.filter((claim) => !isJson(claim)).flatMap(locksOf);
    const grants = claims.filter(isJson).map((claim) => (typeof claim === 'string' ? claim : JSON.stringify(claim)));
    this.#fence = withTable(options, (table) => new Fence(dialect, placeholder, table, locks, grants, inTransaction));
  }

  /** @returns {Generator<FenceStatement, void, void>} */
  *[Symbol.iterator]() {
    for (let step; (step = this.#fence.step()) !== true; ) {
      if (step === false) throw this.#failures[0];
      if (step.code === 'stale_token') throw new StaleToken(step);
      if (step.code === 'foreign_domain') throw new ForeignDomain(step);
      if (step.code !== undefined) throw new (step.code === 'no_transaction' ? NoTransaction : UnusableFence)(step.message, step);
      yield step;
    }
  }

  /** @param {FenceResult} result */
  record(result = []) {
    this.#fence.record(typeof result === 'boolean' ? result : result.map((value) => (value === null ? null : String(value))));
  }

  /**
   * Records a driver error. It is thrown unless the fence finds its cause.
   *
   * @param {unknown} error
   */
  fail(error) {
    this.#failures.push(error);
    this.#fence.record(String(error));
  }
}

/**
 * Returns the statement that creates the fence table, for a migration. One table serves all keys and any number of
 * applications.
 *
 * @param {'postgresql' | 'mysql' | 'mariadb' | 'sqlite'} database
 * @param {FenceOptions} [options]
 * @returns {string}
 */
function schema(database, options = {}) {
  return withTable(options, (table) => Fence.schema(String(database), table));
}

/**
 * Calls the core with the table name, and converts its validation error.
 *
 * @type {<T>(options: FenceOptions, call: (table: string | undefined) => T) => T}
 */
function withTable(options, call) {
  if (typeof options !== 'object' || options === null) throw input.typeError('options', 'an object', options);
  for (const name in options) {
    // `schema` also accepts `managed`, so that it can share its options with a guard.
    if (name === 'table' || name === 'managed' || unknownOptions.has(name) || unknownOptions.size >= MAX_UNKNOWN_OPTIONS) continue;
    unknownOptions.add(name);
    warn('TICKETING_UNKNOWN_OPTION', `unknown fencing option ${name} is ignored; valid options are table, managed`);
  }
  const { table } = options;
  if (table !== undefined && typeof table !== 'string') throw new RangeError(`invalid fence table name: expected a string, not ${typeof table}`);
  try {
    return call(table);
  } catch (/** @type {any} */ error) {
    throw error.code === 'InvalidArg' ? new RangeError(error.message) : error;
  }
}

/**
 * `owner` distinguishes a parsed grant from a `Held` whose token has the wrong type.
 *
 * @param {any} claim
 */
function isJson(claim) {
  return typeof claim === 'string' || (typeof claim?.token === 'string' && typeof claim.owner === 'string');
}

/** @param {any} claim */
function isShare(claim) {
  return typeof claim?.generation === 'bigint' && claim.limit !== 1;
}

/** @type {(claim: any) => string} The core accepts a share only as JSON. */
function shareJson(claim) {
  const [key, token, domain] = locksOf(claim).flat();
  return JSON.stringify({ key, token, domain, generation: claim.generation.toString(), slot: claim.slot, limit: claim.limit });
}

/** @type {(claim: any) => [key: string, token: string, domain: string | null][]} */
function locksOf(claim) {
  if (typeof claim !== 'object' || claim === null) throw new TypeError('ticket must be a ticket, a multi-lock, a grant, its JSON, or an array of those');
  const { domain = null } = claim;
  const tokens = claim.token === undefined && claim.tokens instanceof Map ? [...claim.tokens] : [[claim.key, claim.token]];
  return tokens.map(([key, token]) => {
    if (typeof key !== 'string') throw new TypeError(`ticket.key must be a string, not ${typeof key}`);
    if (typeof token !== 'bigint') throw new TypeError(`ticket.token must be a bigint, not ${typeof token}`);
    // Conversion to UTF-8 would replace a lone surrogate, and so fence another key.
    if (!key.isWellFormed()) throw new RangeError(`invalid key ${JSON.stringify(key)}: contains a lone surrogate`);
    if (domain !== null && typeof domain !== 'string') throw new RangeError(`invalid fencing domain: expected a string, not ${typeof domain}`);
    return [key, token.toString(), domain];
  });
}

module.exports = { ABORT, Check, SAVEPOINT_PROBE, schema };
