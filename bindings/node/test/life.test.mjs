// When processes, workers and objects end.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';

import { packageRoot, program, run, start, startServer, until } from './support.mjs';

const require = createRequire(import.meta.url);
const index = require.resolve('../index.js');

/** How many wait for `k`, which is held. */
async function waiters(broker) {
  const acquire = broker.acquire('k');
  acquire.catch(() => {});
  const place = await until('a place', async () => {
    const seen = await acquire.place();
    return seen.place > 0 && seen;
  });
  acquire.cancel();
  return place.waiters - 1;
}

test('an idle broker does not keep the process alive', async (t) => {
  const { ended } = await program(t, `
    await broker.waitReady(60);
    const ticket = await broker.acquire('k');
    console.log('idle, holding', ticket.key);
    globalThis.kept = [broker, ticket];
  `);
  assert.deepEqual(await ended, { code: 0, signal: null, text: 'idle, holding k' });
});

test('an acquire that somebody waits for does', async (t) => {
  const { ended } = await program(t, `
    const held = await broker.acquire('k', 30, 1);
    // Nothing else is under way until that lease ends.
    broker.acquire('k').then((ticket) => console.log('granted', ticket.token > held.token));
  `);
  assert.deepEqual(await ended, { code: 0, signal: null, text: 'granted true' });
});

test('a process that exits in the middle of it all just ends', async (t) => {
  for (const end of [
    'process.exit(7)',
    'broker.acquire("k").finally(() => {}); setImmediate(() => process.exit(7))',
    'await held.release().then(() => process.exit(7))',
    'const mine = await broker.acquire("mine"); const next = broker.acquire("mine").then(() => process.exit(7)); await mine.release(); await next',
    'process.exitCode = 7; broker.close()',
  ]) {
    const { ended } = await program(t, `
      const held = await broker.acquire('k');
      for (let count = 0; count < 100; count += 1) broker.acquire('k').catch(() => {});
      ${end};
    `);
    const { code, signal, text } = await ended;
    assert.deepEqual({ code, signal, text }, { code: 7, signal: null, text: '' }, end);
  }
});

test('what a callback throws goes where it always goes', async (t) => {
  const { ended } = await program(t, `
    const thrown = new Promise((resolve) => {
      let count = 0;
      const told = (how) => (error) => {
        console.log(how, error.message);
        if (++count === 2) resolve();
      };
      process.on('uncaughtException', told('uncaught'));
      process.on('unhandledRejection', told('unhandled'));
    });
    broker.acquire('a').then((ticket) => { throw new Error('in then'); });
    broker.acquire('b').then((ticket) => process.nextTick(() => { throw new Error('in a tick'); }));
    await broker.withLock('c', () => { throw new Error('in a section'); }).catch((error) => console.log('caught', error.message));
    await thrown;
    // Nothing of that has harmed anything.
    await (await broker.acquire('c')).release();
    console.log('fine');
    await broker.close();
  `);
  const { code, text } = await ended;
  const lines = text.split('\n');
  assert.equal(code, 0, text);
  assert.equal(lines.pop(), 'fine');
  assert.deepEqual(lines.sort(), ['caught in a section', 'uncaught in a tick', 'unhandled in then']);
});

/** How often a worker is terminated. */
const TERMINATIONS = Number(process.env.TICKETING_TERMINATIONS ?? 500);

test('workers are terminated with acquires under way', { timeout: 900_000 }, async (t) => {
  const main = await start(t);
  const { addr } = main.server;
  const held = await main.acquire('k', 30, 250);
  const source = `
    const { parentPort } = require('node:worker_threads');
    const { TicketBroker } = require(${JSON.stringify(index)});
    const broker = new TicketBroker({ addrs: ${JSON.stringify(addr)} });
    broker.acquire('k').finally(() => {});
    broker.acquire('k', { signal: AbortSignal.timeout(1) }).catch(() => {});
    broker.acquire('free' + Math.random()).then(() => {});
    broker.waitReady(60).then(() => parentPort.postMessage('ready'));
  `;
  const terminate = async (round) => {
    const worker = new Worker(source, { eval: true });
    const failed = new Promise((_, reject) => worker.once('error', reject));
    // At every moment of its life.
    const moment = round % 2 === 0 ? new Promise((resolve) => worker.once('message', resolve)) : sleep(round % 97);
    await Promise.race([moment, failed]);
    await worker.terminate();
  };
  const rounds = Array.from({ length: TERMINATIONS }, (_, round) => round).values();
  const terminator = async () => {
    for (const round of rounds) await terminate(round);
  };
  await Promise.all([terminator(), terminator(), terminator()]);
  // What they waited for has ended with them.
  await until('nobody waits', async () => (await waiters(main)) === 0);
  await held.release();
});

test('an addon that only workers ever loaded survives them', async (t) => {
  const { addr } = await startServer(t);
  const { code, signal, text } = await run(t, `
    const { Worker } = require('node:worker_threads');
    const source = \`
      const { parentPort } = require('node:worker_threads');
      const { TicketBroker } = require(${JSON.stringify(index)});
      const broker = new TicketBroker({ addrs: ${JSON.stringify(addr)} });
      broker.acquire('k').then(() => parentPort.postMessage('held'));
      for (let count = 0; count < 10; count += 1) broker.acquire('other').then((ticket) => ticket.release());
    \`;
    (async () => {
      for (let round = 0; round < 20; round += 1) {
        const worker = new Worker(source, { eval: true });
        // The tickets of the last one were given back, or this would take 60 s.
        await new Promise((resolve, reject) => worker.once('message', resolve).once('error', reject));
        await worker.terminate();
      }
      console.log('through');
    })();
  `, { type: 'commonjs' });
  assert.deepEqual({ code, signal, text }, { code: 0, signal: null, text: 'through' });
});

test('a worker ends by itself when nothing is under way', async (t) => {
  const { addr } = await startServer(t);
  const worker = new Worker(
    `const { TicketBroker } = require(${JSON.stringify(index)});
     const broker = new TicketBroker({ addrs: ${JSON.stringify(addr)} });
     broker.acquire('k').then((ticket) => ticket.release());`,
    { eval: true },
  );
  assert.equal(await new Promise((resolve, reject) => worker.once('exit', resolve).once('error', reject)), 0);
});

test('it can be loaded again and again', async (t) => {
  const { addr } = await startServer(t);
  const seen = new Set();
  for (let round = 0; round < 30; round += 1) {
    for (const file of Object.keys(require.cache)) {
      if (file.startsWith(packageRoot)) delete require.cache[file];
    }
    const again = require('../index.js');
    assert.ok(!seen.has(again.TicketBroker));
    seen.add(again.TicketBroker);
    const broker = new again.TicketBroker({ addrs: addr });
    await (await broker.acquire('k')).release();
    // Some are left as they are.
    if (round % 2 === 0) await broker.close();
  }
});

test('of a crowd of tickets only those are given back that were forgotten', async (t) => {
  const { ended } = await program(t, `
    const keys = (name) => Array.from({ length: 5000 }, (_, key) => name + key);
    const take = (name) => Promise.all(keys(name).map((key) => broker.acquire(key, 50, 250)));
    const release = (tickets) => Promise.all(tickets.map((ticket) => ticket.release()));
    // Those that are kept get the numbers of these, of which some were watched already and some not.
    await take('released').then(release);
    const kept = await take('kept');
    await take('forgotten').then(() => {});
    const collector = setInterval(gc, 100);
    await take('forgotten').then(release);
    clearInterval(collector);
    await release(kept);
  `, { args: ['--expose-gc', '--no-warnings'] });
  assert.deepEqual(await ended, { code: 0, signal: null, text: '' });
});

test('a ticket that is collected is given back, and so is a broker that was forgotten', async (t) => {
  const { ended } = await program(t, `
    import { createRequire } from 'node:module';
    const { Bridge } = createRequire(${JSON.stringify(index)})('./lib/bridge.js');
    await broker.acquire('k', 30, 250);
    while (true) {
      gc();
      const ticket = await broker.tryAcquire('k').catch(() => undefined);
      if (ticket) break;
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
    console.log('given back');

    // With a cycle through it, and never closed.
    const addr = broker.connections()[0].address;
    const forget = async () => {
      const forgotten = new TicketBroker({ addrs: addr });
      forgotten.myself = { forgotten };
      await forgotten.acquire('other', 30, 250);
      // What is behind a broker, and what the addon could hold.
      const bridge = new Bridge({ addresses: [addr] });
      await bridge.ask((core, number) => core.waitReady(number, 30));
      return [new WeakRef(forgotten), new WeakRef(bridge)];
    };
    const gone = await forget();
    do {
      // A reference that was looked at holds until the next turn.
      await new Promise((resolve) => setTimeout(resolve, 10));
      gc();
    } while (gone.some((reference) => reference.deref()));
    await (await broker.acquire('other', 30)).release();
    console.log('gone');
    await broker.close();
  `, { args: ['--expose-gc'] });
  const { code, text } = await ended;
  assert.equal(code, 0, text);
  // Somebody may believe to hold a lock: that is not for those alone who look for warnings.
  const warnings = text.split('\n').filter((line) => line.includes('TICKETING_TICKET_DROPPED'));
  assert.equal(warnings.length, 2, text);
  for (const [index, key] of ['k', 'other'].entries()) assert.ok(warnings[index].includes(`broker.withLock("${key}", `), text);
  assert.deepEqual(text.split('\n').filter((line) => /^(given back|gone)$/.test(line)), ['given back', 'gone']);
});

test('a broker that was closed leaves nothing open, whether it is collected or not', { skip: process.platform !== 'linux' && 'needs /proc' }, async (t) => {
  const { ended } = await program(t, `
    import { createHook } from 'node:async_hooks';
    import { readdirSync } from 'node:fs';
    // As Jest finds them.
    const handles = new Set();
    createHook({
      init: (id, type) => { if (type.startsWith('napi')) handles.add(id); },
      destroy: (id) => handles.delete(id),
    }).enable();
    const open = () => ['fd', 'task'].map((what) => readdirSync('/proc/self/' + what).length);
    await broker.withLock('k', () => {});
    const before = open();
    // With one that holds a lock, and one that is closed while somebody asks.
    const kept = [];
    for (let call = 0; call < 50; call += 1) {
      const another = new TicketBroker({ addrs: broker.connections()[0].address });
      const ticket = await another.acquire('k' + call);
      if (call % 2 === 0) await ticket.release();
      const closing = another.close();
      const asked = another.tryAcquire('other').catch((error) => error.code);
      await closing;
      kept.push(another, ticket, await asked);
    }
    const after = open();
    console.log(handles.size > 0);
    // A thread that was joined is listed until the kernel is done with it.
    for (let look = 0; look < 3000 && after[1] > before[1]; look += 1) {
      await new Promise((resolve) => setTimeout(resolve, 10));
      after[1] = open()[1];
    }
    console.log(after.every((count, what) => count <= before[what]) ? 'nothing' : before + ' became ' + after);
    // Node closes handles in the next turns.
    while (handles.size > 0) await new Promise((resolve) => setTimeout(resolve, 10));
    console.log(kept.length);
  `);
  assert.deepEqual(await ended, { code: 0, signal: null, text: 'true\nnothing\n150' });
});

test('a broker with an acquire under way is not collected', async (t) => {
  const { ended } = await program(t, `
    const held = await broker.acquire('k', 30, 2);
    const waiting = new TicketBroker({ addrs: broker.connections()[0].address }).acquire('k');
    const collect = setInterval(gc, 10);
    const ticket = await waiting;
    clearInterval(collect);
    console.log(ticket.token > held.token);
  `, { args: ['--expose-gc'] });
  const { code, text } = await ended;
  assert.deepEqual({ code, text }, { code: 0, text: 'true' });
});
