'use strict';

/**
 * Formats a lock or a lock set for messages.
 *
 * @type {(keys: string | readonly string[]) => string}
 */
function nameOf(keys) {
  if (typeof keys === 'string') return `lock ${JSON.stringify(keys)}`;
  return `lock set ${keys.map((key) => JSON.stringify(key)).join(', ')}`;
}

module.exports = { nameOf };
