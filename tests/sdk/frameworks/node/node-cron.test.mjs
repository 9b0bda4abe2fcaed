import assert from 'node:assert/strict';
import { test } from 'node:test';

import { TicketNotConnected, TicketUnsupported } from 'ticketing';
import { createCoordinator } from 'ticketing/node-cron';

import { connect, start, startServer, until } from '../../../../bindings/node/test/support.mjs';

test('a claim ends with a deferred release after distributedLease, also if the client closes', async (t) => {
  const server = await startServer(t, '--admin', '127.0.0.1:0');
  const [, admin] = await server.line(/listening.*admin=(127\.0\.0\.1:\d+)/);
  for (const [secs, ttl] of [[200, 200_000], [3600, 3_600_000], [600, Temporal.Duration.from('PT10M')], [300, { minutes: 5 }]]) {
    const broker = connect(t, server.addr);
    await broker.waitReady(60);
    const { shouldRun } = createCoordinator(broker);
    assert.deepEqual([await shouldRun(`job${secs}`, ttl), await shouldRun(`job${secs}`, ttl)], [true, false]);
    await broker.close();
    const lock = await (await fetch(`http://${admin}/locks/job${secs}`)).json();
    assert.ok(lock.finished && lock.lease_left_seconds > secs / 2 && lock.lease_left_seconds <= secs + 1, JSON.stringify(lock));
  }
});

test('an unsupported distributedLease is an error, as is invalid input', async (t) => {
  const broker = await start(t);
  t.mock.method(broker, 'hold').mock.mockImplementationOnce(async () => {
    throw new TicketUnsupported('the feature level is too low');
  });
  const { shouldRun } = createCoordinator(broker);
  await assert.rejects(shouldRun('a job:1', 600_000), TicketUnsupported);
  await assert.rejects(shouldRun('a job:2', 0), /distributedLease must be/);
  assert.throws(() => createCoordinator({}), /broker must be a TicketBroker/);
});

test('an outage is an error, not a firing that ran elsewhere', async (t) => {
  const broker = await start(t);
  await broker.server.stop();
  await until('the disconnect', () => broker.connections().every(({ open }) => !open));
  await assert.rejects(createCoordinator(broker).shouldRun('job:1', 30_000), TicketNotConnected);
});
