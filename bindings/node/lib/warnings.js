'use strict';

const native = require('./native.js');

// A reconnect is routine, and `keep` emits the other warning with its own code.
const OMITTED = /^(connection failed|keep time of)/;

/**
 * Reports a problem that cannot be returned to a caller as a process warning, which goes to stderr and to
 * `process.on('warning', …)`.
 *
 * @type {(code: string, message: string, cause?: unknown) => void}
 */
function warn(code, message, cause) {
  const warning = new Error(message, { cause });
  // Node.js prints `detail` but not `cause`, and the failure of an elector's function or a subscriber has no other report.
  const detail = ['TICKETING_ELECTION', 'TICKETING_SUBSCRIBER'].includes(code) && cause instanceof Error ? { detail: cause.stack } : {};
  process.emitWarning(Object.assign(warning, { name: 'TicketWarning', code }, detail));
}

/** Emits the warnings that the core has logged for any client. */
function emitCoreWarnings() {
  for (let message; (message = native.takeWarning()) !== null; ) {
    if (!OMITTED.test(message)) warn(message.startsWith('election') ? 'TICKETING_ELECTION' : 'TICKETING_CLIENT', message);
  }
}

module.exports = { emitCoreWarnings, warn };
