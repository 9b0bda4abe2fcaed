// The parts of an unscoped hold that are implemented in JavaScript. The scenarios cover the rest.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';

import { connect, packageRoot, program, start, startServer, until, warnings } from './support.mjs';

const ENDINGS = [(ticket) => ticket.release(), (ticket) => ticket[Symbol.asyncDispose]()];

test('release and await using end the hold once, and report a loss', async (t) => {
  const broker = await start(t);
  const other = connect(t, broker.server.addr);
  for (const end of ENDINGS) {
    for (const keys of ['k', ['j', 'k']]) {
      const ticket = await broker.hold(keys);
      assert.throws(() => ticket.detach(), { code: 'invalid_input' });
      await end(ticket);
      assert.equal(ticket.signal.aborted, false);

      // This hold reuses the call number of the first.
      const next = await broker.hold(keys, { wait: 0 });
      await assert.rejects(ticket.release(), /already released/);
      await ticket[Symbol.asyncDispose]();
      ticket[Symbol.dispose]();
      await other.release('k', next.token ?? next.tokens.get('k'));
      await assert.rejects(end(next), { code: 'not_held', reason: 'not_held' });
    }
  }
});

test('await using does not fail finished work if its release is unconfirmed', async (t) => {
  const server = await startServer(t);
  const ticket = await connect(t, server.addr).hold('k');
  await server.stop();
  await ticket[Symbol.asyncDispose]();
});

test('using releases in the background, and warns of a loss that only the release reveals', async (t) => {
  const broker = await start(t);
  const emitted = warnings(t);
  (await broker.hold('k', { lease: 250 }))[Symbol.dispose]();
  const ticket = await broker.hold('k');
  await connect(t, broker.server.addr).release('k', ticket.token);
  ticket[Symbol.dispose]();
  await until('a warning', () => emitted.some(({ cause }) => cause?.token === ticket.token));
});

test('a release after the drain timeout reports the loss', async (t) => {
  const { addr } = await startServer(t);
  for (const [index, end] of ENDINGS.entries()) {
    const broker = connect(t, addr, { drainTimeout: 0.05 });
    const ticket = await broker.hold(`k${index}`);
    await broker.close();
    assert.ok(ticket.lossSignal.aborted);
    await assert.rejects(end(ticket), { code: 'not_held', reason: 'closed' });
  }
});

test('an abort either cancels the acquire, or has no effect on the ticket', async (t) => {
  const broker = await start(t);
  for (let microtasks = 0; microtasks < 20; microtasks += 1) {
    const controller = new AbortController();
    // These usually complete in one batch, so the abort falls on each step of the second delivery.
    const [first, second] = [broker.acquire('first'), broker.hold('k', { signal: controller.signal })];
    const marker = await first;
    for (let count = 0; count < microtasks; count += 1) await Promise.resolve();
    controller.abort();
    const ticket = await second.catch((error) => assert.equal(error, controller.signal.reason));
    assert.ok(!ticket?.signal.aborted);
    await Promise.all([ticket?.release(), marker.release()]);
    await broker.hold('k', () => {});
  }
});

test('garbage collection does not end a hold, and frees its client after the release or the loss', async (t) => {
  const { ended } = await program(t, `
    import assert from 'node:assert/strict';
    import { subscribe } from 'node:diagnostics_channel';
    import { until } from './test/support.mjs';
    // A collected client reports a disconnection.
    const collected = new Set();
    subscribe('ticketing:connection', ({ client, connected }) => connected || collected.add(client));
    const forget = async (key, use) => {
      const ticket = await TicketBroker.connect(broker.connections()[0].address).hold(key, { lease: 3 });
      await use?.(ticket);
      return { key, token: ticket.token, signal: ticket.lossSignal };
    };
    const holds = [await forget('plain'), await forget('stopped', (ticket) => ticket.stepDown())];
    await forget('released', (ticket) => ticket.release());
    setInterval(gc, 200).unref();
    await Promise.all(holds.map(async ({ key, token, signal }) => {
      await assert.rejects(broker.hold(key, { wait: 4 }), { code: 'timeout' });
      assert.ok(!signal.aborted);
      await broker.release(key, token);
      await until('the loss', () => signal.aborted);
    }));
    holds.length = 0;
    await until('the clients are collected', () => collected.size >= 3);
    await broker.close();
  `, { args: ['--expose-gc'] });
  const { code, text } = await ended;
  assert.equal(code, 0, text);
  assert.doesNotMatch(text, /TICKETING_TICKET_DROPPED/);
  assert.equal(text.match(/TICKETING_HOLD_LEAKED/g).length, 2, text);
});

test('a collected ticket warns once, and only if its unscoped hold is still held', async (t) => {
  const { ended } = await program(t, `
    import { until } from './test/support.mjs';
    let [collected, warned] = [0, 0];
    process.on('warning', ({ code }) => (warned += code === 'TICKETING_HOLD_LEAKED'));
    const registry = new FinalizationRegistry(() => (collected += 1));
    const watch = (ticket) => (registry.register(ticket), ticket);
    const hold = (keys, options = {}) => broker.hold(keys, options).then(watch);
    await (async () => {
      const blocker = await hold('race');
      await Promise.race([hold('race'), 'timed out']);
      await Promise.all([hold('sibling'), hold('race', { wait: 0 })]).catch(() => {});
      await blocker.release();
      await hold([...'abcdefg']);
      // A using declaration reads this method. Its scope can await a promise that never settles.
      void (await hold('scoped'))[Symbol.asyncDispose];
      const lost = await hold('lost');
      await broker.release('lost', lost.token);
      await lost.renew(30).catch(() => {});
    })();
    const referenced = await hold('referenced');
    await until('the collection', () => (gc(), collected === 6));
    // Each registry is cleaned up in a task of its own.
    await until('the warnings', () => warned >= 3);
    await referenced.release();
  `, { args: ['--expose-gc'] });
  const { code, text } = await ended;
  assert.equal(code, 0, text);
  const keys = [...text.matchAll(/TICKETING_HOLD_LEAKED[^"]*(".*")/g)].map(([, quoted]) => quoted);
  assert.deepEqual(keys.sort(), ['"a", "b", "c", "d", "e"', '"race"', '"sibling"']);
});

test('a hold does not keep its worker alive, and ends with it', async (t) => {
  const broker = await start(t);
  for (const isTerminated of [false, true]) {
    const source = `
      const { parentPort } = require('node:worker_threads');
      const broker = require(${JSON.stringify(packageRoot)}).TicketBroker.connect('${broker.server.addr}');
      broker.hold('k', { lease: 250 }).then(() => parentPort.postMessage('held'));
      if (${isTerminated}) setInterval(() => {}, 1000);
    `;
    const worker = new Worker(source, { eval: true });
    await Promise.all([once(worker, 'exit'), once(worker, 'message').then(() => isTerminated && worker.terminate())]);
    await broker.hold('k', () => {});
  }
});
