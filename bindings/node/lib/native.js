'use strict';

// Loads the native addon. A local build in the package directory or a copy next to a bundle takes precedence over the
// platform package.

/**
 * The addon's exports, documented in `src/`.
 *
 * @typedef {object} Native
 * @property {() => { version: string, acquireOptions: OptionTable, campaignOptions: OptionTable, maxLease: number, maxKeyList: number, kinds: string[], transientKinds: string[] }} constants
 * @property {(key: string, options: number[]) => Failure | null} checkAcquire
 * @property {(name: string, hold: number, interval: number) => Failure | null} checkMinHold
 * @property {(name: Uint8Array) => string} keyFor
 * @property {(lock: object, remaining: number) => string} formatGrant
 * @property {() => object} newWatch
 * @property {(settings: object, mayBorrow: boolean, deliver: () => void) => any} start A `Core`, or a `Failure`.
 * @property {() => [code: string, message: string] | null} takeWarning
 * @property {new () => Core} Core
 * @property {() => { address: string, stop(): void }} startLocalServer
 *
 * @typedef {[name: string, type: 'seconds' | 'integer' | 'flag'][]} OptionTable
 * @typedef {string | Failure | null | undefined} Problem A string is only a warning.
 *
 * @typedef {object} Core
 * @property {(records: Float64Array, count: number, keys: string[]) => void} send
 * @property {() => number[]} drain
 * @property {(number: number, enters: boolean) => Granted | bigint | unknown[] | Failure | null | undefined} claim
 * @property {(number: number, keys: readonly string[], options: number[]) => void} acquireAll
 * @property {(number: number, name: string, value: string, options: number[]) => void} campaign
 * @property {(name: string, value: string, options: number[]) => Candidate | Failure} elector
 * @property {(number: number, candidate: Candidate) => void} nextTerm
 * @property {(number: number, key: string, watch?: object) => void} status
 * @property {(number: number, json: string, lease?: number) => void} adopt
 * @property {(number: number, key: string, acquire: number | undefined, limit?: number) => void} position
 * @property {(number: number, key: string, token: bigint) => void} releaseToken
 * @property {(number: number, unresolved: object, timeout: number) => void} verify
 * @property {(number: number, timeout: number) => void} waitReady
 * @property {(number: number, ticket: number, lease: number) => void} renew
 * @property {(number: number) => void} close
 * @property {() => void} free
 * @property {(ticket: number, upTo?: number) => Problem} watch
 * @property {(ticket: number, isLossOnly: boolean) => Failure | null} loss
 * @property {(ticket: number) => Failure | null} enter
 * @property {(ticket: number, operation: number) => Failure | null} endAfterClose
 * @property {(ticket: number) => void} enterIfHeld
 * @property {(ticket: number) => void} requestStop
 * @property {(ticket: number) => void} letExpire
 * @property {(ticket: number) => number} remaining
 * @property {(ticket: number) => [key: string, token: bigint, owner: bigint, share: LockShare | null][]} locks
 * @property {(ticket: number) => number[] | Failure} detach
 * @property {(ticket: number) => boolean} collect
 * @property {(ticket: number) => void} forget
 * @property {() => Connection[]} connections
 * @property {(alive: boolean) => void} keepAlive
 * @property {(on: boolean) => void} subscribe
 * @property {() => CoreEvent[]} events
 * @property {(on: boolean) => void} subscribeToLogs
 * @property {() => import('./channels.js').LogMessage[]} logs
 *
 * @typedef {Omit<import('./channels.js').LockMessage, 'client' | 'token'> & { kind: string, token: bigint, call?: number, count: number }} CoreEvent
 *
 * @typedef {object} Candidate
 * @property {() => Failure | null} start
 * @property {() => void} stop
 * @property {() => boolean} isStopped
 * @property {() => bigint | null} token
 *
 * @typedef {object} Granted
 * @property {bigint} token
 * @property {bigint} owner
 * @property {string | undefined} [domain]
 * @property {LockShare} [share]
 * @property {string} [warning]
 *
 * @typedef {object} LockShare
 * @property {bigint} generation
 * @property {number} slot
 * @property {number} limit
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
 * @property {string | undefined} [key]
 * @property {bigint | undefined} [owner]
 * @property {bigint | undefined} [token]
 * @property {Failure[]} [others]
 * @property {string} [reason]
 * @property {object} [unresolved]
 */

const { name, version } = require('../package.json');
const { addonUrl } = require('./assets.js');
const { fileURLToPath, filename, fs, path, requireExternal } = require('./host.js');
const { PREBUILT, platform } = require('./platforms.js');

/** @returns {Native} */
function load() {
  const suffix = platform();
  const file = `ticketing.${suffix}.node`;
  const directory = path.dirname(filename);
  const built = [path.join(directory, '..', file), path.join(directory, file)].find(fs.existsSync);
  if (built !== undefined) {
    try {
      return requireExternal(built);
    } catch (error) {
      const message = `cannot load the native addon (${error}); replace it with one built or installed on the platform that runs the program`;
      throw new Error(message, { cause: error });
    }
  }
  if (PREBUILT.includes(suffix)) {
    try {
      return loadPackage(suffix);
    } catch (error) {
      // A renamed package is usually imported as `ticketing`, through an alias that a bundle cannot detect.
      const names = [...new Set(['ticketing', name])].join("', '");
      const message =
        `cannot load the native addon package ${name}-${suffix}. ` +
        'It is an optional dependency: install without --omit=optional, on the platform that runs the program. ' +
        "With tarballs, install the platform's tarball too. " +
        `In Next.js, set serverExternalPackages: ['${names}'] in next.config.js. ` +
        `With another bundler, copy ${file} next to the bundle`;
      throw new Error(message, { cause: error });
    }
  }
  throw new Error(
    `ticketing has no prebuilt native addon for ${suffix} (available: ${PREBUILT.join(', ')}). ` +
      'To build from source, see "Node.js" in CONTRIBUTING.md in the repository',
  );
}

/**
 * @param {string} suffix
 * @returns {Native}
 */
function loadPackage(suffix) {
  try {
    return requireExternal(`${name}-${suffix}`);
  } catch (error) {
    // Turbopack replaces `__filename` with a placeholder, from which no package resolves.
    const url = addonUrl(suffix);
    if (url?.protocol !== 'file:') throw error;
    return requireExternal(fileURLToPath(url.href));
  }
}

const native = load();
if (native.constants().version !== version) {
  throw new Error(`version mismatch: ${name} ${version}, native addon ${native.constants().version}; reinstall both`);
}

module.exports = native;
