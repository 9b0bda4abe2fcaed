// Manual renewal and auto-renewal.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';

import { TicketClosed, TicketInvalidInput, TicketNotHeld, TicketTimeout, TicketUnsupported } from '../index.mjs';
import { busy, connect, failure, failures, program, start, startServer, until, warnings } from './support.mjs';

const require = createRequire(import.meta.url);
const index = require.resolve('../index.js');

const HOUR = 3600;

test('hold does not run the callback if the server cannot renew', async (t) => {
  const broker = connect(t, (await startServer(t, '--max-hold', '0')).addr);
  for (const keys of ['k', ['k', 'l']]) {
    const error = await failure(broker.hold(keys, { keep: HOUR }, () => assert.fail('the callback ran')));
    assert.ok(error instanceof TicketUnsupported, String(error));
    assert.match(error.message, /does not support lease renewal/);
    await (await broker.tryAcquire('k')).release();
    // This needs no renewal.
    assert.equal(await broker.hold(keys, { lease: 10, keep: 10 }, (_, signal) => signal.aborted), false);
  }
});

test('auto-renewal continues while the event loop is blocked for longer than the lease', async (t) => {
  const broker = await start(t);
  const other = connect(t, broker.server.addr);
  await other.waitReady(60);
  const ticket = await broker.acquire('k', 30, 3);
  const kept = ticket.keep(HOUR);
  busy(4);
  assert.ok(ticket.remaining() > 0);
  assert.ok((await failure(other.tryAcquire('k'))) instanceof TicketTimeout);
  assert.equal(kept.signal.aborted, false);
  // The release would fail if another client had acquired the lock.
  await ticket.release();
  assert.equal(await kept.lost(), false);
});

test('a released lock is not reported as lost', async (t) => {
  const broker = await start(t);
  const ends = [(ticket) => ticket.release(), (ticket) => ticket.detach(), (ticket) => ticket[Symbol.dispose](), (ticket) => ticket[Symbol.asyncDispose]()];
  const signals = [];
  for (const [key, end] of ends.entries()) {
    const ticket = await broker.acquire(`${key}`, 30, 2);
    const kept = ticket.keep(HOUR);
    const lost = kept.lost();
    await end(ticket);
    assert.equal(await lost, false);
    assert.equal(await kept.lost(), false);
    signals.push(kept.signal);
  }
  await sleep(2500);
  await broker.close();
  assert.ok(signals.every(({ aborted }) => !aborted));
});

test('without a server, thousands of holders are notified, and none early', async (t) => {
  const broker = await start(t);
  const locks = await Promise.all(
    Array.from({ length: 2000 }, async (_, key) => {
      const ticket = await broker.acquire(`${key}`, 60, 10);
      const { signal } = ticket.keep(HOUR);
      const lock = { ticket, signal, left: undefined };
      signal.addEventListener('abort', () => {
        lock.left = ticket.remaining();
      });
      return lock;
    }),
  );
  await sleep(5000);
  assert.ok(locks.every(({ signal }) => !signal.aborted));
  await broker.server.stop();
  await until('all signals', () => locks.every(({ signal }) => signal.aborted));
  for (const { ticket, signal, left } of locks) {
    // That the notice precedes the expiry is a latency bound. The core tests it in virtual time.
    assert.ok(left <= 2, `${left}`);
    assert.ok(signal.reason instanceof TicketNotHeld);
    assert.deepEqual([signal.reason.key, signal.reason.token], [ticket.key, ticket.token]);
  }
});

test('a keep time beyond the maximum hold time emits a warning', async (t) => {
  const broker = connect(t, (await startServer(t, '--max-hold', '600')).addr);
  const emitted = warnings(t);
  await broker.hold('within', { keep: 600 }, () => {});
  await broker.hold('beyond', { keep: HOUR }, () => {});
  await until('a warning', () => emitted.length > 0);
  assert.deepEqual(emitted.map(({ name, code }) => [name, code]), [['TicketWarning', 'TICKETING_KEEP_EXCEEDS_MAX_HOLD']]);
  assert.match(emitted[0].message, /^lock "beyond": .*--max-hold of 600 s/);

  // A `hold` receives its warning together with the grant.
  await broker.hold('held', { keep: HOUR }, () => {});
  await until('a second warning', () => emitted.length > 1);
  assert.equal(emitted[1].code, 'TICKETING_KEEP_EXCEEDS_MAX_HOLD');
});

test('the reason of a loss is readable while the event loop is blocked', async (t) => {
  const broker = await start(t);
  const kept = (await broker.acquire('k', 30, 3)).keep(0);
  busy(3);
  assert.deepEqual([kept.reason, kept.signal.aborted], ['time_limit', true]);
});

test('a loss is reported even if the event loop was blocked until the release', async (t) => {
  const broker = await start(t);
  const ticket = await broker.acquire('k', 30, 1);
  const kept = ticket.keep(0);
  busy(2);
  const released = failure(ticket.release());
  assert.equal(kept.signal.aborted, true);
  assert.equal(await kept.lost(), true);
  assert.ok((await released) instanceof TicketNotHeld);
});

test('invalid renew and keep calls are rejected immediately', async (t) => {
  const broker = await start(t);
  const ticket = await broker.acquire('k');
  for (const lease of [0, -1, 250.1, 251, NaN, Infinity]) assert.ok((await failure(ticket.renew(lease))) instanceof TicketInvalidInput, `${lease}`);
  for (const lease of [undefined, null, '60', 60n, {}]) assert.ok((await failure(ticket.renew(lease))) instanceof TypeError, `${lease}`);
  for (const upTo of [-1, NaN, Infinity]) assert.throws(() => ticket.keep(upTo), TicketInvalidInput, `${upTo}`);
  for (const upTo of [undefined, null, '60', 60n, {}]) assert.throws(() => ticket.keep(upTo), TypeError, `${upTo}`);

  const kept = ticket.keep(HOUR);
  assert.throws(() => ticket.keep(HOUR), { code: 'invalid_input', message: /already has a time limit/ });
  await ticket.release();
  assert.equal(await kept.lost(), false);
  for (const ended of [ticket, await broker.acquire('k').then((next) => next.detach() && next)]) {
    assert.ok((await failure(ended.renew(60))) instanceof TicketNotHeld);
    assert.throws(() => ended.keep(HOUR), TicketNotHeld);
  }
});

test('a closed client rejects keep and renew', async (t) => {
  const broker = await start(t);
  const [kept, held, again] = await Promise.all(['a', 'b', 'c'].map(async (key) => broker.acquire(key)));
  const { signal } = kept.keep(HOUR);
  // An abort listener may call back into the client.
  signal.addEventListener('abort', () => broker.close());
  const closing = broker.close();
  assert.throws(() => again.keep(HOUR), TicketClosed);
  assert.ok(signal.reason instanceof TicketClosed);
  assert.equal(signal.reason.key, 'a');
  await closing;
  assert.throws(() => held.keep(HOUR), TicketClosed);
  assert.ok((await failure(held.renew(60))) instanceof TicketClosed);
  const next = connect(t, broker.server.addr);
  for (const key of ['a', 'b', 'c']) await (await next.tryAcquire(key)).release();
});

test('hold auto-renews with the keep option', async (t) => {
  const broker = await start(t);
  const seen = await broker.hold('k', { lease: 2, keep: HOUR }, async (ticket, signal) => {
    await sleep(4000);
    return [ticket.remaining() > 0, signal instanceof AbortSignal, signal.aborted];
  });
  assert.deepEqual(seen, [true, true, false]);
  // The callback's signal aborts after the time limit.
  const stop = (ticket, signal) => sleep(60_000, undefined, { signal });
  await assert.rejects(broker.hold('k', { lease: 2, keep: 3 }, stop), { code: 'not_held', reason: 'time_limit' });

  const never = () => assert.fail('the callback ran');
  const rejected = [-1, NaN, '60', null].map((keep) => broker.hold('k', { keep }, never));
  const codes = (await failures(rejected)).map(({ code }) => code);
  assert.deepEqual(codes, ['invalid_input', 'invalid_input', 'ERR_INVALID_ARG_TYPE', 'ERR_INVALID_ARG_TYPE']);
  // Only a hold accepts `keep`.
  assert.ok((await failure(broker.acquire('k', { keep: HOUR }))) instanceof TypeError);
  // The lost lock was left to expire.
  await (await broker.acquire('k')).release();
});

test('auto-renewal does not keep the process alive or cause unhandled rejections', async (t) => {
  const { ended } = await program(t, `
    const ticket = await broker.acquire('k', 30, 30);
    const kept = ticket.keep(3600);
    kept.lost().then(() => console.log('never'));
    // A pending renewal does keep the process alive.
    await ticket.renew(60);
    const another = await broker.acquire('another', 30, 1);
    const { signal } = another.keep(0);
    while (!signal.aborted) await new Promise((resolve) => setTimeout(resolve, 10));
    console.log('lost', signal.aborted);
  `);
  assert.deepEqual(await ended, { code: 0, signal: null, text: 'lost true' });
});

test('a Kept object keeps its ticket from being collected', async (t) => {
  const { ended } = await program(t, `
    const [kept, weak] = await broker.acquire('k').then((ticket) => [ticket.keep(3600), new WeakRef(ticket)]);
    // This ticket is as old as the first one, so its collection shows that both were eligible.
    const other = await broker.acquire('other').then((ticket) => new WeakRef(ticket));
    do {
      await new Promise((resolve) => setTimeout(resolve, 10));
      gc();
    } while (other.deref());
    console.log(weak.deref()?.key, kept.signal.aborted);
  `, { args: ['--expose-gc', '--no-warnings'] });
  assert.deepEqual(await ended, { code: 0, signal: null, text: 'k false' });
});

test('collecting a plain ticket ends its auto-renewal, and its signal reports the expiry', async (t) => {
  const { ended } = await program(t, `
    const signal = await broker.acquire('k', 30, 3).then((ticket) => ticket.keep(3600).signal);
    while (!signal.aborted) {
      gc();
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
    console.log(signal.reason.reason);
    await (await broker.acquire('k')).release();
  `, { args: ['--expose-gc', '--no-warnings'] });
  assert.deepEqual(await ended, { code: 0, signal: null, text: 'lease_expiring' });
});

test('thousands of auto-renewed locks leak nothing', { skip: process.platform !== 'linux' && 'needs /proc' }, async (t) => {
  const { ended } = await program(t, `
    import { readdirSync } from 'node:fs';
    const open = () => ['fd', 'task'].map((what) => readdirSync('/proc/self/' + what).length);
    const keep = async (key) => {
      const ticket = await broker.acquire(String(key));
      const kept = ticket.keep(3600);
      await ticket.release();
      return new WeakRef(kept);
    };
    await keep(0);
    const before = open();
    const kept = await Promise.all(Array.from({ length: 5000 }, (_, key) => keep(key)));
    const after = open();
    console.log(after.every((count, what) => count <= before[what]) ? 'nothing' : before + ' became ' + after);
    while (kept.some((reference) => reference.deref())) {
      await new Promise((resolve) => setTimeout(resolve, 10));
      gc();
    }
    console.log('collected');
  `, { args: ['--expose-gc'] });
  assert.deepEqual(await ended, { code: 0, signal: null, text: 'nothing\ncollected' });
});

test('a worker releases its auto-renewed locks when it exits', async (t) => {
  const broker = await start(t);
  const source = `
    const { parentPort, workerData } = require('node:worker_threads');
    const { TicketBroker } = require(${JSON.stringify(index)});
    const broker = new TicketBroker({ addrs: ${JSON.stringify(broker.server.addr)} });
    const keys = Array.from({ length: 20 }, (_, key) => String(key));
    Promise.all(keys.map((key) => broker.acquire(key, 30, 250))).then((tickets) => {
      globalThis.kept = tickets.map((ticket) => [ticket, ticket.keep(3600)]);
      // One lease expires at about the time of the termination.
      broker.acquire('short', 30, 1).then((ticket) => { globalThis.short = [ticket, ticket.keep(0)]; });
      parentPort.postMessage('kept');
      if (!workerData.ends) setInterval(() => {}, 1000);
    });
  `;
  for (let round = 0; round < 20; round += 1) {
    const ends = round % 2 === 0;
    const worker = new Worker(source, { eval: true, workerData: { ends } });
    const exited = new Promise((resolve) => worker.once('exit', resolve));
    await new Promise((resolve, reject) => worker.once('message', resolve).once('error', reject));
    if (!ends) {
      await sleep(round * 50);
      await worker.terminate();
    }
    await exited;
    // Unreleased leases would last for minutes.
    await Promise.all(Array.from({ length: 20 }, async (_, key) => (await broker.acquire(`${key}`, 30)).release()));
  }
});
