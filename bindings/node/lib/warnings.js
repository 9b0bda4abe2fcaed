'use strict';

/**
 * Reports a problem that cannot be returned to a caller as a process warning, which goes to stderr and to
 * `process.on('warning', …)`.
 *
 * @type {(code: string, message: string, cause?: unknown) => void}
 */
function warn(code, message, cause) {
  const warning = new Error(message, { cause });
  process.emitWarning(Object.assign(warning, { name: 'TicketWarning', code }));
}

module.exports = { warn };
