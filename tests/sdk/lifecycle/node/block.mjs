import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync, writeSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { Worker } from 'node:worker_threads';

import { fromEnv } from '../../../../bindings/node/index.mjs';
import { CASE, KEY, clientOptions, exitOnSigterm, go, isGo, lease, report, stepper, work } from './work.mjs';

const STDIO = [0, 1, 2];
const call = process.argv[2] ?? 'block';

/** Node.js has no `fork`. */
async function runChild() {
  report('fork');
  const [code] = await once(spawn('sleep', ['0.2'], { cwd: '/', stdio: 'ignore' }), 'exit');
  report(code === 0 ? 'child ok' : `child error ${code}`);
}

async function runChildren() {
  while (!isGo()) await runChild();
}

/** Node.js has no `dup2`, but `open` returns the lowest free descriptor. */
function redirectStdio() {
  for (const descriptor of STDIO) {
    try {
      closeSync(descriptor);
    } catch {
      // It is still closed, unless the client has taken it.
    }
    writeSync(openSync('/dev/null', 'r+'), 'output\n');
  }
}

/** Blocks the event loop until the lock is lost, while threads occupy the other cores. */
async function compute(ticket) {
  const threads = Array.from({ length: availableParallelism() }, () => new Worker('for (;;);', { eval: true }));
  await Promise.all(threads.map((thread) => once(thread, 'online')));
  report('start');
  for (const step = stepper(ticket); step() !== 'lost'; ) {
    for (const end = Date.now() + 50; Date.now() < end; );
  }
  report('done');
  await Promise.all(threads.map((thread) => thread.terminate()));
}

async function section(ticket) {
  if (CASE === 'busy') return compute(ticket);
  if (CASE === 'stdio') redirectStdio();
  if (CASE === 'privileges') process.setuid(65534);
  if (CASE === 'privileges') await runChild();
  // A promise cannot be cancelled, so the caller requests a stop.
  if (CASE === 'cancel') void go().then(() => ticket.stepDown());
  await Promise.all([work(ticket, () => broker.close()), CASE === 'fork' && runChildren()]);
}

const calls = {
  block: () => broker.hold(KEY, { lease }, section),
  async unscoped() {
    const ticket = await broker.hold(KEY, { lease });
    try {
      await section(ticket);
    } catch (error) {
      // The ticket cannot see the failure.
      ticket.stepDown();
      throw error;
    } finally {
      await ticket.release();
    }
  },
};

function outcome(name, block) {
  return block.then(() => report(`${name} ok`), ({ message }) => report(`${name} error ${message}`));
}

if (CASE === 'stdio') for (const descriptor of STDIO) closeSync(descriptor);
const drainTimeout = CASE === 'subtask' ? 2 : clientOptions.drainTimeout;
const broker = fromEnv({ drainTimeout });
if (CASE === 'fork') await runChild();
exitOnSigterm(broker);
await outcome('result', calls[call]());
const next = CASE === 'subtask' ? fromEnv() : broker;
await outcome('again', next.hold(`${KEY}.again`, () => {}));
