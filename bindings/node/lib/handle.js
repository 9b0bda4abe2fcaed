'use strict';

/** A ticket that is stored in the addon. Its properties stay readable after release or expiry. */
class Handle {
  /**
   * @param {number} number The number of the call that acquired the ticket.
   * @param {bigint} identity The encoding is defined in src/client.rs.
   */
  constructor(number, identity) {
    this.number = number;
    this.identity = identity;
    /** @type {string | readonly string[]} */
    this.keys = '';
    /** @type {import('./monitor.js').Monitor[] | undefined} */
    this.monitors = undefined;
    // The running blocks: a `withLock` callback, and a `using` scope.
    this.hasCallback = false;
    this.hasScope = false;
  }

  get hasBlock() {
    return this.hasCallback || this.hasScope;
  }

  get token() {
    return BigInt.asUintN(64, this.identity);
  }

  get owner() {
    return BigInt.asUintN(64, this.identity >> 64n);
  }

  get domain() {
    return BigInt.asUintN(129, this.identity >> 128n).toString(16).slice(1) || null;
  }

  /** `undefined` for an exclusive lock. */
  get share() {
    const bits = this.identity >> 320n;
    if (bits === 0n) return undefined;
    return { generation: BigInt.asUintN(64, bits), slot: Number(BigInt.asUintN(16, bits >> 64n)), limit: Number(bits >> 80n) };
  }

  /** The name of the lock or lock set in messages. */
  get name() {
    const quoted = [this.keys].flat().map((key) => JSON.stringify(key));
    return `${typeof this.keys === 'string' ? 'lock' : 'lock set'} ${quoted.join(', ')}`;
  }

  /** The context of an error, which is empty for a lock set. */
  get context() {
    return typeof this.keys === 'string' ? { key: this.keys, owner: this.owner, token: this.token } : {};
  }
}

module.exports = { Handle };
