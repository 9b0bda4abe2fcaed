// In Vitest and Jest, the hooks are `beforeAll` and `afterAll`.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { TicketBroker } from 'ticketing';
import { startServer } from 'ticketing/testing';

import { send } from './invoices.mjs';

let server;
let broker;

before(async () => {
  server = await startServer();
  broker = new TicketBroker({ addrs: server.address });
});

after(async () => {
  await broker.close();
  await server.stop();
});

test('sends an invoice', async () => {
  const sent = [];
  assert.equal(await send(broker, 7, (number) => sent.push(number)), true);
  assert.deepEqual(sent, [7]);
});

test('skips a locked invoice', async () => {
  const sent = [];
  await broker.hold('invoice:7', async () => {
    assert.equal(await send(broker, 7, (number) => sent.push(number)), false);
  });
  assert.deepEqual(sent, []);
});
