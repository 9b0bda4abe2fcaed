'use strict';

// The fencing rule without I/O: a generator that yields statements and receives their results.

/**
 * The input to a fence check: a `Ticket`, a `Grant`, or any other object with these three properties.
 *
 * @typedef {{ readonly key: string, readonly token: bigint, readonly domain: string | null }} Held
 */

/**
 * @typedef {(typeof import('./dialects.js').dialects)['postgresql']} Dialect
 * @typedef {{ sql: string, values: Record<string, unknown>, returnsRow: boolean }} Statement
 */

const { withTable } = require('./dialects.js');
const { FencingError, ForeignDomain, NoTransaction, StaleToken, UnusableFence } = require('./errors.js');

/**
 * Yields each statement to execute. The caller passes back the row or, for a statement that returns none, whether a
 * transaction is open (`undefined` if the driver cannot tell). The caller throws statement errors into the generator.
 *
 * @param {Dialect} dialect
 * @param {Held} ticket
 * @param {string} table
 * @param {boolean} [transaction]
 * @returns {Generator<Statement, void, any>}
 */
function* steps(dialect, ticket, table, transaction) {
  const { key, token, domain } = parse(dialect, ticket);
  const shape = { sql: withTable(dialect.shape, table), values: { table }, returnsRow: true };
  const about = { key, token };
  const values = {
    key: dialect.name === 'mysql' ? Buffer.from(key) : key,
    domain,
    // Zero-padded, so that string order matches numeric order.
    token: token.toString().padStart(20, '0'),
  };

  /** @param {string} problem */
  const noTransaction = (problem) =>
    new NoTransaction(`lock ${JSON.stringify(key)}: ${problem}, so the fence check and the write would not be atomic. Run both in one transaction`, about);
  if (transaction === false) throw noTransaction('no transaction is open');

  let shapeTx;
  let mark;
  if (dialect.shapeFirst) {
    shapeTx = checkTable(dialect, table, about, yield shape);
    mark = yield* raiseAndRead(dialect, table, values, noTransaction);
  } else {
    let failure;
    try {
      mark = yield* raiseAndRead(dialect, table, values, noTransaction);
    } catch (error) {
      if (error instanceof FencingError) throw error;
      // Defer the error: if the table is the cause, `UnusableFence` is more helpful than the database's message.
      failure = error;
    }
    let found;
    try {
      found = yield shape;
    } catch (error) {
      throw failure ?? error;
    }
    shapeTx = checkTable(dialect, table, about, found);
    if (failure !== undefined) throw failure;
  }
  const [seenDomain, seen, lastTx] = mark;
  if (shapeTx !== lastTx) throw noTransaction('the connection is in autocommit mode');
  if (seenDomain !== domain) throw new ForeignDomain({ key, token, domain, seenDomain });
  if (BigInt(seen) !== token) throw new StaleToken({ key, token, seen: BigInt(seen) });
}

/**
 * Raises the high-water mark, and returns the stored row.
 *
 * @param {Dialect} dialect
 * @param {string} table
 * @param {Record<string, unknown>} values
 * @param {(problem: string) => Error} noTransaction
 * @returns {Generator<Statement, any, any>}
 */
function* raiseAndRead(dialect, table, values, noTransaction) {
  const read = /** @type {string} */ (dialect.raiseAndRead.at(-1));
  for (const sql of dialect.raiseAndRead.slice(0, -1)) {
    const open = yield { sql: withTable(sql, table), values, returnsRow: false };
    if (open === false) throw noTransaction('the connection is in autocommit mode');
  }
  return yield { sql: withTable(read, table), values, returnsRow: true };
}

/**
 * Throws unless the table can reliably store every key and token. Returns the transaction ID.
 *
 * @param {Dialect} dialect
 * @param {string} table
 * @param {{ key: string, token: bigint }} about
 * @param {[string | null, string | null, string | null]} shape
 */
function checkTable(dialect, table, about, [storage, columns, shapeTx]) {
  if (columns === null || storage === null) {
    throw new UnusableFence(`fence table ${table} does not exist; create it with:\n${withTable(dialect.create, table)}`, about);
  }
  if (storage !== dialect.storage || !dialect.columns.includes(columns)) {
    const problem = `fence table ${table} has columns (${columns}) and storage ${storage}, which cannot durably store every key and token`;
    throw new UnusableFence(`${problem}. Expected schema:\n${withTable(dialect.create, table)}`, about);
  }
  return shapeTx;
}

/**
 * Converts named parameters to positional ones.
 *
 * @type {(statement: Statement, placeholder: (position: number) => string) => { text: string, list: unknown[] }}
 */
function positional({ sql, values }, placeholder) {
  /** @type {unknown[]} */
  const list = [];
  const text = sql.replaceAll(/:([a-z]+)/g, (_, name) => placeholder(list.push(values[name])));
  return { text, list };
}

/** @type {(dialect: Dialect, ticket: Held) => Held & { domain: string }} */
function parse(dialect, ticket) {
  if (typeof ticket !== 'object' || ticket === null) throw new TypeError('ticket must be an object with key, token and domain');
  const { key, token, domain } = ticket;
  if (typeof key !== 'string') throw new TypeError(`ticket.key must be a string, not ${typeof key}`);
  if (typeof token !== 'bigint') throw new TypeError(`ticket.token must be a bigint, not ${typeof token}`);
  const lock = `lock ${JSON.stringify(key)}`;
  if (!key.isWellFormed() || key === '' || Buffer.byteLength(key) > 128) throw new RangeError(`${lock}: the key must be 1 to 128 bytes of UTF-8`);
  if (dialect.name === 'postgresql' && key.includes('\0')) throw new RangeError(`${lock}: PostgreSQL cannot store a key that contains NUL`);
  if (BigInt.asUintN(64, token) !== token) throw new RangeError(`${lock}: invalid fencing token ${token}: must be 0 to 2^64 - 1`);
  if (domain === null || domain === undefined) throw new RangeError(`${lock}: the server reported no fencing domain, so its tokens cannot be compared`);
  if (typeof domain !== 'string' || !/^[0-9a-f]{32}$/.test(domain)) throw new RangeError(`${lock}: invalid fencing domain ${domain}: must be 32 hexadecimal digits`);
  return { key, token, domain };
}

module.exports = { positional, steps };
