// Every duration is a number of seconds, a `Temporal.Duration`, or an object of units.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';

import { TicketBroker, fromEnv } from '../index.mjs';
import { connect, failure, start } from './support.mjs';

const duration = (seconds) => Temporal.Duration.from({ seconds });

/** Jest runs a test in another realm, whose `Temporal.Duration` is a different class. */
const foreignDuration = (seconds) => runInNewContext(`Temporal.Duration.from({ seconds: ${seconds} })`);

const units = (seconds) => ({ minutes: Math.trunc(seconds / 60), milliseconds: (seconds % 60) * 1000 });

const GRANT = { key: 'k', token: '1', owner: '1', domain: null, remaining: 1 };

/** Resolves to an elector once its function has started. The function never returns. */
function hangingLeader(broker, options) {
  return new Promise((started) => {
    const elector = broker.elector('leader', 'a', options, () => new Promise(() => started(elector))).start();
  });
}

/** Each of these passes its argument as one duration, under the name that errors use. */
function parameters(broker, ticket) {
  const options = (names, call) => names.map((name) => [name, (value) => call({ [name]: value })]);
  const acquireOptions = ['lease', 'deadline', 'minRemaining', 'holdAtLeast'];
  return [
    ...options([...acquireOptions, 'wait', 'keep'], (given) => broker.hold('k', given, assert.fail)),
    ...options([...acquireOptions, 'wait', 'keep'], (given) => broker.tryHold('k', given, assert.fail)),
    ...options([...acquireOptions, 'wait'], (given) => broker.acquire('k', given)),
    ...options([...acquireOptions, 'wait'], (given) => broker.acquireAll(['k'], given)),
    ...options(acquireOptions, (given) => broker.tryAcquire('k', given)),
    ...options(['wait', 'lease', 'deadline'], (given) => broker.campaign('k', 'a', given, assert.fail)),
    ...options(['lease'], (given) => broker.elector('k', 'a', given, assert.fail)),
    ...options(['lease'], (given) => broker.adopt(GRANT, given)),
    ...options(['drainTimeout'], (given) => TicketBroker.connect(broker.server.addr, given)),
    ...options(['drainTimeout'], fromEnv),
    ['lease', (value) => broker.acquire('k', 0, value)],
    ['lease', (value) => ticket.renew(value)],
    ['upTo', (value) => ticket.keep(value)],
    ['timeout', (value) => broker.waitReady(value)],
    ['timeout', (value) => broker.elector('k', 'a', assert.fail).stop(value)],
  ];
}

test('every parameter rejects an invalid duration, and names itself', async (t) => {
  const broker = await start(t);
  const cases = [
    [{ minute: 5 }, 'TypeError', /unknown unit minute; valid units are days, hours, minutes/],
    // Temporal itself would ignore this unit, and take the null for 0.
    [{ minutes: 5, second: 30 }, 'TypeError', /unknown unit second;/],
    [{ minutes: null }, 'TypeError', /minutes must be a number, not null/],
    [{}, 'TypeError', /must be a number of seconds, a Temporal.Duration or an object such as/],
    [new Date(), 'TypeError', /must be a number of seconds/],
    ['PT5M', 'TypeError', /must be a number of seconds/],
    [{ months: 1 }, 'TicketInvalidInput', /no fixed length/],
    ...['P1Y', 'P1M', 'P1W'].map((text) => [Temporal.Duration.from(text), 'TicketInvalidInput', /no fixed length/]),
    [{ seconds: 1.5 }, 'TicketInvalidInput', /integers/],
    [{ minutes: 1, seconds: -1 }, 'TicketInvalidInput', /integers/],
    [duration(-1), 'TicketInvalidInput', /non-negative/],
  ];
  for (const [name, call] of parameters(broker, await broker.acquire('held'))) {
    for (const [value, kind, message] of cases) {
      const error = await failure(Promise.try(call, value));
      assert.ok(error.name === kind && error.message.startsWith(name) && message.test(error.message), `${call}: ${error}`);
    }
  }
});

for (const form of [duration, foreignDuration, units]) {
  test(`an option or argument takes its length from ${form.name}`, async (t) => {
    const broker = await start(t, { drainTimeout: form(0) });
    await broker.waitReady(form(60));
    const ticket = await broker.acquire('k', { wait: form(60), deadline: form(60), lease: form(130), minRemaining: form(61) });
    assert.ok(ticket.remaining() > 70 && ticket.remaining() <= 130);
    await ticket.renew(form(250));
    assert.ok(ticket.remaining() > 190);
    assert.equal(ticket.keep(form(3600)).signal.aborted, false);
    assert.deepEqual(await broker.tryHold('k', { wait: form(1), keep: form(60) }, assert.fail), { skipped: true });

    // A minimum hold raises the lease.
    assert.ok((await broker.hold('job', { holdAtLeast: form(200) }, (held) => held.remaining())) > 140);
    assert.deepEqual(await broker.tryHold('job', assert.fail), { skipped: true });

    const elector = await hangingLeader(broker, { lease: form(100) });
    await assert.rejects(elector.stop(form(1)), /did not stop within 1 s/);
  });
}

test('a Temporal.Duration is never taken for empty options', async (t) => {
  const broker = await start(t);
  for (const form of [duration, foreignDuration]) {
    const other = connect(t, broker.server.addr);
    const tickets = [
      await other.acquire('a', form(60), form(200)),
      await other.acquireAll(['b'], form(60), form(200)),
      await other.tryAcquire('c', form(200)),
      await other.adopt((await other.acquire('d')).detach(), form(200)),
    ];
    for (const ticket of tickets) assert.ok(ticket.remaining() > 140);
    for (const call of [other.acquire('a', form(90_000)), other.acquireAll(['a'], form(90_000))].map(failure)) {
      assert.match((await call).message, /invalid wait/);
    }
    await other.close();

    const calls = [
      (value) => broker.hold('k', value),
      (value) => broker.hold('k', value, assert.fail),
      (value) => broker.tryHold('k', value, assert.fail),
      (value) => broker.campaign('k', 'a', value, assert.fail),
      (value) => broker.elector('k', 'a', value, assert.fail),
      (value) => broker.watch('k', value).next(),
      (value) => TicketBroker.connect(broker.server.addr, value),
      fromEnv,
    ];
    for (const call of calls) await assert.rejects(Promise.try(call, form(5)), { name: 'TypeError', message: /not a Temporal.Duration/ });
  }
});

test('a duration keeps its fraction of a second, and a day is 24 hours', async (t) => {
  const broker = await start(t, { drainTimeout: 0 });
  const elector = await hangingLeader(broker);
  await assert.rejects(elector.stop({ milliseconds: 25 }), /within 0.025 s/);
  await (await broker.acquire('k', { wait: { days: 1 } })).release();
  await assert.rejects(broker.acquire('k', { wait: { days: 1, seconds: 1 } }), /invalid wait/);
});

test('the error for a lease in milliseconds suspects the unit', async (t) => {
  const broker = await start(t);
  const ticket = await broker.acquire('held');
  for (const [, call] of parameters(broker, ticket).filter(([name]) => name === 'lease')) {
    await assert.rejects(Promise.try(call, 30_000), { code: 'invalid_input', message: /milliseconds/ });
  }
});
