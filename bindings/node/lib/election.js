'use strict';

/**
 * Options for `campaign`. A number is seconds, and durations are rounded up to whole seconds.
 *
 * @typedef {object} CampaignOptions
 * @property {Duration | undefined} [wait] How long to wait to be elected, 0 to 86400. Default: no limit.
 * @property {Duration | undefined} [deadline] An unrounded limit on the wait, as for `acquire`.
 * @property {Duration | undefined} [lease] The auto-renewed lease, 1 to 250. A crashed leader is replaced within this
 *   time. Default: 10.
 * @property {AbortSignal | undefined} [signal] Aborting the signal withdraws the candidate, and rejects the campaign
 *   with the signal's reason. It has no effect after the election.
 */

/**
 * Options for `watch`.
 *
 * @typedef {object} WatchOptions
 * @property {AbortSignal | undefined} [signal] Aborting the signal ends the iteration with the signal's reason.
 */

/**
 * The state of a key at one instant during a query. It may be outdated on arrival.
 *
 * @typedef {object} KeyStatus
 * @property {Leader | null} leader The winner of the key's election, if there is one.
 * @property {number} holders The number of holders: 0 if the key is free, and more than 1 only for shares.
 * @property {number} waiters The length of the queue.
 */

/**
 * @import { Bridge } from './bridge.js'
 * @import { Duration } from './input.js'
 */

const { Call } = require('./call.js');
const input = require('./input.js');
const native = require('./native.js');
const { campaignParams } = require('./params.js');
const { Ticket } = require('./ticket.js');

/** The winner of an election. */
class Leader {
  /**
   * @internal
   * @param {string} value
   * @param {bigint} token
   */
  constructor(value, token) {
    /**
     * The value that it passed to `campaign`.
     *
     * @readonly
     */
    this.value = value;
    /**
     * Its fencing token, which is greater than that of every earlier leader.
     *
     * @readonly
     */
    this.token = token;
  }

  /** Returns plain data for `JSON.stringify`, with the token as a string. */
  toJSON() {
    return { value: this.value, token: this.token.toString() };
  }
}

/**
 * Waits to be elected, and returns the auto-renewed ticket.
 *
 * @type {(bridge: Bridge, name: string, value: string, options: unknown) => Promise<Ticket>}
 */
async function elect(bridge, name, value, options = {}) {
  const { values, signal } = campaignParams(options);
  const handle = await new Call(bridge).run(signal, (core, number) => core.campaign(number, name, value, values));
  handle.isTerm = true;
  return new Ticket(bridge, name, handle);
}

/**
 * Reads the state of a key. With the `state` of a watch, first waits until the leader changes.
 *
 * @type {(call: Call, key: string, state?: object, signal?: AbortSignal) => Promise<KeyStatus>}
 */
async function observe(call, key, state, signal) {
  const [holders, waiters, token, value] = await call.run(signal, (core, number) => core.status(number, key, state));
  return { leader: value === null ? null : new Leader(value, token), holders, waiters };
}

/**
 * Returns an iterator over the leaders of an election.
 *
 * @type {(bridge: Bridge, name: unknown, options: unknown) => AsyncIterableIterator<Leader | null>}
 */
function watch(bridge, name, options = {}) {
  const closed = Symbol('closed');
  let isClosed = false;
  /** @type {Call | undefined} */
  let call;
  const leaders = (async function* () {
    const [key, signal] = [input.text('name', name), input.signal(input.options('options', options, ['signal']).signal)];
    const state = native.newWatch();
    try {
      while (!isClosed) {
        const { leader } = await observe((call = new Call(bridge)), key, state, signal);
        yield leader;
      }
    } catch (error) {
      if (error !== closed) throw error;
    }
  })();
  // A generator's own `return` waits for a pending `next`, which can take forever.
  const finish = leaders.return.bind(leaders);
  leaders.return = (/** @type {any} */ value) => {
    isClosed = true;
    call?.cancel(closed);
    return finish(value);
  };
  return leaders;
}

module.exports = { Leader, elect, observe, watch };
