// A busy event loop borrows the client's sessions, and must lose nothing if it then stops taking turns.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { describe, test } from 'node:test';
import { Worker } from 'node:worker_threads';

import { busy, packageRoot, program, start, until } from './support.mjs';

/** Whether a descriptor is in an epoll instance that the event loop's own instance watches. */
function hasLoan() {
  const read = (fd) => {
    try {
      return readFileSync(`/proc/self/fdinfo/${fd}`, 'utf8');
    } catch {
      return '';
    }
  };
  const watched = (fd) => [...read(fd).matchAll(/^tfd: +(\d+)/gm)].map(([, fd]) => fd);
  hasLoan.nested = hasLoan.nested?.length ? hasLoan.nested : readdirSync('/proc/self/fdinfo').flatMap(watched);
  const isLent = hasLoan.nested.some((fd) => watched(fd).length > 0);
  // The next client can have other descriptors.
  if (isLent) hasLoan.nested = undefined;
  return isLent;
}

/** Keeps the client busy, and returns whether it has lent a session. */
async function borrow(broker, rounds = 2000) {
  await broker.waitReady(60);
  for (let round = 0; round < rounds; round++) {
    await Promise.all(Array.from({ length: 70 }, () => broker.waitReady(60)));
    if (hasLoan()) return true;
  }
  return false;
}

const helpers = `
  const { readFileSync, readdirSync } = process.getBuiltinModule('node:fs');
  ${hasLoan}
  ${borrow}
`;

/** Starts a worker that has its own `broker`. `flag` is shared with it. */
function startWorker(t, addr, body, flag = new Int32Array(new SharedArrayBuffer(4))) {
  const source = `
    const { parentPort, workerData: flag } = require('node:worker_threads');
    const { TicketBroker } = require(${JSON.stringify(path.join(packageRoot, 'index.js'))});
    const broker = new TicketBroker({ addrs: ${JSON.stringify(addr)} });
    ${helpers}
    (async () => { ${body} })();
  `;
  const worker = new Worker(source, { eval: true, workerData: flag });
  t.after(() => worker.terminate());
  return worker;
}

describe('loans', { skip: process.platform !== 'linux' && 'only Linux has loans' }, () => {
  test('a blocked loop still releases, cancels and renews', async (t) => {
    const broker = await start(t);
    const flag = new Int32Array(new SharedArrayBuffer(4));
    const body = `
      const block = () => (parentPort.postMessage('blocked'), Atomics.wait(flag, 0, 0), Atomics.store(flag, 0, 0));
      await broker.hold('renewed', { lease: 1 }, async (ticket, signal) => {
        const released = await broker.acquire('released', 60, 250);
        const waiter = broker.acquire('renewed', 250);
        waiter.catch(() => {});
        for (const action of [() => released.release(), () => waiter.cancel(), () => {}]) {
          if (!(await borrow(broker))) throw new Error('no loan');
          action();
          await null;
          await null;
          block();
        }
      });
      parentPort.postMessage('held');
    `;
    const worker = startWorker(t, broker.server.addr, body, flag);
    const checks = [
      () => until('the release', async () => (await broker.status('released')).holders === 0),
      () => until('the cancellation', async () => (await broker.status('renewed')).waiters === 0),
      () => busy(2),
    ];
    for (const check of checks) {
      await once(worker, 'message');
      await check();
      Atomics.store(flag, 0, 1);
      Atomics.notify(flag, 0);
    }
    assert.deepEqual(await once(worker, 'message'), ['held']);
  });

  test('fake timers stop neither the turns nor the renewals', async (t) => {
    const broker = await start(t);
    t.mock.timers.enable();
    await broker.hold('renewed', { lease: 1 }, async () => {
      assert.ok(await borrow(broker));
      for (let round = 0; round < 200; round++) await broker.hold('k', () => {});
      assert.ok(await borrow(broker));
      busy(2);
    });
    t.mock.timers.reset();
  });

  test('a worker that exits during a loan releases its locks', async (t) => {
    const broker = await start(t);
    for (const exit of ['process.exit()', "throw new Error('failed')", "parentPort.postMessage(0); for (;;) await broker.hold('other', () => {})"]) {
      const flag = new Int32Array(new SharedArrayBuffer(4));
      const body = `await broker.acquire('k', 60, 250); flag[0] = await borrow(broker); ${exit}`;
      const worker = startWorker(t, broker.server.addr, body, flag);
      worker.on('error', () => {}).on('message', () => worker.terminate());
      await new Promise((resolve) => worker.on('exit', resolve));
      assert.equal(flag[0], 1);
      await broker.hold('k', () => {});
    }
  });

  test('an uncaught exception in a turn is reported, and affects no other call', async (t) => {
    const source = `
      let caught = 0;
      process.on('uncaughtException', (error) => (caught += error.message === 'own' ? 1 : NaN));
      for (let round = 0; round < 20; round++) {
        if (!(await borrow(broker))) process.exit(2);
        await broker.hold('k', () => process.nextTick(() => { throw new Error('own'); }));
      }
      console.log(caught);
    `;
    const { ended } = await program(t, helpers + source);
    assert.deepEqual(await ended, { code: 0, signal: null, text: '20' });
  });

  test('a loan keeps no process alive, with or without a close', async (t) => {
    for (const end of ['', 'await broker.close();']) {
      const { ended } = await program(t, `${helpers} console.log(await borrow(broker)); ${end}`);
      assert.deepEqual(await ended, { code: 0, signal: null, text: 'true' });
    }
  });

  test('a runtime whose loop is not that of Node.js never borrows', async (t) => {
    const args = ['--import', 'data:text/javascript,process.versions.bun = "1"'];
    const { ended } = await program(t, `${helpers} console.log(await borrow(broker, 20));`, { args });
    assert.deepEqual(await ended, { code: 0, signal: null, text: 'false' });
  });
});
