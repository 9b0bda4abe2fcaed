// Tests against a real three-node cluster.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import {
  TicketBusy,
  TicketIndeterminate,
  TicketNotConnected,
  TicketNotHeld,
  TicketReleaseUnconfirmed,
  TicketTimeout,
} from '../index.mjs';
import { connect, failure, startCluster, until } from './support.mjs';

/** Returns the leader's address and process ID. */
async function leader(broker, cluster) {
  const connection = await until('a leader', () => broker.connections().find(({ leads }) => leads));
  return cluster.nodes.find(({ addr }) => addr === connection.address);
}

/** Retries until the lock is acquired, and verifies any indeterminate outcome first. */
async function acquire(broker, key, lease = 30) {
  return until(`a grant of ${key}`, async () => {
    try {
      return await broker.acquire(key, 20, lease);
    } catch (error) {
      if (error instanceof TicketIndeterminate) return (await error.verify(20)) ?? undefined;
      const retryable = [TicketBusy, TicketNotConnected, TicketTimeout].some((kind) => error instanceof kind);
      if (!retryable) throw error;
      await sleep(50);
      return undefined;
    }
  });
}

test('locks survive a leader kill and tokens keep increasing', { timeout: 180_000 }, async (t) => {
  const cluster = await startCluster(t);
  const broker = connect(t, cluster.addrs);
  const other = connect(t, cluster.addrs);
  await broker.waitReady(60);

  // This lock must stay exclusively held across the failover.
  const held = await acquire(broker, 'held', 250);
  let [counter, highest, killed] = [0, held.token, false];
  const task = async (client) => {
    for (let round = 0; round < 40; round += 1) {
      const ticket = await acquire(client, 'counter');
      const seen = counter;
      if (round % 8 === 0) await sleep(1);
      counter = seen + 1;
      assert.ok(ticket.token > highest, 'a later grant has a greater token');
      highest = ticket.token;
      try {
        await ticket.release();
      } catch (error) {
        // The response was lost with the leader, and the retry found the lock released.
        const lost = error instanceof TicketReleaseUnconfirmed || error instanceof TicketNotHeld;
        if (!(killed && lost)) throw error;
      }
      if (counter >= 60 && !killed) {
        killed = true;
        process.kill((await leader(broker, cluster)).pid, 'SIGKILL');
      }
    }
  };
  await Promise.all([broker, other, broker, other].map(task));
  assert.ok(killed);
  assert.equal(counter, 160);

  assert.ok(held.remaining() > 0, 'the test itself was too slow');
  assert.ok((await failure(other.tryAcquire('held'))) instanceof TicketTimeout);
  await held.release();
  await (await acquire(other, 'held')).release();
  assert.equal(broker.connections().length, 3);
  const leading = await until('a leader', () => broker.connections().find(({ open, leads }) => open && leads));
  assert.equal(leading.domain, held.domain);
});

test('a cluster queue is FIFO, and a waiter can leave it', { timeout: 180_000 }, async (t) => {
  const cluster = await startCluster(t);
  const broker = connect(t, cluster.addrs);
  await leader(broker, cluster);
  const held = await acquire(broker, 'k');
  const order = [];
  const waiting = [];
  for (let position = 1; position <= 10; position += 1) {
    const next = broker.acquire('k', 100);
    await until(`place ${position}`, async () => (await next.place()).place === position);
    waiting.push(next);
  }
  waiting[4].cancel();
  assert.equal((await failure(waiting[4])).name, 'AbortError');
  await until('the waiter has left the queue', async () => (await waiting[5].place()).place === 5);
  await held.release();
  await Promise.all(
    waiting.map(async (next, index) => {
      if (index === 4) return;
      const ticket = await next;
      order.push(index);
      await ticket.release();
    }),
  );
  assert.deepEqual(order, [0, 1, 2, 3, 5, 6, 7, 8, 9]);

  // Lease expiry passes the lock to the next waiter.
  const short = await broker.acquire('k', 10, 1);
  const next = await broker.acquire('k', 60);
  assert.ok(next.token > short.token);
  assert.equal((await failure(short.release())).code, 'not_held');
  await next.release();
});
