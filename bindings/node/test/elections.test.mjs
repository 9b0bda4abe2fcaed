// Leader election: the callback, its signals, and the iterator of a watch.

import assert from 'node:assert/strict';
import { getEventListeners, once } from 'node:events';
import { test } from 'node:test';
import { setImmediate as nextTick } from 'node:timers/promises';

import { TicketClosed, TicketInvalidInput } from '../index.mjs';
import { connect, program, start, until } from './support.mjs';

test('a campaign settles like its callback, and resigns', async (t) => {
  const broker = await start(t);
  const result = await broker.campaign('k', 'é😀 x', async (ticket, signal) => {
    assert.equal(signal, ticket.signal);
    assert.deepEqual({ ...(await broker.leader('k')) }, { value: 'é😀 x', token: ticket.token });
    const expected = { leader: { value: 'é😀 x', token: `${ticket.token}` }, holders: 1, waiters: 0 };
    assert.deepEqual(JSON.parse(JSON.stringify(await broker.status('k'))), expected);
    return 'result';
  });
  assert.equal(result, 'result');
  const error = new Error('the callback failed');
  await assert.rejects(broker.campaign('k', 'a', { wait: 0 }, () => Promise.reject(error)), error);
  assert.deepEqual(await broker.status('k'), { leader: null, holders: 0, waiters: 0 });
});

test('a signal withdraws a candidate, but not a leader', async (t) => {
  const broker = await start(t);
  const [controller, reason] = [new AbortController(), new Error('shutting down')];
  const options = { signal: controller.signal };
  await broker.campaign('k', 'a', options, async (ticket, signal) => {
    const candidate = broker.campaign('k', 'b', options, assert.fail);
    await until('the candidate to queue', async () => (await broker.status('k')).waiters === 1);
    controller.abort(reason);
    await assert.rejects(candidate, reason);
    await until('the candidate to leave', async () => (await broker.status('k')).waiters === 0);
    assert.deepEqual([signal.aborted, (await broker.leader('k')).token], [false, ticket.token]);
  });
  await assert.rejects(broker.campaign('k', 'c', options, assert.fail), reason);
});

test('closing the client aborts the signal of a leader and ends a watch', async (t) => {
  const broker = await start(t);
  const other = connect(t, broker.server.addr);
  await broker.campaign('k', 'a', async (ticket, signal) => {
    const leaders = broker.watch('k');
    await leaders.next();
    await Promise.all([assert.rejects(leaders.next(), TicketClosed), once(signal, 'abort'), void broker.close()]);
    assert.deepEqual([signal.reason.reason, (await other.leader('k')).token], ['closed', ticket.token]);
  });
  assert.equal(await other.leader('k'), null);
});

test('concurrent calls of next yield consecutive leaders', async (t) => {
  const broker = await start(t);
  const { signal } = new AbortController();
  const leaders = broker.watch('k', { signal });
  const [none, elected, resigned] = [leaders.next(), leaders.next(), leaders.next()];
  assert.deepEqual(await none, { value: null, done: false });
  await broker.campaign('k', 'a', async ({ token }) => assert.equal((await elected).value.token, token));
  assert.deepEqual(await resigned, { value: null, done: false });
  assert.deepEqual(getEventListeners(signal, 'abort'), []);
});

test('a waiting watch is ended by its signal or by return', async (t) => {
  const broker = await start(t);
  const [controller, reason] = [new AbortController(), new Error('shutting down')];
  const [aborted, returned] = [broker.watch('k', { signal: controller.signal }), broker.watch('k')];
  await Promise.all([aborted.next(), returned.next()]);
  const [rejected, ...ended] = [aborted.next(), returned.next(), returned.next()];
  await nextTick();
  controller.abort(reason);
  await assert.rejects(rejected, reason);
  const done = { value: undefined, done: true };
  assert.deepEqual(await Promise.all([returned.return(), ...ended]), [done, done, done]);
});

test('a watch that has ended does not keep the process alive', async (t) => {
  const source = `
    for await (const leader of broker.watch('k')) break;
    const leaders = broker.watch('k');
    await leaders.next();
    leaders.next();
    await broker.status('k');
    await leaders.return();
  `;
  const { code, text } = await (await program(t, source)).ended;
  assert.equal(code, 0, text);
});

test('invalid election arguments are rejected by name', async (t) => {
  const broker = await start(t);
  const lead = assert.fail;
  const cases = [
    [broker.campaign(7, 'a', lead), TypeError, /name/],
    [broker.campaign('k', undefined, lead), TypeError, /value/],
    [broker.campaign('k', '\ud800', lead), TicketInvalidInput, /value/],
    [broker.campaign('k', 'a'), TypeError, /fn/],
    [broker.campaign('k', 'a', { limit: 2 }, lead), TypeError, /limit/],
    [broker.campaign('k', 'a', { wait: '5' }, lead), TypeError, /wait/],
    [broker.campaign('k', 'a', { lease: NaN }, lead), TicketInvalidInput, /lease/],
    [broker.status(null), TypeError, /key/],
    [broker.leader(7), TypeError, /name/],
    [broker.watch(7).next(), TypeError, /name/],
    [broker.watch('k', { signal: true }).next(), TypeError, /signal/],
  ];
  await Promise.all(cases.map(([promise, { name }, message]) => assert.rejects(promise, { name, message })));
});
