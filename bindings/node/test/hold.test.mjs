// The parts of `hold`, `tryHold` and `fromEnv` that are implemented in JavaScript. The scenarios cover the rest.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { TicketClosed, TicketInvalidInput, TicketNotHeld, TicketTimeout, fromEnv } from '../index.mjs';
import { binary, connect, failure, start, startServer, until } from './support.mjs';

/** The ways in which a callback ends because of its signal. */
const CANCELLATIONS = [(signal) => once(signal, 'never', { signal }), (signal) => signal.throwIfAborted()];

function assertLoss(error, reason) {
  assert.ok(error instanceof TicketNotHeld, String(error));
  assert.equal(error.reason, reason);
}

/** Replaces the environment until the test finishes. */
function setEnvironment(t, variables) {
  const { env } = process;
  process.env = variables;
  t.after(() => (process.env = env));
}

test('fromEnv reads process.env, and accepts the options that have no variable', async (t) => {
  const { addr } = await startServer(t);
  setEnvironment(t, { TICKETING_SERVERS: addr, TICKETING_TLS: undefined });
  const broker = fromEnv({ maxPending: 1, drainTimeout: 1, onlyConfigured: true });
  t.after(() => broker.close());
  const waiters = [];
  const fillQueue = () => {
    waiters.push(broker.hold('k', () => {}), broker.hold('k', () => {}));
    return Promise.race(waiters);
  };
  await assert.rejects(broker.hold('k', fillQueue), { code: 'client_capacity' });
  await Promise.allSettled(waiters);
  assert.equal(broker.connections()[0].address, addr);

  for (const options of [{ addrs: addr }, { tls: true }, { drainTimeout: '1' }, addr]) assert.throws(() => fromEnv(options), TypeError);
  process.env.TICKETING_TSL = '1';
  assert.throws(fromEnv, { code: 'invalid_input', message: /TICKETING_TSL/ });
});

test('hold rejects invalid arguments, and no other call accepts its preset', async (t) => {
  const broker = await start(t);
  const options = [{ resolve: false }, { throwOnReleaseError: false }, { hold: false }, { keep: '5' }, 5, null];
  for (const args of [[undefined], [{}, undefined], [null], [5], [Promise.resolve()], [function* () {}], [assert.fail, {}], ...options.map((one) => [one, assert.fail])]) {
    for (const call of ['hold', 'tryHold']) await assert.rejects(broker[call]('k', ...args), TypeError);
  }
  for (const one of options) await assert.rejects(broker.hold('k', one), TypeError);
  await assert.rejects(broker.hold('a b'), { code: 'invalid_input' });
  for (const name of ['hold', 'throwOnReleaseError']) {
    const option = { [name]: true };
    const calls = [broker.acquire('k', option), broker.campaign('k', 'a', option, assert.fail), broker.adopt('{}', option)];
    await Promise.all(calls.map((call) => assert.rejects(call, { name: 'TypeError', message: new RegExp(`unknown option ${name}`) })));
  }
  await assert.rejects(broker.hold('k', (ticket) => ticket.detach()), TicketInvalidInput);
  assert.equal((await broker.status('k')).holders, 0);
});

test('the error for an invalid callback describes the callback, and not the options', async (t) => {
  const broker = await start(t);
  const cases = [[[{}, undefined], 'undefined'], [[undefined], 'undefined'], [[{}, null], 'null'], [[5], 'number'], [[Promise.resolve()], 'object']];
  for (const [call, ...value] of [['hold'], ['tryHold'], ['campaign', 'a'], ['elector', 'a']]) {
    for (const [args, found] of cases) {
      await assert.rejects(async () => broker[call]('k', ...value, ...args), { message: `fn must be a function, not ${found}` });
    }
  }
  assert.equal(await broker.hold('k', () => 7, undefined), 7);
});

test('tryHold skips only if its own lock is held', async (t) => {
  const broker = await start(t);
  assert.deepEqual(await broker.tryHold(['free'], ({ tokens }) => tokens.size), { skipped: false, value: 1 });
  await broker.hold('held', async () => {
    for (const keys of ['held', ['another', 'held']]) assert.deepEqual(await broker.tryHold(keys, assert.fail), { skipped: true });
    await assert.rejects(broker.tryHold('free', () => broker.hold('held', { wait: 0 }, assert.fail)), TicketTimeout);
  });
  await broker.close();
  await assert.rejects(broker.tryHold('free', assert.fail), TicketClosed);
});

test('hold reports a loss however its callback ends, unless the callback throws its own error', async (t) => {
  const broker = await start(t);
  const [other, thrown] = [connect(t, broker.server.addr), new Error('inside')];
  t.mock.method(process, 'emitWarning', () => {});
  const lose = (end) =>
    broker.hold('k', async (ticket) => {
      await other.release('k', ticket.token);
      return end(ticket);
    });
  const endings = [
    () => 'done',
    () => ({ lift() {}, subscribe() {} }),
    (ticket) => ticket.release().catch(() => {}),
    (ticket) => void ticket.release().catch(() => {}),
    (ticket) => void ticket.release(),
    (ticket) => ticket[Symbol.dispose](),
    (ticket) => ticket[Symbol.asyncDispose](),
    ...CANCELLATIONS.map((cancel) => (ticket) => (ticket.stepDown(), cancel(ticket.signal))),
  ];
  for (const end of endings) assertLoss(await failure(lose(end)), 'not_held');
  assert.equal(await failure(lose(() => Promise.reject(thrown))), thrown);
  assert.equal(await broker.hold('k', (ticket) => ticket.release().then(() => 'done')), 'done');
});

test('a callback that its signal cancels makes hold report the loss', async (t) => {
  const broker = await start(t);
  const holds = ['signal', 'lossSignal'].flatMap((name) =>
    CANCELLATIONS.map((cancel, index) =>
      broker.hold(`${name}${index}`, { lease: 2, keep: 0 }, async ({ [name]: signal }) => {
        await until('the signal', () => signal.aborted);
        await cancel(signal);
      }),
    ),
  );
  for (const error of await Promise.all(holds.map(failure))) assertLoss(error, 'time_limit');
});

test('close fails a hold only if it cancels the callback or the drain times out', async (t) => {
  const { addr } = await startServer(t);
  const closeDuring = (key, drainTimeout, end) => {
    const broker = connect(t, addr, { drainTimeout });
    return broker.hold(key, (_, signal) => end(broker.close(), signal));
  };
  assert.equal(await closeDuring('k', 60, () => 'finished'), 'finished');
  for (const cancel of CANCELLATIONS) assertLoss(await failure(closeDuring('k', 60, (_, signal) => cancel(signal))), 'closed');
  assertLoss(await failure(closeDuring('k', 0.05, (closed) => closed)), 'closed');

  const foreign = AbortSignal.abort();
  const error = await failure(closeDuring('another', 60, () => sleep(0, undefined, { signal: foreign })));
  assert.equal(error.cause, foreign.reason);
});

test('a blocked event loop does not cost a lease for each waiting hold', async (t) => {
  const broker = await start(t);
  const { token } = (await broker.acquire('k')).detach();
  const [expired, ...others] = [6, 250, 250].map((lease) => broker.hold('k', { wait: 250, lease }, () => 'sold'));
  await until('the holds wait', async () => (await broker.status('k')).waiters === 3);
  const block = (...args) => execFileSync(binary('ticketing'), ['--server', broker.server.addr, ...args]);
  block('release', 'k', '--token', String(token));
  block('acquire', 'k', '--wait', '60', '--lease', '1');
  await assert.rejects(expired, { code: 'insufficient_lease' });
  assert.deepEqual(await Promise.all(others), ['sold', 'sold']);
});

test('a grant that has waited for a blocked event loop is renewed first, unless the call is aborted', async (t) => {
  const broker = await start(t);
  const controller = new AbortController();
  const renewed = broker.hold('renewed', { lease: 10 }, (ticket) => ticket.remaining());
  const aborted = broker.hold('aborted', { lease: 10, signal: controller.signal }, () => assert.fail('the callback ran'));
  // This call submits the others, and completes in the same batch, after they have started their renewals.
  const last = broker.acquireAll(['last']);
  // The notice is 2 s, and less than twice that is left afterwards.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 6100);
  const marker = await last;
  controller.abort();
  await assert.rejects(aborted, { name: 'AbortError' });
  assert.ok((await renewed) > 4);
  await marker.release();
  await (await broker.acquire('aborted')).release();
});
