// Shared locks and semaphores: their options, and the JavaScript forms of a share.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';

import { TicketInvalidInput, TicketTimeout } from '../index.mjs';
import { start, until } from './support.mjs';

const shareOf = ({ generation, slot, limit }) => ({ generation, slot, limit });

test('every single-key form accepts shared and limit', async (t) => {
  const broker = await start(t);
  const first = await broker.acquire('k', { shared: true });
  const generation = first.token;
  assert.deepEqual(shareOf(first), { generation, slot: 0, limit: 65_535 });
  assert.deepEqual(shareOf(await broker.hold('k', { limit: 3, keep: 60 }, shareOf)), { generation, slot: 1, limit: 3 });
  const second = await broker.tryAcquire('k', { limit: 2 });
  await assert.rejects(broker.tryAcquire('k', { shared: true }), TicketTimeout);
  assert.match(inspect(second), /slot: 1,\s+limit: 2/);
  await Promise.all([first.release(), second.release()]);
});

test('a share survives every form of a grant', async (t) => {
  const broker = await start(t);
  const first = await broker.acquire('k', { limit: 300 });
  const expected = { generation: first.token, slot: 1, limit: 300 };
  let ticket = await broker.acquire('k', { limit: 300 });
  for (const form of [(grant) => grant, (grant) => ({ ...grant }), structuredClone, JSON.stringify, (grant) => grant.toJSON()]) {
    const grant = ticket.detach();
    assert.deepEqual(shareOf(grant), expected);
    ticket = await broker.adopt(form(grant));
    assert.deepEqual([shareOf(ticket), ticket.domain], [expected, first.domain]);
  }
  await Promise.all([first.release(), ticket.release()]);
});

test('an exclusive grant has a generation and a slot, but not in its data', async (t) => {
  const broker = await start(t);
  const ticket = await broker.acquire('k');
  const grant = ticket.detach();
  for (const lock of [ticket, grant]) assert.deepEqual(shareOf(lock), { generation: ticket.token, slot: 0, limit: 1 });
  for (const data of [grant, grant.toJSON(), ticket.toJSON()]) {
    assert.deepEqual(Object.keys(data), ['key', 'token', 'owner', 'domain', 'remaining']);
  }
});

test('setLimit admits a waiter, and has no effect after the grant', async (t) => {
  const broker = await start(t);
  const readers = [await broker.acquire('k', { shared: true }), await broker.acquire('k', { shared: true })];
  const waiting = broker.acquire('k', { limit: 2, wait: 86_400 });
  await until('the waiter to queue', async () => (await waiting.place()).place === 1);
  await assert.rejects(waiting.setLimit(1), TicketInvalidInput);
  for (const limit of ['3', undefined]) await assert.rejects(waiting.setLimit(limit), TypeError);
  await waiting.setLimit(3);
  const ticket = await waiting;
  assert.deepEqual([await waiting.setLimit(4), ticket.limit], [{ place: 0, waiters: 0 }, 3]);
  await Promise.all([...readers, ticket].map((held) => held.release()));
});

test('an invalid shared or limit option is rejected by name', async (t) => {
  const broker = await start(t);
  for (const limit of ['2', 2n, null, true]) await assert.rejects(broker.acquire('k', { limit }), { name: 'TypeError', message: /limit/ });
  for (const shared of [1, 'yes', null]) await assert.rejects(broker.acquire('k', { shared }), { name: 'TypeError', message: /shared/ });
  const invalid = { code: 'invalid_input', message: /limit/ };
  for (const limit of [2.5, NaN, Infinity, 1e300, 2 ** 32 + 2]) await assert.rejects(broker.acquire('k', { limit }), invalid);
  await assert.rejects(broker.acquire('k', { shared: true, limit: 2 }), invalid);
  for (const options of [{ shared: true }, { limit: 2 }]) await assert.rejects(broker.hold(['a', 'b'], options, assert.fail), invalid);
});
