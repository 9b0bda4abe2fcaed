'use strict';

// BullMQ attempts a job once by default, so a failed acquire would drop it. A job that waited for its lock instead would
// occupy a worker slot, and starve the jobs of other keys. A job that cannot get its lock therefore returns to the queue.

const { TicketClosed, TicketError } = require('../errors.js');
const { warn } = require('../warnings.js');
const { loadBullMq } = require('./peers.js');

const MEAN_DELAY_MS = 5000;

/**
 * Whether this call is the entry point of a BullMQ job: the `process` of a `WorkerHost`, which has the accessor `worker`.
 * Delaying the job from any other method would repeat the code that ran before the call.
 *
 * @param {object} instance
 * @param {object} prototype The prototype that declares the method.
 * @param {string | symbol} name
 * @param {any} job The first argument.
 */
function isJobEntry(instance, prototype, name, job) {
  if (name !== 'process' || !('worker' in prototype) || typeof job?.moveToDelayed !== 'function') return false;
  // An override has already started the job when it calls `super.process`.
  let owner = Object.getPrototypeOf(instance);
  while (owner && !Object.hasOwn(owner, name)) owner = Object.getPrototypeOf(owner);
  return owner === prototype;
}

/**
 * Returns a job that has not started to its queue, without consuming an attempt. Rejects with BullMQ's `DelayedError`.
 *
 * @param {string} label
 * @param {unknown} cause The reason why the job could not start.
 * @param {any[]} args The arguments of `process`.
 * @returns {Promise<never>}
 */
async function delayJob(label, cause, [job, token = job.token]) {
  const { DelayedError } = loadBullMq();
  // No failed job will reveal an error that needs an operator, such as a wrong secret.
  if (cause instanceof TicketError && !cause.transient && !(cause instanceof TicketClosed)) {
    warn('TICKETING_CLIENT', `@Locked ${label} delayed a job that could not start: ${cause.message}`, cause);
  }
  // Without the random factor, jobs that collided once would return together.
  await job.moveToDelayed(Date.now() + Math.round(MEAN_DELAY_MS * (0.5 + Math.random())), token);
  throw new DelayedError();
}

module.exports = { delayJob, isJobEntry };
