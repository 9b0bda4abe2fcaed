// The protected work of every subject.

import { existsSync, openSync, writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

export const { CASE, KEY, REPORT, TICKETING_SERVERS, TICKETING_CLIENT_SECRET_FILE } = process.env;
export const lease = Number(process.env.LEASE);
export const clientOptions = { addrs: TICKETING_SERVERS, secretFile: TICKETING_CLIENT_SECRET_FILE, drainTimeout: CASE === 'hang' ? 2 : 25 };

const descriptor = openSync(REPORT, 'a');
let hasStarted = false;

// The exit of the process must not be what releases the lock.
setInterval(() => {}, 60_000);

export function report(event, time = Date.now()) {
  writeSync(descriptor, `${time} ${event}\n`);
}

export const isGo = () => existsSync(`${REPORT}.go`);

export async function go() {
  while (!isGo()) await sleep(50);
}

/** Returns a function that checks and reports the state. It retains the signals, as a callback does. */
export function stepper({ signal, lossSignal }) {
  return () => {
    const time = Date.now();
    const state = lossSignal.aborted ? 'lost' : signal.aborted ? 'stop' : 'held';
    report(`step ${state}`, time);
    return state;
  };
}

async function worker(ticket, isFinished) {
  const step = stepper(ticket);
  for (let state; (state = step()), CASE === 'hang' || (state !== 'lost' && !isFinished(state)); ) await sleep(50);
  report('done');
}

/** Runs the case in the first block or term. `subtask` ends it from within. */
export async function work(ticket, subtask = () => ticket.stepDown()) {
  if (hasStarted) return;
  hasStarted = true;
  report('start');
  const untilSignal = () => worker(ticket, (state) => state === 'stop');
  let stepsAfterStop = 0;
  switch (CASE) {
    case 'failure':
      return Promise.all([untilSignal(), go().then(() => Promise.reject(new Error('failed')))]);
    case 'exit':
      return Promise.all([untilSignal(), go().then(() => process.exit(3))]);
    case 'subtask':
      return Promise.all([untilSignal(), go().then(subtask)]);
    case 'cancel':
    case 'sigterm':
      return worker(ticket, (state) => state === 'stop' && ++stepsAfterStop > 20);
    default:
      return worker(ticket, isGo);
  }
}

/** Shuts down as the guide's service does. */
export function exitOnSigterm(broker, stopSchedule = () => {}) {
  process.on('SIGTERM', async () => {
    await stopSchedule();
    await broker.close();
    process.exit();
  });
}
