// Critical sections start with enough lease time left, hold their lock until they end, and report their outcome.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { transform } from 'esbuild';

import { Ticket, TicketClosed, TicketInsufficientLease, TicketNotHeld, TicketTimeout } from '../index.mjs';
import { Bridge } from '../lib/bridge.js';
import { busy, connect, failure, run, start, startServer, tsc, until, warnings } from './support.mjs';

test('a grant that ages while the event loop is blocked is released if too little lease remains', async (t) => {
  const broker = await start(t);
  const options = { lease: 60, minRemaining: 59 };
  const variants = {
    acquire: () => broker.acquire('k', options),
    hold: () => broker.hold('k', options, () => 'the callback ran'),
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
  const sections = ['c', 'd'].map((key) => broker.hold(key, options, work));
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

test('disposing the ticket inside hold leaves the lock to the callback', async (t) => {
  const broker = await start(t);
  for (const dispose of [Symbol.dispose, Symbol.asyncDispose]) {
    await broker.hold('k', async (ticket) => {
      await ticket[dispose]();
      await assert.rejects(broker.tryAcquire('k'), TicketTimeout);
    });
    await (await broker.tryAcquire('k')).release();
  }
});

test('every block rejects a generator, whose body would run after the release', async (t) => {
  const broker = await start(t);
  const expected = { name: 'TypeError', message: /generator/ };
  for (const generator of [function* () {}, async function* () {}]) {
    assert.throws(() => broker.elector('k', 'a', generator), expected);
    for (const [call, ...value] of [['hold'], ['tryHold'], ['campaign', 'a']]) {
      for (const fn of [generator, generator.bind(null), () => generator(), async () => generator()]) {
        await assert.rejects(broker[call]('k', ...value, fn), expected);
      }
    }
  }
  assert.equal((await broker.status('k')).holders, 0);
});

test('with a keep of 0, the lease is a time limit, and an error of the callback takes precedence', async (t) => {
  const broker = await start(t);
  const thrown = new Error('inside');
  const late = () => sleep(3500, 'sold');
  const limited = { lease: 3, keep: 0 };
  await Promise.all([
    ...['hold', 'tryHold'].map((call) => assert.rejects(broker[call](call, limited, late), { code: 'not_held', reason: 'time_limit' })),
    assert.rejects(broker.hold('fails', limited, () => late().then(() => Promise.reject(thrown))), thrown),
    broker.hold('renewed', { lease: 3 }, late),
  ]);
});

test('a using scope fails after its lease has expired', async (t) => {
  const { addr } = await startServer(t);
  const code = `
    const late = () => new Promise((resolve) => setTimeout(resolve, 1500));
    async function sell(key, section) {
      await using ticket = await broker.acquire(key, { lease: 1 });
      return await late().then(section);
    }
    async function sellSync(key, options, call = 'acquire') {
      using ticket = await broker[call](key, { lease: 1, ...options });
      return await late().then(() => 'sold');
    }
    const stale = () => { throw Object.assign(new Error('inside'), { name: 'StaleToken' }); };
    const sales = [sell('a'), sell('b', stale), sellSync('c'), sellSync('d', { keep: 0 }, 'hold'), sellSync('e', { lease: 60 })];
    for (const { value, reason } of await Promise.allSettled(sales)) console.log(value ?? (reason.suppressed ?? reason).name);
  `;
  const head = `import { TicketBroker } from './index.mjs'; const broker = TicketBroker.connect(${JSON.stringify(addr)});`;
  const { text } = await run(t, head + code, { args: ['--no-warnings'] });
  assert.equal(text, 'TicketNotHeld\nStaleToken\nTicketNotHeld\nTicketNotHeld\nsold');
});

async function awaitUsing(broker, keys, section) {
  await using held = await broker.acquireAll(keys);
  return await section(held.signal);
}

/** For an older target, a compiler replaces `using` with its own helpers. Evaluates its output for {@link awaitUsing}. */
const lowered = (code) => new Function(`${code}; return awaitUsing;`)();

function compileWithTsc(source) {
  using directory = mkdtempDisposableSync(path.join(tmpdir(), 'ticketing-'));
  writeFileSync(path.join(directory.path, 'block.ts'), source);
  execFileSync(process.execPath, [tsc(), '--noCheck', '--target', 'es2022', 'block.ts'], { cwd: directory.path });
  return readFileSync(path.join(directory.path, 'block.js'), 'utf8');
}

const BLOCKS = {
  hold: (broker, keys, section) => broker.hold(keys, (_, signal) => section(signal)),
  'hold with keep': (broker, keys, section) => broker.hold(keys, { keep: 3600 }, (_, signal) => section(signal)),
  'await using': awaitUsing,
  'await using with esbuild': lowered((await transform(String(awaitUsing), { target: 'es2022' })).code),
  'await using with tsc': lowered(compileWithTsc(String(awaitUsing))),
  async using(broker, keys, section) {
    using held = await broker.acquire(keys[0]);
    return await section(held.signal);
  },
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
      await other.hold(outside.key, () => {});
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
  const error = await failure(BLOCKS['await using'](broker, ['k'], () => broker.close()));
  assert.deepEqual([error.code, error.reason], ['not_held', 'closed']);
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

test('the signal aborts before a fixed lease expires, and the exit needs no server', async (t) => {
  const broker = await start(t);
  const block = broker.hold('k', { lease: 10, keep: 0 }, async (ticket, signal) => {
    assert.equal(ticket.signal, signal);
    await broker.server.stop();
    await until('the signal', () => signal.aborted);
    assert.ok(ticket.remaining() <= 2 && signal.reason instanceof TicketNotHeld);
  });
  await assert.rejects(block, { code: 'not_held', reason: 'time_limit', key: 'k' });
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
  const blocks = [(fn) => broker.hold('k', fn), (fn) => broker.hold(['k'], { keep: 60 }, fn), campaign, elect];
  const terms = [campaign, elect].flatMap((block) => [[block, () => {}], [block, (ticket) => ticket.release()]]);
  const submitted = ['release', 'end'].map((name) => t.mock.method(Bridge.prototype, name).mock);
  for (const [block, end] of [...blocks.map((block) => [block, () => Promise.reject(thrown)]), ...terms]) {
    const seen = [];
    for (const mock of submitted) mock.resetCalls();
    await block((ticket, signal) => {
      signal.addEventListener('abort', () => seen.push([signal.reason.reason, submitted.some((mock) => mock.callCount() > 0)]));
      return end(ticket);
    }).catch((error) => assert.equal(error, thrown));
    assert.deepEqual(seen, [['closed', false]]);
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
  const results = [{ lift() {}, subscribe() {} }, Readable.from([]), new ReadableStream(), [1]];
  const aborted = [];
  for (const result of results) {
    const broker = connect(t, addr);
    const signals = [];
    for (const key of ['a', 'b']) assert.equal(await broker.hold(key, (_, signal) => signals.push(signal) && result), result);
    aborted.push(signals[1].aborted);
  }
  assert.deepEqual(aborted, [true, false, false, false]);
  const lazy = emitted.filter(({ code }) => code === 'TICKETING_LAZY_RESULT').map(({ message }) => message.match(/^lock "a": the returned (\w+)/)[1]);
  assert.deepEqual(lazy, ['Observable', 'stream', 'stream']);
});

test('the signal of a block never aborts after the block has returned', async (t) => {
  const broker = await start(t);
  const signals = await Promise.all([0, 50].map((ms) => broker.hold(`${ms}`, (_, signal) => sleep(ms, signal))));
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
