// The locked work of the examples. All replicas append to one file, which orders their events without a clock.

import { AsyncLocalStorage } from 'node:async_hooks';
import { appendFileSync, existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import { setTimeout as sleep } from 'node:timers/promises';

// NestJS passes no firing time, so record the second in which its scheduler fires. It may have its own copy of cron.
const { CronJob } = createRequire(import.meta.resolve('@nestjs/schedule'))('cron');
const tick = new AsyncLocalStorage();
const { fireOnTick } = CronJob.prototype;
CronJob.prototype.fireOnTick = function () {
  const seconds = [Math.floor(Date.now() / 1000)];
  const result = tick.run(seconds, () => fireOnTick.call(this));
  // A tick that spans two seconds may belong to either.
  seconds.push(Math.floor(Date.now() / 1000));
  return result;
};

const record = (event) => appendFileSync('history', `${JSON.stringify({ pid: process.pid, ...event })}\n`);

/** Takes a moment, or lasts as long as the file `hold` exists. */
export async function work(ticket, firing = tick.getStore().join('-')) {
  const isLong = existsSync('hold');
  record({ kind: 'start', firing, token: String(ticket.token), isLong });
  do await sleep(20);
  while (isLong && existsSync('hold') && !ticket.lossSignal.aborted);
  record({ kind: 'end' });
}
