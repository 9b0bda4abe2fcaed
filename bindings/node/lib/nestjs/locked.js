'use strict';

/**
 * Options for `Locked`: those of `hold`, with its default `wait` of 60 s and `lease` of 30 s. An acquire that gets no
 * response is always resolved.
 *
 * On the `process` method of a BullMQ processor, `wait` defaults to 0, because the job is delayed instead. If the first
 * argument of another method is a BullMQ job, `wait` defaults to 60 s more than the lease, and at most 255 s. With a
 * `holdAtLeast` above 250 s, that wait and the wait of a retry under `skip` are 5 s more than the minimum, and at most 24 h.
 *
 * @typedef {HoldOptions & Skipping & Pick<AcquireOptions, 'resolve'>} LockedOptions
 */

/**
 * The contention option of `Locked`.
 *
 * @typedef {object} Skipping
 * @property {boolean | undefined} [skip] Resolves to `undefined` if the lock is held, instead of rejecting with
 *   `TicketTimeout`. `wait` then defaults to 0. Default: `true` for a `Cron` method, otherwise `false`. A retried or
 *   stalled BullMQ job, as the first argument, is never skipped: it waits for up to 255 s.
 */

/**
 * A decorator for a method that returns a promise.
 *
 * @typedef {<M extends (...args: any[]) => Promise<unknown>>(
 *   prototype: object, name: string | symbol, descriptor: TypedPropertyDescriptor<M>,
 * ) => void} AsyncMethodDecorator
 */

/**
 * The options of `Locked`, with the durations that this module computes with in seconds.
 *
 * @typedef {LockedOptions & { wait: number | undefined, lease: number, holdAtLeast: number | undefined }} ValidOptions
 */

/**
 * @import { AcquireOptions, HoldOptions } from '../params.js'
 * @import { Ticket } from '../ticket.js'
 * @import { Schedule } from './schedule.js'
 */

const { TicketBroker, keyFor } = require('../broker.js');
const { TicketInvalidInput } = require('../errors.js');
const { claimFiring } = require('../firing.js');
const { AsyncLocalStorage } = require('../host.js');
const input = require('../input.js');
const { lazyKind, lazyMessage, warnOfLazyResult } = require('../lazy.js');
const { HOLD_OPTIONS, checkBlock } = require('../params.js');
const { Drain, drains } = require('./drain.js');
const { delayJob, isJobEntry } = require('./jobs.js');
const { Inject, StreamableFile } = require('./peers.js').loadNest();
const { injectSchedulerRegistry, readSchedule } = require('./schedule.js');

// In seconds.
const MAX_LEASE = 250;
const MAX_WAIT = 24 * 3600;
const RETRY_MARGIN = 5;
const DEFAULT_LEASE = 30;
const DEFAULT_WAIT = 60;

const tickets = new AsyncLocalStorage();

/**
 * Runs an async method of a provider or controller under an auto-renewed lock. `key` is a key, or a function of the
 * method's arguments whose result is passed through `keyFor`. Locks are not reentrant. Put this above a transaction
 * decorator, so that the commit precedes the release.
 *
 * Invalid arguments throw `TypeError` or `TicketInvalidInput` at startup. The method rejects like `hold`, which
 * includes `TicketNotHeld` after a loss. A method that returns an `Observable` or a generator rejects with `TypeError`,
 * because that work would run unlocked. A stream, or a `StreamableFile` with one, causes a warning for the same reason.
 *
 * On a `Cron` method, each firing runs in at most one replica if you follow these rules:
 *
 * - Set `skip`, and a `holdAtLeast` above the clock skew between replicas. Startup fails unless it is below the schedule's
 *   shortest interval, which daylight saving time can shorten by an hour. If `CronJob.setTime()` later makes the interval
 *   too short, the option is ignored, with a warning.
 * - Give the job a `name` if its class or method name can differ between replicas. Each firing is claimed for 60 s by
 *   locking a key with that name, which depends on the private metadata of `Cron`. A firing can repeat only if a replica is
 *   later than that, or if the servers lose their state. A direct call counts as the latest firing.
 *
 * `Interval` fails the startup, because it fires at different times in each replica. Use `Cron` or an elector.
 *
 * On the `process` method of a BullMQ processor, a job that cannot get its lock is delayed by 2.5 to 7.5 s, which consumes
 * no attempt. That covers contention, an outage and a shutdown. With `skip`, and on other methods, including
 * `super.process`, no job is delayed.
 *
 * - A key can be idle while its jobs are delayed, so `{ wait: 1 }` drains a burst for one key faster. If other callers
 *   always wait for the key, a job that does not wait can starve, so give it their `wait`.
 * - Each delay counts against the worker's `maxStartedAttempts`, so leave that option unset.
 * - A job that has started is never delayed, because its code would run again. A failed attempt keeps its lock for the rest
 *   of `holdAtLeast`, and the retry cannot start before then.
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
        const schedule = labelled(label, () => readSchedule(this[name], job, { ...lockOptions, skip }));
        Object.defineProperty(this, state, { value: { broker, schedule, drain: drains.get(broker) ?? new Drain() }, configurable: true });
      },
    });
    injectSchedulerRegistry(prototype);

    /** @type {(this: any, ...args: any[]) => Promise<unknown>} */
    const locked = async function (...args) {
      if (!this?.[state]) throw new TypeError(`@Locked ${label}: call it on an instance that NestJS created from a class provider`);
      /** @type {{ broker: TicketBroker, schedule?: Schedule, drain: Drain }} */
      const { broker, schedule, drain } = this[state];
      const lockKey = typeof key === 'string' ? key : keyFor(input.text(`@Locked ${label}: the result of key`, key(...args)));
      const firing = schedule?.currentFiring(this);
      const options = firing ? { ...lockOptions, holdAtLeast: firing.holdAtLeast } : lockOptions;
      const skips = skip ?? Boolean(firing);
      let canDelay = !skips && isJobEntry(this, prototype, name, args[0]);
      try {
        return await drain.run(label, async (call) => {
          if (firing && !(await claimFiring(broker, `${lockKey}:${firing.name}`))) return undefined;
          const run = async (/** @type {Ticket} */ ticket) => {
            call.enter(ticket);
            // A job that started after the stop request of a shutdown would only fail, and spend its attempt.
            if (canDelay) ticket.signal.throwIfAborted();
            canDelay = false;
            return checkResult(method, label, await tickets.run(ticket, () => method.apply(this, args)));
          };
          if (!skips) {
            const wait = options.wait ?? (canDelay ? 0 : defaultWait(options, args[0]));
            return await broker.hold(lockKey, { ...options, wait }, run);
          }
          if (!isRetry(args[0])) return (await broker.tryHold(lockKey, options, run)).value;
          return await broker.hold(lockKey, { ...options, wait: Math.max(options.wait ?? 0, retryWait(options)) }, run);
        });
      } catch (error) {
        // Invalid input would fail in the same way after every delay.
        if (!canDelay || error instanceof TicketInvalidInput) throw error;
        return await delayJob(label, error, args);
      }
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

/** @type {(key: unknown, options: LockedOptions, method: Function) => ValidOptions} Also applies the defaults. */
function validate(key, options, method) {
  if (typeof key !== 'string' && typeof key !== 'function') throw input.typeError('key', 'a string or a function', key);
  if (typeof key === 'string' && /[#$]\{/.test(key)) {
    throw new TicketInvalidInput(`key "${key}" is not interpolated; pass a function of the method's arguments`);
  }
  if (typeof key === 'string' && keyFor(key) !== key) {
    throw new TicketInvalidInput(`key ${JSON.stringify(key)} is empty, too long or contains whitespace; pass it through keyFor()`);
  }
  input.options('options', options, [...HOLD_OPTIONS, 'resolve', 'skip']);
  const { skip, resolve, lease = DEFAULT_LEASE, ...others } = options;
  if (skip !== undefined) input.flag('skip', skip);
  if (resolve !== undefined) input.flag('resolve', resolve);
  checkBlock({ ...others, lease }, method);
  const [wait, holdAtLeast] = [input.optionalSeconds('wait', others.wait), input.optionalSeconds('holdAtLeast', others.holdAtLeast)];
  return { ...others, wait, lease: input.seconds('lease', lease), holdAtLeast, skip };
}

/**
 * The wait of a running BullMQ job outlasts the lease of a crashed holder. Such a job cannot be delayed, and BullMQ attempts
 * it once by default, so a timeout would fail it permanently.
 *
 * @type {(options: ValidOptions, job: any) => number}
 */
function defaultWait(options, job) {
  if (!(job?.attemptsStarted > 0)) return DEFAULT_WAIT;
  return Math.min(Math.max(options.lease, options.holdAtLeast ?? 0) + DEFAULT_WAIT, retryWait(options));
}

/** @type {(options: ValidOptions) => number} Returns a wait that outlasts the longest lease and the minimum hold. */
function retryWait({ holdAtLeast = 0 }) {
  return Math.min(Math.max(MAX_LEASE, holdAtLeast) + RETRY_MARGIN, MAX_WAIT);
}

/**
 * Whether this is a later attempt of a BullMQ job. An earlier attempt may still hold the lock, through `holdAtLeast` or
 * the lease of a crashed worker, and a skip would record the job as completed.
 *
 * @param {any} job
 */
function isRetry(job) {
  return job?.attemptsStarted > 1;
}

/** @type {(method: Function, label: string, result: any) => unknown} NestJS consumes a result after the method has returned it. */
function checkResult(method, label, result) {
  const kind = lazyKind(result);
  if (kind && kind !== 'stream') throw new TypeError(lazyMessage(`@Locked ${label}`, kind));
  // A file that was created from a buffer is complete.
  if (StreamableFile && result instanceof StreamableFile && result.getStream().readableLength !== result.getHeaders().length) {
    warnOfLazyResult(method, `@Locked ${label}`, 'stream');
  }
  return result;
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
