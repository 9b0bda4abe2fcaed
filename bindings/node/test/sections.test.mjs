// Critical sections start with enough lease time left, and their outcome reaches the caller.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { transform } from 'esbuild';

import { TicketInsufficientLease, TicketNotHeld } from '../index.mjs';
import { busy, failure, run, start, startServer, until, warnings } from './support.mjs';

test('a grant that ages while the event loop is blocked is released if too little lease remains', async (t) => {
  const broker = await start(t);
  const options = { lease: 60, minRemaining: 59 };
  const variants = {
    acquire: () => broker.acquire('k', options),
    withLock: () => broker.withLock('k', options, () => 'the callback ran'),
    'expired lease': () => broker.acquire('k', { lease: 1 }),
  };
  for (const [name, acquire] of Object.entries(variants)) {
    // This lease expires while the event loop is blocked, which grants the lock to the next waiter.
    (await broker.acquire('k', { lease: 1 })).detach();
    const late = failure(acquire());
    const behind = broker.acquire('k');
    await until('both acquires are queued', async () => (await behind.place()).waiters === 2);
    behind.cancel();
    await failure(behind);
    busy(3);
    const error = await late;
    assert.ok(error instanceof TicketInsufficientLease, `${name}: ${error}`);
    assert.equal(error.key, 'k');
    // The late grant was released.
    await (await broker.acquire('k')).release();
  }
});

test('blocking on one ticket does not deliver the next one with too little lease left', async (t) => {
  const broker = await start(t);
  // The first grant must pass the check even if it arrives a second late.
  const options = { lease: 60, minRemaining: 58 };
  const work = () => busy(2.5);
  const acquires = ['a', 'b'].map((key) => broker.acquire(key, options).then(work));
  const sections = ['c', 'd'].map((key) => broker.withLock(key, options, work));
  // Block briefly, so that all grants arrive in one batch.
  setImmediate(busy, 0.3);
  const outcomes = await Promise.allSettled([...acquires, ...sections]);
  const errors = outcomes.filter(({ status }) => status === 'rejected').map(({ reason }) => reason);
  assert.equal(errors.length, 3);
  for (const error of errors) assert.ok(error instanceof TicketInsufficientLease, String(error));
});

test('withLock settles with the outcome of its callback, and a failed release is a warning', async (t) => {
  const broker = await start(t);
  const emitted = warnings(t);
  const late = () => sleep(1500, 'sold');
  const thrown = new Error('inside');
  const lateAndFailing = async () => {
    await late();
    throw thrown;
  };

  assert.equal(await broker.withLock('a', { lease: 1 }, late), 'sold');
  assert.equal(await failure(broker.withLock('b', { lease: 1 }, lateAndFailing)), thrown);
  assert.ok((await failure(broker.withLock('c', { lease: 1, throwOnReleaseError: true }, late))) instanceof TicketNotHeld);
  assert.equal(await failure(broker.withLock('d', { lease: 1, throwOnReleaseError: true }, lateAndFailing)), thrown);

  // Warnings are emitted on the next tick.
  await until('three warnings', () => emitted.length === 3);
  assert.deepEqual(emitted.map(({ name, code, cause }) => [name, code, cause.code, cause.key]), [
    ['TicketWarning', 'TICKETING_RELEASE_FAILED', 'not_held', 'a'],
    ['TicketWarning', 'TICKETING_RELEASE_FAILED', 'not_held', 'b'],
    ['TicketWarning', 'TICKETING_RELEASE_FAILED', 'not_held', 'd'],
  ]);
  for (const { message, cause } of emitted) assert.ok(message.includes(cause.message), message);
  const failed = emitted.map(({ message }) => message.includes('release failed after the critical section threw'));
  assert.deepEqual(failed, [false, true, true]);
});

test('await using preserves the outcome of its block', async (t) => {
  const { addr } = await startServer(t);
  const { code } = await transform(
    `
      async function sell(options, section) {
        await using ticket = await broker.acquire('k', { lease: 1, ...options });
        await new Promise((resolve) => setTimeout(resolve, 1500));
        return section();
      }
      const report = (promise) => promise.then((value) => console.log(value), (error) => console.log(error.name));
      const stale = () => { throw Object.assign(new Error('inside'), { name: 'StaleToken' }); };
      await report(sell({}, () => 'sold'));
      await report(sell({}, stale));
      await report(sell({ throwOnReleaseError: true }, () => 'sold'));
    `,
    { target: 'node20' },
  );
  const head = `import { TicketBroker } from './index.mjs'; const broker = TicketBroker.connect(${JSON.stringify(addr)});`;
  const { text } = await run(t, head + code, { args: ['--no-warnings'] });
  assert.equal(text, 'sold\nStaleToken\nTicketNotHeld');
});
