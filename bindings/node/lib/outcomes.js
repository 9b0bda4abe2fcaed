'use strict';

// Decodes the batches of outcomes that src/completions.rs writes.
//
// A batch holds the records, followed by any non-numeric data. A record is six 64-bit words: the
// call number and outcome kind as floats, then a ticket's token, owner and the two halves of its
// domain. Ticket fields are decoded lazily.

const RECORD = 6;
const [HELD, HELD_IN_A_DOMAIN, MORE, LOST] = [1, 2, 3, 4];

/**
 * The outcome of a call, or the loss of an auto-renewed lock.
 *
 * @typedef {object} Outcome
 * @property {number} number The call number.
 * @property {import('./native.js').Failure} [failure]
 * @property {any} [value]
 * @property {bigint} [lost] The token of the lost lock.
 */

/** @type {(batch: [BigUint64Array, ...any[]]) => Outcome[]} */
function read(batch) {
  const records = batch[0];
  const numbers = new Float64Array(records.buffer);
  const outcomes = [];
  let next = 1;
  for (let at = 0; at < numbers.length; at += RECORD) {
    // An integer is a faster index.
    const number = /** @type {number} */ (numbers[at]) >>> 0;
    switch (numbers[at + 1]) {
      case HELD:
      case HELD_IN_A_DOMAIN:
        outcomes.push({ number, value: new Held(number, records, at) });
        break;
      case MORE:
        outcomes.push({ number, failure: batch[next], value: batch[next + 1] });
        next += 2;
        break;
      case LOST:
        outcomes.push({ number, lost: /** @type {bigint} */ (records[at + 2]) });
        break;
      default:
        outcomes.push({ number });
    }
  }
  return outcomes;
}

/** A ticket stored in the addon. Its properties stay readable after release or expiry. */
class Held {
  /**
   * @param {number} number
   * @param {any} records The `BigUint64Array` that contains the record.
   * @param {number} at
   */
  constructor(number, records, at) {
    this.number = number;
    this.records = records;
    this.at = at;
  }

  /** @type {bigint} */
  get token() {
    return this.records[this.at + 2];
  }

  /** @type {bigint} */
  get owner() {
    return this.records[this.at + 3];
  }

  /** @type {string | null} */
  get domain() {
    const [high, low] = this.records.subarray(this.at + 4);
    const isKnown = new Float64Array(this.records.buffer)[this.at + 1] === HELD_IN_A_DOMAIN;
    return isKnown ? ((high << 64n) | low).toString(16).padStart(32, '0') : null;
  }
}

module.exports = { Held, read };
