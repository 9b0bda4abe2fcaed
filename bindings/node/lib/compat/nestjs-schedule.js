'use strict';

// Reads the schedule that the decorators of `@nestjs/schedule` store on a method, under private metadata keys.

const { TicketInvalidInput, errorOf } = require('../errors.js');
const native = require('../native.js');
const { loadCron, loadSchedule } = require('../nestjs/peers.js');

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
 * @param {{ skip?: boolean | undefined, holdAtLeast?: number | undefined }} lockOptions
 * @returns {(() => string) | undefined}
 */
function firingNamer(method, methodName, { skip, holdAtLeast }) {
  const { getMetadata } = /** @type {any} */ (Reflect);
  if (getMetadata('SCHEDULE_INTERVAL_OPTIONS', method)) {
    throw new TicketInvalidInput('@Interval fires at different times in each replica; use @Cron or an elector');
  }
  const options = getMetadata('SCHEDULE_CRON_OPTIONS', method);
  if (options?.cronTime === undefined) {
    if ((skip && holdAtLeast) || !hasCronMetadata(method)) return undefined;
    throw new TicketInvalidInput('cannot read the schedule of @Cron; set skip and holdAtLeast to run each firing once');
  }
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

/** @type {(method: Function) => boolean} Whether the method has every metadata key that `Cron` sets, whatever their names. */
function hasCronMetadata(method) {
  const { getMetadataKeys, hasMetadata } = /** @type {any} */ (Reflect);
  const probe = { value() {} };
  loadSchedule()?.Cron('* * * * *')({}, 'probe', probe);
  const keys = getMetadataKeys(probe.value);
  return keys.length > 0 && keys.every((/** @type {unknown} */ key) => hasMetadata(key, method));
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
