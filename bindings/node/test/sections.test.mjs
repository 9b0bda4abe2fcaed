// What is done under a lock: it begins with enough of the lease, and what it came to is what its caller gets.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { transform } from 'esbuild';

import { TicketInsufficientLease, TicketNotHeld } from '../index.mjs';
import { busy, failure, run, start, startServer, until, warnings } from './support.mjs';

test('a grant that came while the event loop was busy is given back, if too little is left of it', async (t) => {
  const broker = await start(t);
  const wishes = { lease: 60, minRemaining: 59 };
  const ways = {
    acquire: () => broker.acquire('k', wishes),
    withLock: () => broker.withLock('k', wishes, () => 'it was entered'),
    'a lease that is over': () => broker.acquire('k', { lease: 1 }),
  };
  for (const [name, acquire] of Object.entries(ways)) {
    // Its end grants the lock to the next one in the middle of what keeps this thread busy.
    (await broker.acquire('k', { lease: 1 })).detach();
    const late = failure(acquire());
    const behind = broker.acquire('k');
    await until('both wait', async () => (await behind.place()).waiters === 2);
    behind.cancel();
    await failure(behind);
    busy(3);
    const error = await late;
    assert.ok(error instanceof TicketInsufficientLease, `${name}: ${error}`);
    assert.equal(error.key, 'k');
    // It was given back.
    await (await broker.acquire('k')).release();
  }
});

test('whoever is busy with one ticket does not make the next one old', async (t) => {
  const broker = await start(t);
  // The first one must be fresh enough, also where it comes a second late.
  const wishes = { lease: 60, minRemaining: 58 };
  const work = () => busy(2.5);
  const acquires = ['a', 'b'].map((key) => broker.acquire(key, wishes).then(work));
  const sections = ['c', 'd'].map((key) => broker.withLock(key, wishes, work));
  // So that all come at once.
  setImmediate(busy, 0.3);
  const outcomes = await Promise.allSettled([...acquires, ...sections]);
  const errors = outcomes.filter(({ status }) => status === 'rejected').map(({ reason }) => reason);
  assert.equal(errors.length, 3);
  for (const error of errors) assert.ok(error instanceof TicketInsufficientLease, String(error));
});

test('withLock ends as its section does, and a release that fails is a warning', async (t) => {
  const broker = await start(t);
  const heard = warnings(t);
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

  // They are told in the next turn.
  await until('three warnings', () => heard.length === 3);
  assert.deepEqual(heard.map(({ name, code, cause }) => [name, code, cause.code, cause.key]), [
    ['TicketWarning', 'TICKETING_RELEASE_FAILED', 'not_held', 'a'],
    ['TicketWarning', 'TICKETING_RELEASE_FAILED', 'not_held', 'b'],
    ['TicketWarning', 'TICKETING_RELEASE_FAILED', 'not_held', 'd'],
  ]);
  for (const { message, cause } of heard) assert.ok(message.includes(cause.message), message);
  const failed = heard.map(({ message }) => message.includes('failed, and so did its release'));
  assert.deepEqual(failed, [false, true, true]);
});

test('await using ends as its block does', async (t) => {
  const { addr } = await startServer(t);
  const { code } = await transform(
    `
      async function sell(options, section) {
        await using ticket = await broker.acquire('k', { lease: 1, ...options });
        await new Promise((resolve) => setTimeout(resolve, 1500));
        return section();
      }
      const told = (promise) => promise.then((value) => console.log(value), (error) => console.log(error.name));
      const stale = () => { throw Object.assign(new Error('inside'), { name: 'StaleToken' }); };
      await told(sell({}, () => 'sold'));
      await told(sell({}, stale));
      await told(sell({ throwOnReleaseError: true }, () => 'sold'));
    `,
    { target: 'node20' },
  );
  const head = `import { TicketBroker } from './index.mjs'; const broker = TicketBroker.connect(${JSON.stringify(addr)});`;
  const { text } = await run(t, head + code, { args: ['--no-warnings'] });
  assert.equal(text, 'sold\nStaleToken\nTicketNotHeld');
});
