// Critical sections start with enough lease time left, hold their lock until they end, and report their outcome.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { transform } from 'esbuild';
import ts from 'typescript';

import { Ticket, TicketClosed, TicketInsufficientLease, TicketNotHeld, TicketTimeout } from '../index.mjs';
import { Bridge } from '../lib/bridge.js';
import { busy, connect, failure, run, start, startServer, until, warnings } from './support.mjs';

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

test('a caller that awaits an acquire resumes before the next grant is checked', async (t) => {
  const broker = await start(t);
  const sell = async (key) => {
    await broker.acquire(key, { lease: 60, minRemaining: 58 });
    busy(2.5);
  };
  const sales = ['a', 'b'].map(sell);
  setImmediate(busy, 0.3);
  const outcomes = await Promise.allSettled(sales);
  assert.deepEqual(outcomes.map(({ reason }) => reason?.code).sort(), ['insufficient_lease', undefined]);
});

test('disposing the ticket inside withLock leaves the lock to the callback', async (t) => {
  const broker = await start(t);
  for (const dispose of [Symbol.dispose, Symbol.asyncDispose]) {
    await broker.withLock('k', async (ticket) => {
      await ticket[dispose]();
      await assert.rejects(broker.tryAcquire('k'), TicketTimeout);
    });
    await (await broker.tryAcquire('k')).release();
  }
});

test('withLock rejects a generator function, whose body would run after the release', async (t) => {
  const broker = await start(t);
  for (const generator of [function* () {}, async function* () {}]) {
    await assert.rejects(broker.withLock('k', generator), { name: 'TypeError', message: /generator/ });
  }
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
  await until('seven warnings', () => emitted.length === 7);
  const [losses, releases] = [true, false].map((isLoss) => emitted.filter(({ message }) => message.startsWith('lock was lost') === isLoss));
  assert.deepEqual(losses.map(({ message }) => message.match(/key="(.)".* reason="lease_expiring"/)[1]), ['a', 'b', 'c', 'd']);
  assert.deepEqual(releases.map(({ name, code, cause }) => [name, code, cause.code, cause.key]), [
    ['TicketWarning', 'TICKETING_RELEASE_FAILED', 'not_held', 'a'],
    ['TicketWarning', 'TICKETING_RELEASE_FAILED', 'not_held', 'b'],
    ['TicketWarning', 'TICKETING_RELEASE_FAILED', 'not_held', 'd'],
  ]);
  for (const { message, cause } of releases) assert.ok(message.includes(cause.message), message);
  const failed = releases.map(({ message }) => message.includes('release failed after the critical section threw'));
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

/** Compiles a function that uses `using`, which Node.js 20 cannot parse. */
async function compile(source, compiler = (text) => transform(text, { target: 'node20' })) {
  const { code } = await compiler(`async function block(broker, keys, section) { ${source} }`);
  return new Function(`${code}; return block;`)();
}

const tsc = (text) => ({ code: ts.transpile(text, { target: ts.ScriptTarget.ES2022 }) });

const BLOCKS = {
  withLock: (broker, keys, section) => broker.withLock(keys, (_, signal) => section(signal)),
  'withLock with keep': (broker, keys, section) => broker.withLock(keys, { keep: 3600 }, (_, signal) => section(signal)),
  'await using': await compile('await using held = await broker.acquireAll(keys); return await section(held.signal);'),
  'await using with tsc': await compile('await using held = await broker.acquireAll(keys); return await section(held.signal);', tsc),
  using: await compile('using held = await broker.acquire(keys[0]); return await section(held.signal);'),
};

for (const [name, block] of Object.entries(BLOCKS)) {
  test(`close notifies a block and releases its lock only when it ends: ${name}`, async (t) => {
    const broker = await start(t);
    const other = connect(t, broker.server.addr);
    const outside = await broker.acquire('outside');
    let closing;
    const result = await block(broker, ['k'], async (signal) => {
      closing = broker.close();
      assert.ok(signal.reason instanceof TicketClosed);
      assert.equal(signal.reason.reason, 'closed');
      // This shows that the shutdown has reached the tickets.
      await other.withLock(outside.key, () => {});
      assert.ok((await failure(other.tryAcquire('k'))) instanceof TicketTimeout);
      return 'finished';
    });
    assert.equal(result, 'finished');
    await closing;
    await (await other.tryAcquire('k')).release();
  });
}

test('close lets the lease of a block expire if the block does not end', async (t) => {
  const broker = await start(t, { drainTimeout: 0.1 });
  const error = await failure(broker.withLock('k', { throwOnReleaseError: true }, () => broker.close()));
  assert.ok(error instanceof TicketClosed, String(error));
  assert.ok((await failure(connect(t, broker.server.addr).tryAcquire('k'))) instanceof TicketTimeout);
});

test('a read of the dispose method that starts no scope only makes close leave the lease to expire', async (t) => {
  const broker = await start(t, { drainTimeout: 0.1 });
  const ticket = await broker.acquire('k');
  assert.equal(typeof ticket[Symbol.asyncDispose], 'function');
  await broker.close();
  assert.ok(ticket.signal.aborted);
  assert.ok((await failure(connect(t, broker.server.addr).tryAcquire('k'))) instanceof TicketTimeout);
});

test('a grant that is still undelivered at close does not start a block', async (t) => {
  const { server } = await start(t);
  for (const block of Object.values(BLOCKS)) {
    const broker = connect(t, server.addr);
    await broker.waitReady(60);
    const ended = failure(block(broker, ['k'], () => assert.fail('the block ran')));
    // The first microtask submits the acquire.
    await undefined;
    busy(0.3);
    const closing = broker.close();
    assert.match((await ended).code, /^(closed|indeterminate)$/);
    await closing;
  }
});

test('without keep, the signal aborts before the lease expires, and the exit needs no server', async (t) => {
  const broker = await start(t);
  // A release would fail with TicketReleaseUnconfirmed.
  const reason = await broker.withLock('k', { lease: 10, throwOnReleaseError: true }, async (ticket, signal) => {
    assert.equal(ticket.signal, signal);
    await broker.server.stop();
    await until('the signal', () => signal.aborted);
    assert.ok(ticket.remaining() <= 2);
    return signal.reason;
  });
  assert.ok(reason instanceof TicketNotHeld);
  assert.deepEqual([reason.reason, reason.key], ['lease_expiring', 'k']);
});

test('a block that outlives its lost lease reports the reason', async (t) => {
  const broker = await start(t);
  const section = async (ticket, signal) => {
    await Promise.all([once(signal, 'abort'), until('the lease has expired', () => ticket.remaining() === 0)]);
  };
  const error = await failure(broker.withLock('k', { lease: 2, throwOnReleaseError: true }, section));
  assert.deepEqual([error.code, error.reason], ['not_held', 'lease_expiring']);
});

test('a failed block and every term signal their remaining work before the release', async (t) => {
  const [broker, thrown] = [await start(t), new Error('inside')];
  const elect = (fn) =>
    new Promise((resolve) => {
      const elector = broker.elector('k', 'a', (ticket, signal) => {
        signal.addEventListener('abort', () => setImmediate(() => resolve(elector.stop())));
        return fn(ticket, signal);
      });
      elector.start();
    });
  const campaign = (fn) => broker.campaign('k', 'a', fn);
  const blocks = [(fn) => broker.withLock('k', fn), (fn) => broker.withLock(['k'], { keep: 60 }, fn), campaign, elect];
  const terms = [campaign, elect].flatMap((block) => [[block, () => {}], [block, (ticket) => ticket.release()]]);
  const submitted = t.mock.method(Bridge.prototype, 'release').mock;
  for (const [block, end] of [...blocks.map((block) => [block, () => Promise.reject(thrown)]), ...terms]) {
    const seen = [];
    submitted.resetCalls();
    await block((ticket, signal) => {
      signal.addEventListener('abort', () => seen.push([signal.reason.reason, submitted.callCount()]));
      return end(ticket);
    }).catch((error) => assert.equal(error, thrown));
    assert.deepEqual(seen, [['closed', 0]]);
    await (await broker.tryAcquire('k')).release();
  }
});

test('each check of a signal detects a loss while the event loop is blocked', async (t) => {
  const broker = await start(t);
  const checks = [(signal) => assert.ok(signal.aborted), (signal) => assert.ok(signal.reason), (signal) => assert.throws(() => signal.throwIfAborted())];
  const tickets = await Promise.all(checks.map((_, index) => broker.acquire(`${index}`, { lease: 2 })));
  const signals = tickets.map((ticket) => [ticket.signal, ticket.lossSignal]);
  busy(2);
  for (const [index, check] of checks.entries()) signals[index].forEach(check);
  // Libraries identify a signal in these ways.
  for (const signal of signals.flat()) assert.ok(signal instanceof AbortSignal && Object.getPrototypeOf(signal).constructor.name === 'AbortSignal');
});

test('a result that does its work after the release causes one warning, and unstarted work is signalled', async (t) => {
  const [{ addr }, emitted] = [await startServer(t), warnings(t)];
  const results = [(function* () {})(), (async function* () {})(), { lift() {}, subscribe() {} }, Readable.from([]), new ReadableStream(), [1]];
  const aborted = [];
  for (const result of results) {
    const broker = connect(t, addr);
    const signals = [];
    for (const key of ['a', 'b']) assert.equal(await broker.withLock(key, (_, signal) => signals.push(signal) && result), result);
    aborted.push(signals[1].aborted);
  }
  assert.deepEqual(aborted, [true, true, true, false, false, false]);
  const lazy = emitted.filter(({ code }) => code === 'TICKETING_LAZY_RESULT').map(({ message }) => message.match(/^lock "a": the returned (\w+)/)[1]);
  assert.deepEqual(lazy, ['generator', 'generator', 'Observable', 'stream', 'stream']);
});

test('the signal of a block never aborts after the block has returned', async (t) => {
  const broker = await start(t);
  const signals = await Promise.all([0, 50].map((ms) => broker.withLock(`${ms}`, (_, signal) => sleep(ms, signal))));
  await broker.close();
  assert.deepEqual(signals.map(({ aborted }) => aborted), [false, false]);
});

test('the dispose methods can be read from the prototype and replaced', async (t) => {
  const ticket = await (await start(t)).acquire('k');
  const original = Ticket.prototype[Symbol.asyncDispose];
  ticket[Symbol.asyncDispose] = () => original.call(ticket);
  await ticket[Symbol.asyncDispose]();
  assert.equal(ticket.remaining(), 0);
});

test('tryWithLock skips only if its own lock is held', async (t) => {
  const broker = await start(t);
  assert.deepEqual(await broker.tryWithLock('free', ({ key }) => key), { skipped: false, value: 'free' });
  await broker.withLock('held', async () => {
    for (const keys of ['held', ['another', 'held']]) assert.deepEqual(await broker.tryWithLock(keys, { keep: 5 }, assert.fail), { skipped: true });
    await assert.rejects(broker.tryWithLock('free', () => broker.tryAcquire('held')), TicketTimeout);
  });
  for (const args of [[], [5, assert.fail], [{ leese: 5 }, assert.fail]]) await assert.rejects(broker.tryWithLock('free', ...args), TypeError);
  await broker.close();
  await assert.rejects(broker.tryWithLock('free', assert.fail), TicketClosed);
});
