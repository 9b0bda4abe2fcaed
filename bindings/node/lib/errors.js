'use strict';

// One base class, and one subclass per error kind. Each kind calls for different handling by the caller.

/**
 * @import { Duration } from './input.js'
 * @import { Failure } from './native.js'
 * @import { Ticket } from './ticket.js'
 *
 * @typedef {(unresolved: object, timeout: Duration) => Promise<Ticket | null>} Verify
 */

// scripts/types.mjs narrows this type to the codes of the subclasses.
/**
 * The error kinds, which have the same names in every language.
 *
 * @typedef {string} TicketErrorCode
 */

/**
 * Why a lock was lost; see docs/reference/errors.md. The names are the same in every language, and later versions may add more.
 *
 * @typedef {'time_limit' | 'lease_expiring' | 'renewal_rejected' | 'renewal_unconfirmed' | 'not_held' | 'closed' |
 *   'revoked' | (string & {})} LossReason
 */

/**
 * The context of an error.
 *
 * @typedef {object} TicketErrorAbout
 * @property {string | undefined} [key]
 * @property {bigint | undefined} [owner]
 * @property {bigint | undefined} [token]
 * @property {LossReason | undefined} [reason]
 * @property {readonly TicketError[] | undefined} [others]
 */

const { transientKinds } = require('./native.js').constants();

/**
 * The base class of all Ticketing errors. No lock was acquired, unless the subclass says that the outcome is unknown.
 *
 * @abstract
 */
class TicketError extends Error {
  /**
   * The error kind.
   *
   * @readonly
   * @type {TicketErrorCode}
   */
  // @ts-expect-error: each subclass initializes it
  code;
  #others;

  /**
   * @param {string} message
   * @param {TicketErrorAbout} [about]
   */
  constructor(message, about = {}) {
    super(message);
    const { key, owner, token, reason, others = [] } = about;
    this.#others = others;
    if (key !== undefined) {
      /**
       * The requested key, if it is valid.
       *
       * @readonly
       */
      this.key = key;
    }
    if (owner !== undefined) {
      /**
       * The owner ID that identifies the acquire to the server.
       *
       * @readonly
       */
      this.owner = owner;
    }
    if (token !== undefined) {
      /**
       * The fencing token of the failed renewal or release.
       *
       * @readonly
       */
      this.token = token;
    }
    if (reason !== undefined) {
      /**
       * Why the lock was lost, if this error reports a loss.
       *
       * @readonly
       */
      this.reason = reason;
    }
  }

  /** Whether the same call may succeed later, without a change to the program or its configuration. */
  get transient() {
    return transientKinds.includes(this.code);
  }

  /** The errors for the other locks of a multi-lock call. */
  get others() {
    return this.#others;
  }

  /**
   * Returns plain data for `JSON.stringify`, with 64-bit integers as strings.
   *
   * @returns {object}
   */
  toJSON() {
    const { name, code, message, key, reason } = this;
    const others = this.others.length > 0 ? this.others : undefined;
    return { name, code, message, key, owner: this.owner?.toString(), token: this.token?.toString(), reason, others };
  }
}

/** The wait timed out in the queue. The lock was not acquired. */
exports.TicketTimeout = class TicketTimeout extends TicketError {
  /** @readonly */
  code = 'timeout';
};

/** The server is at a limit or is not the leader. The lock was not acquired, or the lease was not renewed. */
exports.TicketBusy = class TicketBusy extends TicketError {
  /** @readonly */
  code = 'busy';
};

/**
 * No leader was reachable in time. An acquire may have been sent, but is safe to retry: a late grant is released or
 * expires. For a renewal, the outcome is unknown.
 */
exports.TicketNotConnected = class TicketNotConnected extends TicketError {
  /** @readonly */
  code = 'not_connected';
};

/** The acquire was sent and its outcome is unknown. Do not enter the critical section. */
exports.TicketIndeterminate = class TicketIndeterminate extends TicketError {
  /** @readonly */
  code = 'indeterminate';
  /** @type {((timeout: Duration) => Promise<Ticket | null>) | undefined} */
  #verifier;

  /**
   * Creates an error whose `verify` method calls `verifier`.
   *
   * @internal
   * @param {(timeout: Duration) => Promise<Ticket | null>} verifier
   * @param {string} message
   * @param {TicketErrorAbout} about
   */
  static withVerifier(verifier, message, about) {
    const error = new TicketIndeterminate(message, about);
    error.#verifier = verifier;
    return error;
  }

  /**
   * Queries the leader for the outcome, for up to `timeout` (default 5 s). Resolves to a ticket if the lock is
   * held, or to `null` if it was not acquired and never will be.
   *
   * Rejects with `TicketIndeterminate` if the outcome is still unknown. The call can then be retried.
   *
   * @param {Duration} [timeout]
   */
  async verify(timeout = 5) {
    if (this.#verifier === undefined) throw new exports.TicketInvalidInput('cannot verify: this error did not come from an acquire', this);
    return this.#verifier(timeout);
  }
};

/** The grant arrived with too little lease time left, and was released. */
exports.TicketInsufficientLease = class TicketInsufficientLease extends TicketError {
  /** @readonly */
  code = 'insufficient_lease';
};

/**
 * The lock is not held with this token: the lease expired, or the lock was already released. Another client may have
 * acquired it since.
 *
 * As the reason of an aborted signal, it can also mean that the lease is about to expire.
 */
exports.TicketNotHeld = class TicketNotHeld extends TicketError {
  /** @readonly */
  code = 'not_held';
};

/** The release was not confirmed in time. At worst, the lock is held until its lease expires. */
exports.TicketReleaseUnconfirmed = class TicketReleaseUnconfirmed extends TicketError {
  /** @readonly */
  code = 'release_unconfirmed';
};

/** The server rejected the credential, or denied access to the key. */
exports.TicketAuthError = class TicketAuthError extends TicketError {
  /** @readonly */
  code = 'auth';
};

/** TLS setup failed, or the certificate is untrusted. */
exports.TicketTlsError = class TicketTlsError extends TicketError {
  /** @readonly */
  code = 'tls';
};

/** The server's fencing domain differs from the expected one. */
exports.TicketWrongDomain = class TicketWrongDomain extends TicketError {
  /** @readonly */
  code = 'wrong_domain';
};

/** An argument is invalid. Nothing was sent. */
exports.TicketInvalidInput = class TicketInvalidInput extends TicketError {
  /** @readonly */
  code = 'invalid_input';
};

/** The client has too many pending requests. Nothing was sent. */
exports.TicketClientCapacity = class TicketClientCapacity extends TicketError {
  /** @readonly */
  code = 'client_capacity';
};

/** The client is closed. */
exports.TicketClosed = class TicketClosed extends TicketError {
  /** @readonly */
  code = 'closed';
};

/** The server lacks a required protocol extension. */
exports.TicketUnsupported = class TicketUnsupported extends TicketError {
  /** @readonly */
  code = 'unsupported';
};

/** @type {Record<string, typeof TicketError>} Only the subclasses have been exported so far. */
const kinds = { .../** @type {object} */ (exports) };
const byCode = new Map(Object.values(kinds).map((Kind) => [new Kind('').code, Kind]));

for (const [name, { prototype }] of Object.entries({ TicketError, ...kinds })) {
  Object.defineProperty(prototype, 'name', { value: name, configurable: true, writable: true });
}

/**
 * Converts a failure from the addon to an error. `verify` resolves an indeterminate outcome.
 *
 * @type {(failure: Failure, verify?: Verify) => Error}
 */
function errorOf({ code, message, unresolved, others, ...context }, verify) {
  const about = { ...context, others: others?.map((other) => /** @type {TicketError} */ (errorOf(other))) };
  if (unresolved && verify) {
    return exports.TicketIndeterminate.withVerifier((timeout) => verify(unresolved, timeout), message, about);
  }
  const Kind = byCode.get(code);
  // An internal bug has no error kind, because the caller cannot handle it.
  return Kind ? new Kind(message, about) : new Error(message);
}

/**
 * Rejects with the error for `failure`, with the awaiting functions in its stack trace.
 *
 * V8 records async frames only if the error is created in an async function whose promise is chained to theirs.
 * Chaining the returned promise to the caller's takes two microtask ticks.
 *
 * @type {(failure: Failure, verify?: Verify) => Promise<never>}
 */
async function fail(failure, verify) {
  await undefined;
  await undefined;
  throw errorOf(failure, verify);
}

exports.TicketError = TicketError;
exports.byCode = byCode;
exports.errorOf = errorOf;
exports.fail = fail;
