'use strict';

// Reads the schedule that the decorators of `@nestjs/schedule` store on a method.

const { TicketInvalidInput, errorOf } = require('../errors.js');
const native = require('../native.js');
const { loadCron } = require('./peers.js');

// Intervals can be irregular. This many cover a full cycle of the seconds or minutes field.
const MAX_SAMPLES = 60;
// The parser throws if it has to search too far ahead.
const MAX_SAMPLED_MS = 86_400_000;

/**
 * Returns a function that names the current firing, identically in every replica, or `undefined` without a schedule.
 * Throws `TicketInvalidInput` if the schedule cannot be locked.
 *
 * @param {Function} method
 * @param {string} methodName Names a job that has no `name`, for which NestJS generates one per replica.
 * @param {number} [holdAtLeast]
 * @returns {(() => string) | undefined}
 */
function firingNamer(method, methodName, holdAtLeast) {
  const { getMetadata } = /** @type {any} */ (Reflect);
  if (getMetadata('SCHEDULE_INTERVAL_OPTIONS', method)) {
    throw new TicketInvalidInput('@Interval fires at different times in each replica; use @Cron or an elector');
  }
  const options = getMetadata('SCHEDULE_CRON_OPTIONS', method);
  if (!options) return undefined;
  const { cronTime, timeZone, utcOffset, name = methodName } = options;
  if (typeof cronTime !== 'string') return () => `${name}:${Number(cronTime)}`;

  const schedule = new (loadCron().CronTime)(cronTime, timeZone, utcOffset);
  if (holdAtLeast) {
    const failure = native.checkMinHold('holdAtLeast', holdAtLeast, shortestInterval(schedule));
    if (failure) throw errorOf(failure);
  }
  // The method is not passed its firing time, but the time of the next firing is equally unique.
  return () => `${name}:${Number(schedule.sendAt())}`;
}

/** @type {(schedule: any) => number} Returns the shortest of the next intervals, in seconds. */
function shortestInterval(schedule) {
  const first = schedule.sendAt();
  const intervals = [];
  for (let time = first; intervals.length < MAX_SAMPLES && time - first < MAX_SAMPLED_MS; ) {
    const next = schedule.getNextDateFrom(time);
    intervals.push((next - time) / 1000);
    time = next;
  }
  return Math.min(...intervals);
}

module.exports = { firingNamer };
