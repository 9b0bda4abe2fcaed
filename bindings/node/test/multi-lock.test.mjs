// Multi-lock acquires: JavaScript types, signals and disposal.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';

import { TicketInsufficientLease, TicketInvalidInput, TicketNotHeld, Tickets } from '../index.mjs';
import { busy, connect, failure, failures, program, start, until, warnings } from './support.mjs';

const HOUR = 3600;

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

test('a released lock set rejects further calls', async (t) => {
  const broker = await start(t);
  const held = await broker.acquireAll(new Set(['b', 'a']).values(), 30, 60);
  assert.ok(held instanceof Tickets);
  await held.release();
  for (const error of await failures([held.release(), held.renew(60)])) assert.ok(error instanceof TicketNotHeld, String(error));
  for (const late of [() => held.keep(HOUR), () => held.detach()]) assert.throws(late, { code: 'not_held', message: /already released or detached/ });
  await held[Symbol.asyncDispose]();
});

test('a signal or cancel() releases the partial grants', async (t) => {
  const broker = await start(t);
  const [one, two, last] = ['a', 'b', 'c'];
  const other = await broker.acquire(last);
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

test('hold accepts multiple keys and settles with the outcome of its callback', async (t) => {
  const broker = await start(t);
  const emitted = warnings(t);
  const keys = ['a', 'b'];
  assert.deepEqual(await broker.hold(new Set(keys), (both) => [...both.tokens.keys()]), keys);
  const thrown = new Error('inside');
  assert.equal(await failure(broker.hold(keys, { wait: 5 }, () => Promise.reject(thrown))), thrown);
  const seen = await broker.hold(keys, { lease: 2, keep: HOUR }, async (both, signal) => {
    await sleep(3500);
    return [both.remaining() > 0, signal.aborted];
  });
  assert.deepEqual(seen, [true, false]);
  assert.ok(await areFree(broker, keys));
  assert.deepEqual(emitted, []);

  await assert.rejects(broker.hold(keys, { lease: 2, keep: 0 }, () => sleep(2500, 'sold')), { code: 'not_held', reason: 'time_limit' });
  // The loss is logged once for both keys.
  await until('the warning', () => emitted.length > 0);
  assert.deepEqual(emitted.map(({ message }) => /^lock was lost .* key="a" .* other_keys="b"$/.test(message)), [true]);
});

test('invalid arguments are rejected before anything is sent', async (t) => {
  // No server is listening, so a call that passed validation would fail with a different error.
  const broker = connect(t, '127.0.0.1:1');
  const wrong = [
    [[], /invalid keys/],
    [endless, /invalid keys/],
    [new Array(5000).fill('a').concat(''), /key/],
    [['a', ''], /key 2/],
    [['a', '\ud800'], /surrogate/],
  ];
  for (const [keys, message] of wrong) {
    for (const error of await failures([broker.acquireAll(keys), broker.hold(keys, () => {})])) {
      assert.ok(error instanceof TicketInvalidInput, String(error));
      assert.match(error.message, message);
    }
  }
  const options = [{ lease: 251 }, { wait: -1 }, { minRemaining: 61 }];
  for (const error of await failures(options.map((invalid) => broker.acquireAll(['a', 'b'], invalid)))) assert.ok(error instanceof TicketInvalidInput, String(error));
  const types = ['ab', new String('ab'), 7, null, undefined, {}, ['a', 1], Buffer.from('ab')].map((keys) => broker.acquireAll(keys));
  for (const error of await failures([...types, broker.acquireAll(['a', 'b'], { leese: 5 })])) assert.ok(error instanceof TypeError, String(error));
  assert.match((await failure(types[0])).message, /not string/);
});

test('grants that age while the event loop is blocked are released if too little lease remains', async (t) => {
  const broker = await start(t);
  const keys = ['a', 'b'];
  for (const acquire of [() => broker.acquireAll(keys, { lease: 60, minRemaining: 59 }), () => broker.hold(keys, { lease: 1 }, () => 'the callback ran')]) {
    const late = failure(acquire());
    busy(3);
    const error = await late;
    assert.ok(error instanceof TicketInsufficientLease, String(error));
    await until('the locks are released', () => areFree(broker, keys));
  }
});

test('a lock set is released on dispose and client close', async (t) => {
  const { addr, ended } = await program(t, `
    const keys = ['b', 'a'];
    (await broker.acquireAll(keys, 30, 250))[Symbol.dispose]();
    const both = await broker.acquireAll(keys, 30, 250);
    await broker.close();
    for (const call of [both.release(), broker.acquireAll(keys)]) console.log(await call.catch((error) => error.code));
  `);
  assert.deepEqual(await ended, { code: 0, signal: null, text: 'closed\nclosed' });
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
