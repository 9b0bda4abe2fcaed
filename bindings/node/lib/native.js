'use strict';

// Loads the native addon. A local build in the package directory or a copy next to a bundle takes precedence over the
// platform package.

/**
 * The addon's exports, documented in `src/core.rs` and `src/local_server.rs`.
 *
 * @typedef {object} Native
 * @property {() => { version: string, wait: number, lease: number, together: number, kinds: string[] }} constants
 * @property {(settings: Settings, deliver: () => void) => any} start A `Core`, or a `Failure`.
 * @property {new () => Core} Core
 * @property {() => LocalServer} startLocalServer
 *
 * @typedef {object} Core
 * @property {(submissions: Float64Array, count: number, keys: string) => void} begin
 * @property {(number: number, keys: readonly string[], wait: number, lease: number, minRemaining: number) => void} acquireAll
 * @property {(number: number, key: string, of: number | undefined) => void} place
 * @property {(number: number, key: string, token: bigint) => void} releaseToken
 * @property {(number: number, uncertain: object, timeout: number) => void} verify
 * @property {(number: number, timeout: number) => void} waitReady
 * @property {(number: number) => void} close
 * @property {() => void} end
 * @property {(number: number) => [key: string, token: bigint, owner: bigint][]} locks
 * @property {(number: number) => number} remaining
 * @property {(number: number, ticket: number, lease: number) => void} renew
 * @property {(ticket: number, upTo: number) => Failure | null} keep
 * @property {(ticket: number) => boolean} isLost
 * @property {(number: number) => number[]} detach
 * @property {(number: number) => Failure | null} checkLease
 * @property {(number: number) => boolean} giveBack
 * @property {() => Connection[]} connections
 * @property {(alive: boolean) => void} keepAlive
 * @property {() => [BigUint64Array, ...any[]]} take
 *
 * @typedef {object} LocalServer
 * @property {string} address
 * @property {() => void} stop
 *
 * @typedef {object} Settings
 * @property {string[]} addresses
 * @property {Buffer | undefined} secret
 * @property {Buffer | undefined} token
 * @property {Tls | undefined} tls
 * @property {string | undefined} expectDomain
 * @property {number | undefined} maxPending
 * @property {boolean | undefined} [onlyConfigured]
 * @property {string | undefined} [clientName]
 *
 * @typedef {object} Tls
 * @property {string | undefined} [caFile]
 * @property {Buffer | undefined} [caPem]
 * @property {string | undefined} [serverName]
 * @property {boolean} dangerouslyAcceptAnyCertificate
 *
 * @typedef {object} Connection
 * @property {string} address
 * @property {boolean} open
 * @property {string | null} [domain]
 * @property {bigint | null} [node]
 * @property {boolean | null} [leads]
 * @property {boolean} extension
 * @property {string | null} [lastError]
 *
 * @typedef {object} Failure
 * @property {string} code
 * @property {string} message
 * @property {string} [key]
 * @property {bigint} [owner]
 * @property {bigint} [token]
 * @property {Failure[]} [others]
 * @property {object} [uncertain]
 */

const fs = require('node:fs');
const { createRequire } = require('node:module');
const path = require('node:path');

const { version } = require('../package.json');
const { PREBUILT, platform } = require('./platforms.js');

// Hides the addon from bundlers, which cannot include native code.
const requireAddon = createRequire(__filename);

/** @returns {Native} */
function load() {
  const here = platform();
  const file = `ticketing.${here}.node`;
  const built = [path.join(__dirname, '..', file), path.join(__dirname, file)].find(fs.existsSync);
  if (built !== undefined) return requireAddon(built);
  if (PREBUILT.includes(here)) {
    try {
      return requireAddon(`ticketing-${here}`);
    } catch (error) {
      const message =
        `cannot load the native addon package ticketing-${here}. ` +
        'It is an optional dependency: install without --omit=optional, on the platform that runs the program. ' +
        `If you use a bundler, copy ${file} next to the bundle`;
      throw new Error(message, { cause: error });
    }
  }
  throw new Error(
    `ticketing has no prebuilt native addon for ${here} (available: ${PREBUILT.join(', ')}). ` +
      'To build from source, see "Other platforms" in docs/node.md in the repository',
  );
}

const native = load();
if (native.constants().version !== version) {
  throw new Error(`version mismatch: ticketing ${version}, native addon ${native.constants().version}; reinstall both`);
}

module.exports = native;
