'use strict';

// The diagnostics channels and their messages.

/**
 * A message on `ticketing:acquire`, `ticketing:release` or `ticketing:loss`.
 *
 * @typedef {object} LockMessage
 * @property {number} client Identifies the client within its thread.
 * @property {string[]} keys
 * @property {string} mode `exclusive`, `shared`, `multi`, `election` or `adopted`.
 * @property {string} outcome For an acquire: `acquired`, `cancelled` or an error code. For a loss: its reason.
 * @property {string | undefined} token The fencing token of the first key in decimal, if it was granted.
 * @property {number} startTime The start of the wait or of the hold, in milliseconds since the Unix epoch.
 * @property {number} duration The wait or the hold, in seconds.
 */

/**
 * A message on `ticketing:connection`.
 *
 * @typedef {{ client: number, connected: boolean }} ConnectionMessage
 */

/**
 * A message on `ticketing:dropped`: `count` messages were dropped while the event loop was blocked.
 *
 * @typedef {{ client: number, count: number }} DroppedMessage
 */

/**
 * A message on `ticketing:log`. `level` is `error`, `warn`, `info` or `debug`.
 *
 * @typedef {{ level: string, message: string }} LogMessage
 */

const { channel } = require('./host.js').diagnosticsChannel;

const channels = {
  acquire: channel('ticketing:acquire'),
  release: channel('ticketing:release'),
  loss: channel('ticketing:loss'),
  connection: channel('ticketing:connection'),
  dropped: channel('ticketing:dropped'),
  log: channel('ticketing:log'),
};

module.exports = { channels };
