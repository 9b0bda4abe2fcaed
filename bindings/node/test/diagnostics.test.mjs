// The diagnostics channels.

import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { test } from 'node:test';

import { Diagnostics } from '../lib/diagnostics.js';
import { busy, connect, failure, start, until } from './support.mjs';

const caller = new AsyncLocalStorage();

function listen(t, kind, subscriber) {
  subscribe(`ticketing:${kind}`, subscriber);
  t.after(() => unsubscribe(`ticketing:${kind}`, subscriber));
}

function record(t, kind) {
  const messages = [];
  listen(t, kind, (message) => messages.push({ ...message, caller: caller.getStore() }));
  return messages;
}

test('every kind of acquire is published in the context of its caller, also to a late subscriber', async (t) => {
  const broker = await start(t);
  const [acquires, releases] = [record(t, 'acquire'), record(t, 'release')];
  const calls = {
    exclusive: () => broker.hold('k', () => {}),
    shared: () => broker.hold('k', { limit: 2 }, () => {}),
    multi: () => broker.hold(['k', 'l'], () => {}),
    election: () => broker.campaign('k', 'me', () => {}),
  };
  const modes = [...Object.keys(calls), ...Object.keys(calls)].sort();
  await Promise.all(modes.map((mode) => caller.run(mode, calls[mode])));
  await broker.close();
  for (const messages of [acquires, releases]) {
    assert.deepEqual(messages.map(({ mode, caller }) => [mode, caller]).sort(), modes.map((mode) => [mode, mode]));
  }
});

test('failed acquires and losses are published with their cause', async (t) => {
  const [acquires, losses] = [record(t, 'acquire'), record(t, 'loss')];
  const broker = await start(t);
  const ticket = await caller.run('holder', () => broker.acquire('k'));
  await caller.run('try', () => broker.tryHold('k', assert.fail));
  const waiting = caller.run('waiter', () => broker.acquire('k'));
  await until('a waiter', async () => (await broker.status('k')).waiters === 1);
  waiting.cancel();
  await failure(waiting);
  await until('three acquires', () => acquires.length === 3);
  assert.deepEqual(acquires.map(({ caller, outcome, token }) => [caller, outcome, token]), [
    ['holder', 'acquired', String(ticket.token)],
    ['try', 'timeout', undefined],
    ['waiter', 'cancelled', undefined],
  ]);
  const aborted = once(ticket.signal, 'abort');
  await connect(t, broker.server.addr).release('k', ticket.token);
  await Promise.all([failure(ticket.renew(60)), aborted, until('a loss', () => losses.length > 0)]);
  assert.deepEqual(losses.map(({ caller, outcome }) => [caller, outcome]), [['holder', ticket.signal.reason.reason]]);
});

test('connection changes and the log are published, also after the first client closes', async (t) => {
  const [states, logs] = [record(t, 'connection'), record(t, 'log')];
  const connected = () => [...new Map(states.map(({ client, connected }) => [client, connected])).values()].filter(Boolean).length;
  const first = await start(t);
  connect(t, first.server.addr);
  await until('two connected clients', () => connected() === 2);
  await first.close();
  assert.equal(connected(), 1);
  await first.server.stop();
  await until('no connected client', () => connected() === 0);
  await until('a warning', () => logs.some(({ level, message }) => level === 'warn' && message.includes(first.server.addr)));
});

test('a grant is published only after its call has completed', async (t) => {
  const acquires = record(t, 'acquire');
  const events = [{ kind: 'acquire', keys: ['k'], token: 1n, outcome: 'acquired', call: 7 }];
  const diagnostics = new Diagnostics({ subscribe() {}, events: () => events.splice(0) });
  diagnostics.capture(7);
  for (const [completed, published] of [[[], 0], [[7], 1]]) {
    diagnostics.collect(completed);
    await new Promise(setImmediate);
    assert.equal(acquires.length, published);
  }
});

test('a subscriber that blocks affects neither the lock nor other subscribers', async (t) => {
  const broker = await start(t);
  listen(t, 'acquire', ({ outcome }) => outcome === 'acquired' && busy(5.5));
  const acquires = record(t, 'acquire');
  await broker.hold('k', { lease: 5, keep: 120 }, async (_, signal) => {
    await until('the last subscriber', () => acquires.length === 1);
    await broker.tryHold('k', assert.fail);
    signal.throwIfAborted();
  });
  await broker.close();
});
