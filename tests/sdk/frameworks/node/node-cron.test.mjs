import assert from 'node:assert/strict';
import { test } from 'node:test';

import { TicketNotConnected } from 'ticketing';
import { createCoordinator } from 'ticketing/node-cron';

import { start, until, warnings } from '../../../../bindings/node/test/support.mjs';

test('an excessive distributedLease is reduced with one warning, and invalid input is rejected', async (t) => {
  const [{ shouldRun }, emitted] = [createCoordinator(await start(t)), warnings(t)];
  assert.deepEqual([await shouldRun('a job:1', 600_000), await shouldRun('a job:1', 600_000)], [true, false]);
  assert.deepEqual(emitted.map(({ code }) => code), ['TICKETING_LEASE_CLAMPED']);
  await assert.rejects(shouldRun('a job:2', 0), /distributedLease must be/);
  assert.throws(() => createCoordinator({}), /broker must be a TicketBroker/);
});

test('an outage is an error, not a firing that ran elsewhere', async (t) => {
  const broker = await start(t);
  await broker.server.stop();
  await until('the disconnect', () => broker.connections().every(({ open }) => !open));
  await assert.rejects(createCoordinator(broker).shouldRun('job:1', 30_000), TicketNotConnected);
});
