// A running block owns its lock, and learns of every stop request and loss.

import assert from 'node:assert/strict';
import { rm, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';

import { TicketBroker } from '../index.mjs';
import { Process, binary, connect, program, start, startServer, temporary, until, warnings } from './support.mjs';

/** Runs a program that can use `gc`, and returns its output. */
async function output(t, source) {
  return (await (await program(t, source, { args: ['--expose-gc'] })).ended).text;
}

test('garbage collection never ends a block that awaits forever', async (t) => {
  const source = `
    const { setTimeout: sleep } = await import('node:timers/promises');
    const blocks = {
      hold: (client, key, fn) => client.hold(key, { keep: 3600 }, fn),
      multiple: (client, key, fn) => client.hold([key], fn),
      campaign: (client, key, fn) => client.campaign(key, 'a', fn),
      using: async (client, key, fn) => { using ticket = await client.acquire(key); await fn(ticket); },
      awaitUsing: async (client, key, fn) => { await using ticket = await client.acquire(key); await fn(ticket); },
      elector: (client, key, fn) => client.elector(key, 'a', fn).start(),
    };
    for (const [key, block] of Object.entries(blocks)) {
      const signal = await new Promise((entered) => {
        block(TicketBroker.connect(broker.connections()[0].address), key, (ticket) => new Promise(() => entered(ticket.signal)));
      });
      for (let round = 0; round < 4; round++) await sleep(10).then(() => gc());
      if (signal.aborted || (await broker.status(key)).holders !== 1) console.log('released:', key);
    }
    process.exit();
  `;
  assert.equal(await output(t, source), '');
});

test('an inner `using` does not release the lock of a callback', async (t) => {
  const source = `
    const blocks = [(fn) => broker.hold('k', fn), (fn) => broker.hold(['k'], fn), (fn) => broker.campaign('k', 'a', fn)];
    for (const block of blocks) {
      await block(async (ticket) => {
        { using held = ticket; }
        { await using held = ticket; }
        if (ticket.remaining() === 0) console.log('released by an inner block');
      });
      if ((await broker.status('k')).holders > 0) console.log('not released');
    }
  `;
  assert.equal(await output(t, source), '');
});

test('testing for a dispose method does not prevent the release', async (t) => {
  const broker = await start(t);
  for (const symbol of [Symbol.dispose, Symbol.asyncDispose]) {
    const disposed = await broker.acquire('disposed');
    if (disposed[symbol]) await disposed[symbol]();
    const scoped = await broker.hold('scoped', (ticket) => ticket[symbol] && ticket);
    assert.deepEqual([disposed.remaining(), scoped.remaining()], [0, 0]);
  }
});

test('a loss that a block ignores is logged, fails the block, and stays visible', async (t) => {
  const [broker, emitted] = [await start(t), warnings(t)];
  let ticket;
  const ignore = (held, signal) => until('the loss', () => signal.aborted && (ticket = held));
  await assert.rejects(broker.hold('ignored', { lease: 2, keep: 0 }, ignore), { code: 'not_held', reason: 'time_limit' });
  await until('the warning', () => emitted.some(({ message }) => /lost/.test(message) && /ignored/.test(message)));
  assert.equal(ticket.lossSignal.reason.reason, 'time_limit');
});

test('an elector reports a lost term and a returned generator, and campaigns again', async (t) => {
  const [broker, emitted] = [await start(t), warnings(t)];
  const terms = [({ token }) => broker.release('k', token), () => (function* () {})(), () => elector.stop()];
  const elector = broker.elector('k', 'a', (ticket) => terms.shift()(ticket)).start();
  await until('the last term', () => terms.length === 0);
  await elector[Symbol.asyncDispose]();
  assert.deepEqual(emitted.filter(({ cause }) => cause).map(({ cause }) => cause.name), ['TicketNotHeld', 'TypeError']);
});

test('an elector reports a function that throws, and campaigns again', async (t) => {
  const [broker, emitted, error] = [await start(t), warnings(t), new Error('inside')];
  const tokens = [];
  const elector = broker.elector('k', 'a', async ({ token }, signal) => {
    if (tokens.push(token) === 1) throw error;
    await until('the stop', () => signal.throwIfAborted());
  });
  await broker.campaign('k', 'b', () => assert.equal(elector.start().isLeader, false));
  await until('the second term', () => tokens.length === 2);
  assert.deepEqual([elector.isLeader, elector.token], [true, tokens[1]]);
  await elector.stop();
  assert.deepEqual([elector.token, await broker.leader('k')], [null, null]);
  assert.deepEqual(emitted.map(({ code, cause, detail }) => [code, cause, detail]), [['TICKETING_ELECTION', error, error.stack]]);
});

test('a warning of the core about an election has the code of elections', async (t) => {
  const [broker, emitted] = [await start(t), warnings(t)];
  await broker.elector('k', 'a', () => {}).stop();
  await until('the warning', () => emitted.length > 0);
  assert.deepEqual(emitted.map(({ code }) => code), ['TICKETING_ELECTION']);
});

test('stepDown signals the term, which keeps its lock until it returns, and the elector campaigns again', async (t) => {
  const broker = await start(t);
  const terms = [];
  const elector = broker.elector('k', 'a', (ticket) => new Promise((finish) => terms.push({ ticket, finish }))).start();
  const { ticket, finish } = await until('the term', () => terms[0]);
  ticket.stepDown();
  assert.deepEqual([ticket.signal.aborted, ticket.lossSignal.aborted, (await broker.leader('k')).token], [true, false, ticket.token]);
  finish();
  const next = await until('the next term', () => terms[1]);
  ticket.stepDown();
  assert.equal(next.ticket.signal.aborted, false);
  next.finish();
  await elector.stop();
});

test('a host that makes warnings or signals throw loses no result', async (t) => {
  const source = `
    process.emitWarning = () => { throw new Error('no warnings allowed'); };
    const signal = { aborted: false, addEventListener() {}, removeEventListener() { throw new Error('broken signal'); } };
    const acquires = ['a', 'b', 'c'].map((key) => broker.acquire(key, { signal }));
    // The core logs a warning, which is emitted by the next delivery.
    await broker.elector('k', 'a', () => {}).stop();
    const lazy = await broker.hold('d', () => new ReadableStream());
    console.log((await Promise.all(acquires)).length, lazy.constructor.name);
  `;
  assert.equal(await output(t, source), '3 ReadableStream');
});

test('a stop that times out leaves the function its lock', async (t) => {
  const broker = await start(t);
  let term;
  const elector = broker.elector('k', 'a', (ticket) => new Promise((finish) => (term = { ticket, finish }))).start();
  const { ticket, finish } = await until('the term', () => term);
  await assert.rejects(elector.stop(-1), { code: 'invalid_input', message: /timeout/ });
  assert.equal(ticket.signal.aborted, false);
  await assert.rejects(elector.stop(0.05), { code: 'timeout', message: /"k" did not stop/ });
  assert.deepEqual([ticket.signal.aborted, ticket.lossSignal.aborted, (await broker.leader('k')).token], [true, false, ticket.token]);
  finish();
  await elector[Symbol.asyncDispose]();
  assert.equal(await broker.leader('k'), null);
});

test('an elector keeps the process alive until its function stops it', async (t) => {
  const source = `
    const elector = broker.elector('k', 'a', async (ticket, signal) => {
      await new Promise((resolve) => setTimeout(resolve, 100).unref());
      await elector.stop();
      console.log(signal.aborted, elector.isLeader);
    }).start();
  `;
  const { code, text } = await (await program(t, source)).ended;
  assert.deepEqual([code, text], [0, 'true true']);
});

test('misuse of an elector is reported once, however many clients exist', async (t) => {
  const [broker, emitted] = [await start(t), warnings(t)];
  const [early, twice] = [broker, connect(t, broker.server.addr)].map((client) => client.elector('k', 'a', () => {}));
  assert.throws(() => broker.elector('k', 'a'), /fn must be a function/);
  assert.throws(() => broker.elector('k', 'a', { wait: 1 }, () => {}), /unknown option wait/);
  await early.stop();
  assert.throws(() => early.start(), /was stopped/);
  assert.throws(() => twice.start().start(), /already started/);
  await Promise.all([twice.stop(), twice.stop(), twice[Symbol.asyncDispose]()]);
  await broker.status('k');
  assert.deepEqual(emitted.map(({ message }) => message.match(/before start|more than once/)?.[0]), ['before start', 'more than once']);
});

test('a secret file that is missing at a reconnect is a warning', async (t) => {
  const [secret, secretFile, emitted] = ['a secret of 16+ bytes', path.join(await temporary(t), 'secret'), warnings(t)];
  await writeFile(secretFile, secret);
  const server = await startServer(t, '--client-secret-file', secretFile);
  const broker = connect(t, server.addr, { secretFile });
  await broker.waitReady(60);
  await rm(secretFile);
  await server.stop();
  new Process(t, binary('ticketing-server'), ['--in-memory', '--listen', server.addr], { env: { TICKETING_CLIENT_SECRET: secret } });
  await until('the warning', () => emitted.some(({ code, message }) => code === 'TICKETING_CLIENT' && message.includes(secretFile)));
  await broker.hold('k', () => {});
});

test('errors spell options as JavaScript does', async (t) => {
  const broker = await start(t);
  const open = async (options) => new TicketBroker({ addrs: broker.server.addr, ...options });
  await assert.rejects(broker.acquire('k', { holdAtLeast: 1e18 }), /invalid holdAtLeast/);
  await assert.rejects(open({ expectDomain: 'not_hex' }), /invalid expectDomain "not_hex"/);
  await assert.rejects(open({ secret: 'a secret of 16+ bytes', secretFile: 'x' }), /secret and secretFile/);
  await assert.rejects(open({ drainTimeout: -1 }), /drainTimeout must be/);
  await assert.rejects(open({ secretFile: './no_secret_file' }), /no_secret_file/);
  await assert.rejects(broker.acquire('k', { deadline: -1 }), /deadline must be/);
  await assert.rejects(broker.campaign('k', 'a', { deadline: NaN }, assert.fail), /deadline must be/);
  await assert.rejects(broker.acquire('k', { resolve: 1 }), /resolve must be/);
});
