'use strict';

// How the addon tells what calls came to: src/completions.rs writes what is read here.
//
// Behind the records of a batch lies whatever is more than numbers. A record is six words of 64 bits: the
// number of a call and its kind, both as floating-point numbers, then the token, the owner and the two
// halves of the domain of a ticket. They are read when somebody asks for them.

const RECORD = 6;
const [HELD, HELD_IN_A_DOMAIN, MORE, LOST] = [1, 2, 3, 4];

/**
 * What a call came to, or that a lock is lost that was kept.
 *
 * @typedef {object} Outcome
 * @property {number} number That of the call.
 * @property {import('./native.js').Failure} [failure]
 * @property {any} [value]
 * @property {bigint} [lost] The token of that lock.
 */

/** @type {(batch: [BigUint64Array, ...any[]]) => Outcome[]} */
function read(batch) {
  const records = batch[0];
  const numbers = new Float64Array(records.buffer);
  const outcomes = [];
  let next = 1;
  for (let at = 0; at < numbers.length; at += RECORD) {
    // As an integer it is a quicker index.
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

/** A ticket that the addon keeps under a number, and what it says of itself, also when it is over. */
class Held {
  /**
   * @param {number} number
   * @param {any} records A `BigUint64Array` in which these places are.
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
