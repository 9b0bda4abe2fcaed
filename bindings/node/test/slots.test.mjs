// A client with one caller reuses one slot of the packet interface, so every old ticket shares it with a later one.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import { TicketNotHeld } from '../index.mjs';
import native from '../lib/native.js';
import { start } from './support.mjs';

test('an ended block never affects the next caller of its slot', async (t) => {
  const broker = await start(t);
  const [tickets, controllers, acquires] = [[], [], []];
  for (let round = 0; round < 6; round++) {
    const controller = new AbortController();
    const block = broker.hold('k', { signal: controller.signal }, async (ticket, signal) => {
      for (const old of tickets) {
        old.stepDown();
        await old[Symbol.asyncDispose]();
        await assert.rejects(old.release(), TicketNotHeld);
        assert.equal(old.remaining(), 0);
      }
      assert.deepEqual(await broker.tryHold('k', () => {}), { skipped: true });
      assert.equal(signal.aborted, false);
      // This signal is still in flight when the next block starts.
      if (round % 2) ticket.stepDown();
      tickets.push(ticket);
    });
    for (const old of controllers) old.abort();
    for (const old of acquires) old.cancel();
    await block;
    assert.deepEqual(tickets.map(({ signal }) => signal.aborted), tickets.map((_, index) => index % 2 === 1));
    controllers.push(controller);
    acquires.push(broker.acquire('other'));
    await (await acquires.at(-1)).release();
  }
});

test('a block that is neither lost nor stopped costs two packets and one claim', async (t) => {
  const broker = await start(t);
  await broker.hold('k', () => {});
  const methods = Object.getOwnPropertyNames(native.Core.prototype).filter((name) => !['constructor', 'drain', 'keepAlive'].includes(name));
  const mocks = methods.map((name) => [name, t.mock.method(native.Core.prototype, name).mock]);
  await broker.hold('k', () => {});
  const calls = mocks.map(([name, mock]) => [name, mock.callCount()]).filter(([, count]) => count > 0);
  assert.deepEqual(Object.fromEntries(calls), { send: 2, claim: 1 });
});
