'use strict';

/** The status of one connection. */
class ConnectionStatus {
  /**
   * @internal
   * @param {import('./native.js').Connection} connection
   */
  constructor({ address, open, domain = null, node = null, leads = null, extension, lastError = null }) {
    /**
     * The server address, as configured or as advertised by a server.
     *
     * @readonly
     */
    this.address = address;
    /**
     * Whether a session is open.
     *
     * @readonly
     */
    this.open = open;
    /**
     * The server's fencing domain, if it reported one.
     *
     * @readonly
     */
    this.domain = domain;
    /**
     * The server's node ID, if it reported one.
     *
     * @readonly
     */
    this.node = node;
    /**
     * Whether the node is the leader, or `null` if unknown.
     *
     * @readonly
     */
    this.leads = leads;
    /**
     * Whether the connection uses protocol extension 1.
     *
     * @readonly
     */
    this.extension = extension;
    /**
     * Why the last connection attempt failed or the last session closed; `null` while open.
     *
     * @readonly
     */
    this.lastError = lastError;
  }

  /**
   * Returns plain data for `JSON.stringify`, with 64-bit integers as strings.
   *
   * @returns {object}
   */
  toJSON() {
    return { ...this, node: this.node === null ? null : this.node.toString() };
  }
}

module.exports = { ConnectionStatus };
