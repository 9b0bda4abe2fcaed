'use strict';

/**
 * Options for `Locked`: those of `withLock`, except that `keep` defaults to a day and `resolve` to `true`.
 *
 * @typedef {AcquireOptions & Keeping & Skipping} LockedOptions
 */

/**
 * The contention option of `Locked`.
 *
 * @typedef {object} Skipping
 * @property {boolean | undefined} [skip] Resolves to `undefined` if the lock is held, instead of rejecting with
 *   `TicketTimeout`. `wait` then defaults to 0. Default: `true` for a `Cron` method, otherwise `false`.
 */

/**
 * A decorator for a method that returns a promise.
 *
 * @typedef {<M extends (...args: any[]) => Promise<unknown>>(
 *   prototype: object, name: string | symbol, descriptor: TypedPropertyDescriptor<M>,
 * ) => void} AsyncMethodDecorator
 */

/**
 * @import { AcquireOptions, Keeping } from '../params.js'
 * @import { Ticket } from '../ticket.js'
 */

const { TicketBroker, keyFor } = require('../broker.js');
const { firingNamer } = require('../compat/nestjs-schedule.js');
const { TicketInvalidInput } = require('../errors.js');
const { claimFiring } = require('../firing.js');
const { AsyncLocalStorage, types } = require('../host.js');
const input = require('../input.js');
const { ACQUIRE_OPTIONS, checkBlock } = require('../params.js');
const { Inject } = require('./peers.js').loadNest();

// The server's default `--max-hold`.
const DEFAULT_KEEP = 24 * 3600;

const tickets = new AsyncLocalStorage();

/**
 * Runs an async method of a provider or controller under an auto-renewed lock. `key` is a key, or a function of the
 * method's arguments whose result is passed through `keyFor`. On a `Cron` method, set `skip` and `holdAtLeast`, so that
 * each firing runs in at most one replica.
 *
 * Invalid arguments throw `TypeError` or `TicketInvalidInput` at startup. The method rejects like `withLock`.
 *
 * @param {string | ((...args: any[]) => string)} key
 * @param {LockedOptions} [options]
 * @returns {AsyncMethodDecorator}
 */
function Locked(key, options = {}) {
  return (prototype, name, /** @type {PropertyDescriptor} */ descriptor) => {
    if (typeof prototype !== 'object' || typeof descriptor?.value !== 'function') {
      throw new TypeError('@Locked requires an instance method, and the compiler option experimentalDecorators');
    }
    const method = descriptor.value;
    const label = `${prototype.constructor.name}.${String(name)}`;
    const { skip, ...lockOptions } = labelled(label, () => validate(key, options, method));

    // Injection happens at startup, after all decorators have been applied, so their order does not matter.
    // NestJS prints the description if it cannot inject the client.
    const injection = Symbol('@Locked: import TicketingModule.forRoot()');
    const state = Symbol(label);
    Inject(TicketBroker)(prototype, injection);
    Object.defineProperty(prototype, injection, {
      set(broker) {
        const job = `${this.constructor.name}.${String(name)}`;
        const firing = labelled(label, () => firingNamer(this[name], job, { ...lockOptions, skip }));
        Object.defineProperty(this, state, { value: { broker, firing }, configurable: true });
      },
    });

    /** @type {(this: any, ...args: unknown[]) => Promise<unknown>} */
    const locked = async function (...args) {
      if (!this?.[state]) throw new TypeError(`@Locked ${label}: call it on an instance that NestJS created from a class provider`);
      const { broker, firing } = this[state];
      const lockKey = typeof key === 'string' ? key : keyFor(input.text(`@Locked ${label}: the result of key`, key(...args)));
      if (firing && !(await claimFiring(broker, `${lockKey}:${firing()}`))) return undefined;
      const run = async (/** @type {Ticket} */ ticket) => rejectLazy(label, await tickets.run(ticket, () => method.apply(this, args)));
      if (skip ?? firing) return (await broker.tryWithLock(lockKey, lockOptions, run)).value;
      return await broker.withLock(lockKey, lockOptions, run);
    };
    descriptor.value = copyMetadata(method, locked);
  };
}

/**
 * Returns the ticket of the innermost `Locked` method, for fencing and for its `signal`. Throws outside such a method.
 *
 * @returns {Ticket}
 */
function currentTicket() {
  const ticket = tickets.getStore();
  if (!ticket) throw new TypeError('currentTicket() must be called within a @Locked method');
  return ticket;
}

/** @type {(key: unknown, options: LockedOptions, method: Function) => LockedOptions} Also applies the defaults. */
function validate(key, options, method) {
  if (typeof key !== 'string' && typeof key !== 'function') throw input.typeError('key', 'a string or a function', key);
  if (typeof key === 'string' && /[#$]\{/.test(key)) {
    throw new TicketInvalidInput(`key "${key}" is not interpolated; pass a function of the method's arguments`);
  }
  if (typeof key === 'string' && keyFor(key) !== key) {
    throw new TicketInvalidInput(`key ${JSON.stringify(key)} is empty, too long or contains whitespace; pass it through keyFor()`);
  }
  input.options('options', options, [...ACQUIRE_OPTIONS, 'keep', 'skip']);
  const { skip, keep = DEFAULT_KEEP, resolve = true, ...others } = options;
  if (skip !== undefined) input.flag('skip', skip);
  checkBlock({ ...others, keep, resolve }, method);
  return { ...others, keep, resolve, skip };
}

/** @type {(label: string, result: any) => unknown} NestJS subscribes to an Observable after the method has returned it. */
function rejectLazy(label, result) {
  const isObservable = typeof result?.lift === 'function' && typeof result.subscribe === 'function';
  if (!isObservable && !types.isGeneratorObject(result)) return result;
  const remedy = isObservable ? 'return lastValueFrom(observable)' : 'iterate over the generator in the method';
  throw new TypeError(`@Locked ${label}: the result would do its work after the release; ${remedy}`);
}

/** @type {<T>(label: string, check: () => T) => T} Adds the method's name to a startup error. */
function labelled(label, check) {
  try {
    return check();
  } catch (/** @type {any} */ error) {
    throw new error.constructor(`@Locked ${label}: ${error.message}`);
  }
}

/** @type {(method: Function, wrapper: Function) => Function} NestJS finds routes and schedules by their metadata. */
function copyMetadata(method, wrapper) {
  const { getOwnMetadataKeys, getOwnMetadata, defineMetadata } = /** @type {any} */ (Reflect);
  for (const key of getOwnMetadataKeys(method)) defineMetadata(key, getOwnMetadata(key, method), wrapper);
  return Object.defineProperties(wrapper, { name: { value: method.name }, length: { value: method.length } });
}

module.exports = { Locked, currentTicket };
