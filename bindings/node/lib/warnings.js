'use strict';

const { types, vm } = require('./host.js');
const native = require('./native.js');

/** @type {ErrorConstructor} `emitWarning` rejects the errors of another realm, such as the one in which Jest runs a test. */
const HostError = vm.runInThisContext('Error');

/**
 * Reports a problem that cannot be returned to a caller as a process warning, which goes to stderr and to
 * `process.on('warning', …)`. Never throws.
 *
 * @type {(code: string, message: string, cause?: unknown) => void}
 */
function warn(code, message, cause) {
  try {
    // Node.js prints `detail` but not `cause`, and the failure of an elector's function has no other report.
    const detail = code === 'TICKETING_ELECTION' && types.isNativeError(cause) ? { detail: cause.stack } : {};
    process.emitWarning(Object.assign(new HostError(message, { cause }), { name: 'TicketWarning', code }, detail));
  } catch {
    // The program has replaced `emitWarning`. Its failure must not change the outcome of a call.
  }
}

/** Emits the warnings that the core has logged for any client. */
function emitCoreWarnings() {
  for (let warning; (warning = native.takeWarning()) !== null; ) warn(...warning);
}

module.exports = { emitCoreWarnings, warn };
