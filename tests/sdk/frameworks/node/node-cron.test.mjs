import assert from 'node:assert/strict';
import { test } from 'node:test';

import { TicketNotConnected, TicketUnsupported } from 'ticketing';
import { createCoordinator } from 'ticketing/node-cron';

import { connect, start, startServer, until, warnings } from '../../../../bindings/node/test/support.mjs';

test('a claim ends with a deferred release after distributedLease, also if the client closes', async (t) => {
  const server = await startServer(t, '--admin', '127.0.0.1:0');
  const [, admin] = await server.line(/listening.*admin=(127\.0\.0\.1:\d+)/);
  for (const secs of [200, 3600]) {
    const broker = connect(t, server.addr);
    await broker.waitReady(60);
    const { shouldRun } = createCoordinator(broker);
    assert.deepEqual([await shouldRun(`job${secs}`, secs * 1000), await shouldRun(`job${secs}`, secs * 1000)], [true, false]);
    await broker.close();
    const lock = await (await fetch(`http://${admin}/locks/job${secs}`)).json();
    assert.ok(lock.finished && lock.lease_left_seconds > secs / 2 && lock.lease_left_seconds <= secs + 1, JSON.stringify(lock));
  }
});

test('an unsupported distributedLease is reduced with one warning, and invalid input is rejected', async (t) => {
  const broker = await start(t);
  // An older server grants the lock before the client finds the minimum unsupported.
  t.mock.method(broker, 'acquire').mock.mockImplementationOnce(async (key) => {
    const rejected = await broker.tryAcquire(key);
    setImmediate(() => rejected.release());
    throw new TicketUnsupported('no deferred releases');
  });
  const [{ shouldRun }, emitted] = [createCoordinator(broker), warnings(t)];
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
