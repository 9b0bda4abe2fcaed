// The lifecycle of processes, workers and garbage-collected objects.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';

import { connect, packageRoot, program, run, start, startServer, until } from './support.mjs';

const require = createRequire(import.meta.url);
const index = require.resolve('../index.js');

/** Returns the number of waiters for `k`, which must be held. */
async function waiters(broker) {
  const acquire = broker.acquire('k');
  acquire.catch(() => {});
  const place = await until('a queue position', async () => {
    const seen = await acquire.place();
    return seen.place > 0 && seen;
  });
  acquire.cancel();
  return place.waiters - 1;
}

test('an idle client does not keep the process alive', async (t) => {
  const { ended } = await program(t, `
    await broker.waitReady(60);
    const ticket = await broker.acquire('k');
    console.log('idle, holding', ticket.key);
    globalThis.kept = [broker, ticket];
  `);
  assert.deepEqual(await ended, { code: 0, signal: null, text: 'idle, holding k' });
});

test('a pending acquire keeps the process alive', async (t) => {
  const { ended } = await program(t, `
    const held = await broker.acquire('k', 30, 1);
    // Nothing else is pending until that lease expires.
    broker.acquire('k').then((ticket) => console.log('granted', ticket.token > held.token));
  `);
  assert.deepEqual(await ended, { code: 0, signal: null, text: 'granted true' });
});

test('a process exits cleanly with calls in flight', async (t) => {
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

test('exceptions in callbacks reach the usual handlers', async (t) => {
  const { ended } = await program(t, `
    const thrown = new Promise((resolve) => {
      let count = 0;
      const report = (how) => (error) => {
        console.log(how, error.message);
        if (++count === 2) resolve();
      };
      process.on('uncaughtException', report('uncaught'));
      process.on('unhandledRejection', report('unhandled'));
    });
    broker.acquire('a').then((ticket) => { throw new Error('in then'); });
    broker.acquire('b').then((ticket) => process.nextTick(() => { throw new Error('in a tick'); }));
    await broker.hold('c', () => { throw new Error('in a section'); }).catch((error) => console.log('caught', error.message));
    await thrown;
    // The client still works.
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

/** The number of workers to terminate. */
const TERMINATIONS = Number(process.env.TICKETING_TERMINATIONS ?? 500);

test('workers can be terminated with acquires in flight', { timeout: 900_000 }, async (t) => {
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
    // Terminate the worker at varying points in its lifetime.
    const moment = round % 2 === 0 ? new Promise((resolve) => worker.once('message', resolve)) : sleep(round % 97);
    await Promise.race([moment, failed]);
    await worker.terminate();
  };
  const rounds = Array.from({ length: TERMINATIONS }, (_, round) => round).values();
  const terminator = async () => {
    for (const round of rounds) await terminate(round);
  };
  await Promise.all([terminator(), terminator(), terminator()]);
  // Terminating the workers cancelled their acquires.
  await until('the queue is empty', async () => (await waiters(main)) === 0);
  await held.release();
});

test('an addon loaded only by workers survives their termination', async (t) => {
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
        // This takes 60 s unless the previous worker's tickets were released.
        await new Promise((resolve, reject) => worker.once('message', resolve).once('error', reject));
        await worker.terminate();
      }
      console.log('done');
    })();
  `, { type: 'commonjs' });
  assert.deepEqual({ code, signal, text }, { code: 0, signal: null, text: 'done' });
});

test('an idle worker exits', async (t) => {
  const { addr } = await startServer(t);
  const worker = new Worker(
    `const { TicketBroker } = require(${JSON.stringify(index)});
     const broker = new TicketBroker({ addrs: ${JSON.stringify(addr)} });
     broker.acquire('k').then((ticket) => ticket.release());`,
    { eval: true },
  );
  assert.equal(await new Promise((resolve, reject) => worker.once('exit', resolve).once('error', reject)), 0);
});

test('the package can be reloaded repeatedly', async (t) => {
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
    // Leave some clients open.
    if (round % 2 === 0) await broker.close();
  }
});

test('among many tickets, only the unreferenced ones are reported, and none is released', async (t) => {
  const { ended } = await program(t, `
    import { until } from './test/support.mjs';
    const keys = (name) => Array.from({ length: 5000 }, (_, key) => name + key);
    const take = (name) => Promise.all(keys(name).map((key) => broker.acquire(key, 50, 250)));
    const release = (tickets) => Promise.all(tickets.map((ticket) => ticket.release()));
    const dropped = [];
    process.on('warning', ({ code, message }) => code === 'TICKETING_TICKET_DROPPED' && dropped.push(message));
    // The retained tickets reuse these call numbers.
    await take('released').then(release);
    const kept = await take('kept');
    const forgotten = await take('forgotten').then((tickets) => tickets.map(({ key, token }) => [key, token]));
    await until('the collection', () => (gc(), dropped.length >= 5000));
    await Promise.all(forgotten.map(([key, token]) => broker.release(key, token)));
    await release(kept);
    console.log(dropped.filter((message) => !message.includes('"forgotten')));
  `, { args: ['--expose-gc', '--no-warnings'] });
  assert.deepEqual(await ended, { code: 0, signal: null, text: '[]' });
});

test('collected tickets keep their locks and their client until a close or the exit', async (t) => {
  const { addr, ended } = await program(t, `
    import assert from 'node:assert/strict';
    import { until } from './test/support.mjs';
    const connect = () => TicketBroker.connect(broker.connections()[0].address);
    const holders = (...keys) => Promise.all(keys.map(async (key) => (await broker.status(key)).holders));
    let warned = 0;
    process.on('warning', () => (warned += 1));
    const closing = connect();
    const signals = await (async () => {
      const options = { lease: 250 };
      const calls = [closing.acquire('closed', options), connect().acquire('one', options), connect().acquireAll(['a', 'b'], options), connect().hold('held', options)];
      return (await Promise.all(calls)).map(({ signal }) => signal);
    })();
    await until('the collection', () => (gc(), warned === 4));
    // A client would be collected only after its ticket.
    for (let round = 0; round < 5; round += 1) await holders('one').then(() => gc());
    assert.deepEqual(await holders('closed', 'one', 'a', 'b', 'held'), [1, 1, 1, 1, 1]);
    assert.ok(signals.every(({ aborted }) => !aborted));
    await closing.close();
    assert.deepEqual([await holders('closed'), signals[0].aborted], [[0], true]);
  `, { args: ['--expose-gc'] });
  const { code, text } = await ended;
  assert.equal(code, 0, text);
  assert.match(text, /TICKETING_TICKET_DROPPED.*lock set "a", "b" is left to expire/);
  await connect(t, addr).hold(['one', 'a', 'b', 'held'], { wait: 30 }, () => {});
});

test('a dropped client is collected once the lease of its dropped ticket has expired', async (t) => {
  const { ended } = await program(t, `
    import { createRequire } from 'node:module';
    const { Bridge } = createRequire(${JSON.stringify(index)})('./lib/bridge.js');
    // A client that is part of a reference cycle and is never closed.
    const addr = broker.connections()[0].address;
    const forget = async () => {
      const forgotten = new TicketBroker({ addrs: addr });
      forgotten.myself = { forgotten };
      await forgotten.acquire('other', 30, 2);
      // The bridge is the part of a client that the addon could keep alive.
      const bridge = new Bridge({ addresses: [addr] });
      await bridge.call((core, number) => core.waitReady(number, 30));
      return [new WeakRef(forgotten), new WeakRef(bridge)];
    };
    const gone = await forget();
    do {
      // A dereferenced WeakRef keeps its target alive until the next event loop iteration.
      await new Promise((resolve) => setTimeout(resolve, 10));
      gc();
    } while (gone.some((reference) => reference.deref()));
    await (await broker.acquire('other', 30)).release();
    console.log('gone');
    await broker.close();
  `, { args: ['--expose-gc'] });
  const { code, text } = await ended;
  assert.equal(code, 0, text);
  assert.match(text, /^gone$/m);
});

test('a closed client leaves nothing open, even before it is collected', { skip: process.platform !== 'linux' && 'needs /proc' }, async (t) => {
  const { ended } = await program(t, `
    import { createHook } from 'node:async_hooks';
    import { readdirSync } from 'node:fs';
    // Detect open handles the way Jest does.
    const handles = new Set();
    createHook({
      init: (id, type) => { if (type.startsWith('napi')) handles.add(id); },
      destroy: (id) => handles.delete(id),
    }).enable();
    const open = () => ['fd', 'task'].map((what) => readdirSync('/proc/self/' + what).length);
    await broker.hold('k', () => {});
    const before = open();
    // Includes clients that hold a lock, and calls that are made during close.
    const kept = [];
    for (let call = 0; call < 50; call += 1) {
      const another = new TicketBroker({ addrs: broker.connections()[0].address });
      const ticket = await another.acquire('k' + call);
      if (call % 2 === 0) await ticket.release();
      const closing = another.close();
      const pending = another.tryAcquire('other').catch((error) => error.code);
      await closing;
      kept.push(another, ticket, await pending);
    }
    const after = open();
    console.log(handles.size > 0);
    // A joined thread stays listed until the kernel has reaped it.
    for (let attempt = 0; attempt < 3000 && after[1] > before[1]; attempt += 1) {
      await new Promise((resolve) => setTimeout(resolve, 10));
      after[1] = open()[1];
    }
    console.log(after.every((count, what) => count <= before[what]) ? 'nothing' : before + ' became ' + after);
    // Node.js closes handles in later event loop iterations.
    while (handles.size > 0) await new Promise((resolve) => setTimeout(resolve, 10));
    console.log(kept.length);
  `);
  assert.deepEqual(await ended, { code: 0, signal: null, text: 'true\nnothing\n150' });
});

test('a client with a pending acquire is not collected', async (t) => {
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
