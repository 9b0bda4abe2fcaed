// Multi-lock acquires: all or nothing, in any key order.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';

import { TicketInsufficientLease, TicketInvalidInput, TicketNotHeld, Tickets, TicketTimeout } from '../index.mjs';
import { busy, connect, failure, failures, program, start, until, warnings } from './support.mjs';

const HOUR = 3600;

/** The maximum number of keys in one call. */
const MAX_KEYS = 32;

/** Returns keys in descending order. */
function names(count) {
  return Array.from({ length: count }, (_, index) => `k:${String(count - index).padStart(2, '0')}`);
}

const endless = {
  *[Symbol.iterator]() {
    for (let key = 0; ; key += 1) yield `k:${key}`;
  },
};

async function isFree(broker, key) {
  const ticket = await broker.tryAcquire(key).catch(() => undefined);
  await ticket?.release();
  return ticket !== undefined;
}

async function areFree(broker, keys) {
  return (await Promise.all(keys.map((key) => isFree(broker, key)))).every((free) => free);
}

test('each lock has its own token, and all are released together', async (t) => {
  const broker = await start(t);
  const keys = names(MAX_KEYS);
  const held = await broker.acquireAll(keys, { wait: 5, lease: 60 });
  assert.ok(held instanceof Tickets);
  assert.deepEqual([...held.tokens.keys()], keys.toSorted());
  const tokens = [...held.tokens.values()];
  assert.ok(tokens.every((token, index) => index === 0 || token > tokens[index - 1]), inspect(tokens));
  assert.match(held.domain, /^[0-9a-f]{32}$/);
  assert.ok(held.remaining() > 40 && held.remaining() <= 60, `${held.remaining()}`);
  for (const key of keys.slice(0, 3)) assert.equal(await isFree(broker, key), false);
  assert.equal(await held.renew(120), undefined);
  assert.ok(held.remaining() > 90, `${held.remaining()}`);
  await held.release();
  assert.equal(held.remaining(), 0);
  assert.ok(await areFree(broker, keys));
  for (const error of await failures([held.release(), held.renew(60)])) assert.ok(error instanceof TicketNotHeld, String(error));
  for (const late of [() => held.keep(HOUR), () => held.detach()]) assert.throws(late, { code: 'not_held', message: /already released or detached/ });
  await held[Symbol.asyncDispose]();
});

test('a list may have one key or duplicates', async (t) => {
  const broker = await start(t);
  for (const keys of [['a'], ['a', 'a'], ['b', 'a', 'b'], new Array(100).fill('a').concat('b')]) {
    const held = await broker.withLock(keys, (tickets) => [...tickets.tokens.keys()]);
    assert.deepEqual(held, [...new Set(keys)].sort());
  }
});

test('a lock set can be auto-renewed and detached', async (t) => {
  const broker = await start(t);
  const held = await broker.acquireAll(new Set(['b', 'a']).values(), 30, 2);
  const kept = held.keep(HOUR);
  assert.throws(() => held.keep(HOUR), TicketInvalidInput);
  await sleep(3500);
  assert.ok(held.remaining() > 0 && !kept.signal.aborted);
  const grants = held.detach();
  assert.equal(await kept.lost(), false);
  assert.deepEqual(grants.map(({ key, token }) => [key, token]), [...held.tokens]);
  assert.ok(grants.every(({ owner, domain, remaining }) => typeof owner === 'bigint' && domain === held.domain && remaining > 0));
  for (const { key, token } of JSON.parse(JSON.stringify(grants))) await broker.release(key, BigInt(token));
});

test('no lock stays held if one is unavailable', async (t) => {
  const broker = await start(t);
  const [one, two, last] = ['a', 'b', 'c'];
  const other = await broker.acquire(last);
  const error = await failure(broker.acquireAll([last, one, two], { wait: 0 }));
  assert.ok(error instanceof TicketTimeout, String(error));
  assert.deepEqual([error.key, error.others], [last, []]);

  const controller = new AbortController();
  const { signal } = controller;
  const waiting = [
    [broker.acquireAll([last, one], { signal }), () => controller.abort(new Error('the customer left')), 'the customer left'],
    [broker.acquireAll([last, two]), (acquire) => acquire.cancel(), 'The acquire was cancelled'],
  ];
  for (const [acquire, end, message] of waiting) {
    assert.equal(acquire.place, undefined);
    await until('the first lock is held', async () => !(await areFree(broker, [one, two])));
    end(acquire);
    assert.equal((await failure(acquire)).message, message);
  }
  await until('the locks are released', () => areFree(broker, [one, two]));
  assert.equal((await failure(broker.acquireAll([one, two], { signal }))).message, 'the customer left');
  await other.release();
  await until('the last lock is released', () => isFree(broker, last));
});

test('acquires with different key orders do not deadlock', async (t) => {
  const broker = await start(t);
  const keys = names(4);
  let inside = 0;
  const work = async (worker) => {
    for (let round = 0; round < 20; round += 1) {
      // Any two choices have two keys in common.
      const wanted = keys.filter((_, index) => index !== (worker + round) % 4);
      if ((worker + round) % 3 === 0) wanted.reverse();
      await broker.withLock(wanted, { wait: 120 }, async () => {
        inside += 1;
        assert.equal(inside, 1);
        await sleep(0);
        inside -= 1;
      });
    }
  };
  await Promise.all(Array.from({ length: 8 }, (_, worker) => work(worker)));
});

test('release and renew report every lock that was not held', async (t) => {
  const broker = await start(t);
  const held = await broker.acquireAll(['c', 'a', 'b']);
  const [, ...gone] = held.tokens;
  for (const [key, token] of gone) await broker.release(key, token);
  // Run these sequentially: the release could overtake the renewal on the other connection.
  for (const call of [() => held.renew(60), () => held.release()]) {
    const error = await failure(call());
    const errors = [error, ...error.others];
    assert.ok(errors.every((one) => one instanceof TicketNotHeld), inspect(errors));
    assert.deepEqual(errors.map(({ key, token }) => [key, token]), gone);
    assert.deepEqual(JSON.parse(JSON.stringify(error)).others.map(({ key }) => key), ['c']);
  }
  assert.ok(await isFree(broker, 'a'));
});

test('losing one lock aborts the signal of the set', async (t) => {
  const broker = await start(t);
  const held = await broker.acquireAll(['a', 'b'], { lease: 3 });
  const { signal } = held.keep(HOUR);
  await broker.release('b', held.tokens.get('b'));
  await until('the signal', () => signal.aborted);
  assert.ok(signal.reason instanceof TicketNotHeld);
  assert.match(signal.reason.message, /^lock set "a", "b" was lost: /);
  const error = await failure(held.release());
  assert.deepEqual([error.key, error.others], ['b', []]);
});

test('withLock accepts multiple keys and settles with the outcome of its callback', async (t) => {
  const broker = await start(t);
  const emitted = warnings(t);
  const keys = ['a', 'b'];
  assert.deepEqual(await broker.withLock(new Set(keys), (both) => [...both.tokens.keys()]), keys);
  const thrown = new Error('inside');
  assert.equal(await failure(broker.withLock(keys, { wait: 5 }, () => Promise.reject(thrown))), thrown);
  const seen = await broker.withLock(keys, { lease: 2, keep: HOUR }, async (both, signal) => {
    await sleep(3500);
    return [both.remaining() > 0, signal.aborted];
  });
  assert.deepEqual(seen, [true, false]);
  assert.ok(await areFree(broker, keys));
  assert.deepEqual(emitted, []);

  const late = () => sleep(1500, 'sold');
  assert.equal(await broker.withLock(keys, { lease: 1 }, late), 'sold');
  const error = await failure(broker.withLock(keys, { lease: 1, throwOnReleaseError: true }, late));
  assert.deepEqual([error.code, error.others.length], ['not_held', 1]);
  await until('a warning', () => emitted.length === 1);
  assert.deepEqual([emitted[0].code, emitted[0].cause.others.length], ['TICKETING_RELEASE_FAILED', 1]);
});

test('invalid arguments are rejected before anything is sent', async (t) => {
  // No server is listening, so a call that passed validation would fail with a different error.
  const broker = connect(t, '127.0.0.1:1');
  const wrong = [
    [[], /keys: expected 1 to 32 distinct locks, got none/],
    [names(MAX_KEYS + 1), /keys: expected 1 to 32 distinct locks, got more/],
    [endless, /invalid keys/],
    [new Array(5000).fill('a').concat('b'), /invalid keys/],
    [['a', ''], /key 2/],
    [['a', '\ud800'], /surrogate/],
  ];
  for (const [keys, message] of wrong) {
    for (const error of await failures([broker.acquireAll(keys), broker.withLock(keys, () => {})])) {
      assert.ok(error instanceof TicketInvalidInput, String(error));
      assert.match(error.message, message);
    }
  }
  const options = [{ lease: 251 }, { wait: -1 }, { minRemaining: 61 }];
  for (const error of await failures(options.map((invalid) => broker.acquireAll(['a', 'b'], invalid)))) assert.ok(error instanceof TicketInvalidInput, String(error));
  const types = ['ab', new String('ab'), 7, null, undefined, {}, ['a', 1], Buffer.from('ab')].map((keys) => broker.acquireAll(keys));
  for (const error of await failures([...types, broker.acquireAll(['a', 'b'], { leese: 5 })])) assert.ok(error instanceof TypeError, String(error));
  assert.match((await failure(types[0])).message, /an iterable of strings, such as \['a', 'b'\], not string/);
});

test('grants that age while the event loop is blocked are released if too little lease remains', async (t) => {
  const broker = await start(t);
  const keys = ['a', 'b'];
  for (const acquire of [() => broker.acquireAll(keys, { lease: 60, minRemaining: 59 }), () => broker.withLock(keys, { lease: 1 }, () => 'the callback ran')]) {
    const late = failure(acquire());
    busy(3);
    const error = await late;
    assert.ok(error instanceof TicketInsufficientLease, String(error));
    await until('the locks are released', () => areFree(broker, keys));
  }
});

test('a lock set is released on dispose, garbage collection and client close', async (t) => {
  const { addr, ended } = await program(t, `
    const keys = ['b', 'a'];
    (await broker.acquireAll(keys, 30, 250))[Symbol.dispose]();
    const signal = await broker.acquireAll(keys, 30, 250).then((both) => both.keep(3600).signal);
    while (!signal.aborted) {
      gc();
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
    console.log(signal.reason.message);
    const both = await broker.acquireAll(keys, 30, 250);
    await broker.close();
    for (const call of [both.release(), broker.acquireAll(keys)]) console.log(await call.catch((error) => error.code));
  `, { args: ['--expose-gc'] });
  const { code, text } = await ended;
  assert.equal(code, 0, text);
  const lines = text.split('\n');
  const printed = lines.filter((line) => /^(lock set|closed)/.test(line));
  assert.deepEqual(printed, [
    'lock set "a", "b" was lost: released because the ticket was garbage-collected',
    'closed',
    'closed',
  ]);
  const [dropped, ...more] = lines.filter((line) => line.includes('TICKETING_TICKET_DROPPED'));
  assert.ok(dropped.includes('`await broker.withLock(["a","b"], async () => { … })`'), text);
  assert.deepEqual(more, []);
  await (await connect(t, addr).acquireAll(['a', 'b'], 5)).release();
});

test('a lock set supports inspection and JSON, cannot be cloned, and has no lease left after close', async (t) => {
  const broker = await start(t);
  const held = await broker.acquireAll(['b', 'a']);
  assert.match(inspect(held), /^Tickets \{\s+tokens: Map\(2\) \{ 'a' => \d+n, 'b' => \d+n \},\s+domain: /);
  const { tokens, domain } = JSON.parse(JSON.stringify(held));
  assert.deepEqual(Object.entries(tokens).map(([key, token]) => [key, BigInt(token)]), [...held.tokens]);
  assert.equal(domain, held.domain);
  assert.throws(() => structuredClone(held), { name: 'DataCloneError', message: /detach\(\)/ });
  await broker.close();
  assert.deepEqual(held.detach().map(({ key, remaining }) => [key, remaining]), [['a', 0], ['b', 0]]);
});
