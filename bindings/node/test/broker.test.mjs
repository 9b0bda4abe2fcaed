// The public client API, tested against a real server.

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { MessageChannel, receiveMessageOnPort } from 'node:worker_threads';

import * as ticketing from '../index.mjs';
import { Process, binary, connect, failure, failures, start, startServer, temporary, until, warnings } from './support.mjs';

const {
  TicketBroker,
  Ticket,
  TicketClosed,
  TicketError,
  TicketIndeterminate,
  TicketInvalidInput,
  TicketNotConnected,
  TicketNotHeld,
  TicketTimeout,
} = ticketing;

const require = createRequire(import.meta.url);

test('the constructor of an acquire behaves like Promise', async (t) => {
  const broker = await start(t);
  for (const acquire of [broker.acquire('a'), broker.acquireAll(['b'])]) {
    assert.equal(await acquire.constructor.resolve(7), 7);
    assert.throws(() => new acquire.constructor(() => {}), /cannot be created directly/);
    await (await acquire).release();
  }
});

test('a TypeError lists every valid choice', async (t) => {
  const broker = await start(t);
  await assert.rejects(broker.hold('k', { kep: 1 }, () => {}), /unknown option kep; valid options are .*\bkeep\b/);
  assert.throws(() => new TicketBroker({ addrs: 'a:1', tls: 'false' }), /tls must be a boolean or an object, not string/);
});

test('a lock is acquired and released', async (t) => {
  const broker = await start(t);
  const ticket = await broker.acquire('seat:12', { wait: 5, lease: 10 });
  assert.ok(ticket instanceof Ticket);
  assert.equal(ticket.key, 'seat:12');
  assert.equal(typeof ticket.token, 'bigint');
  assert.equal(typeof ticket.owner, 'bigint');
  assert.match(ticket.domain, /^[0-9a-f]{32}$/);
  assert.ok(ticket.remaining() > 0 && ticket.remaining() <= 10);
  await ticket.release();
  assert.equal(ticket.remaining(), 0);

  const next = await broker.acquire('seat:12', 5, 10);
  assert.ok(next.token > ticket.token);
  await next.release();
});

test('each ticket has the domain of its own grant when the server is replaced', async (t) => {
  const broker = await start(t);
  // The addon reports the first grant of a domain and the later ones differently.
  const grantDomains = async () => [await broker.hold('k', ({ domain }) => domain), await broker.hold('k', ({ domain }) => domain)];
  const serverDomain = () => broker.connections().find(({ open }) => open)?.domain;
  const first = serverDomain();
  assert.deepEqual(await grantDomains(), [first, first]);
  const earlier = await broker.hold('k', (ticket) => ticket);

  await broker.server.stop();
  await until('the disconnect', () => !serverDomain());
  // Servers without a data directory all report the same domain.
  const durable = new Process(t, binary('ticketing-server'), ['--listen', broker.server.addr, '--data-dir', await temporary(t)]);
  const second = await until('the reconnect', serverDomain);
  assert.notEqual(second, first);
  assert.deepEqual(await grantDomains(), [second, second]);
  assert.equal(earlier.domain, first);
  await durable.stop();
});

test('positional and options forms of acquire are equivalent and use the core defaults', async (t) => {
  const broker = await start(t);
  for (const args of [[], [{}], [undefined, undefined], [30], [30, 60], [{ wait: 30, lease: 60 }]]) {
    const ticket = await broker.acquire('k', ...args);
    assert.ok(ticket.remaining() > 40 && ticket.remaining() <= 60, `${ticket.remaining()}`);
    await ticket.release();
  }
  const ticket = await broker.tryAcquire('k', 3);
  assert.ok(ticket.remaining() <= 3);
  const again = [broker.tryAcquire('k'), broker.tryAcquire('k', { lease: 3 }), broker.acquire('k', 0)];
  for (const error of await failures(again)) {
    assert.ok(error instanceof TicketTimeout);
    assert.deepEqual([error.code, error.key, typeof error.owner], ['timeout', 'k', 'bigint']);
  }
  await ticket.release();
});

test('a lock is exclusive and its queue is FIFO', async (t) => {
  const broker = await start(t);
  const held = await broker.acquire('k');
  const order = [];
  let inside = 0;
  const waiting = [];
  for (let position = 1; position <= 50; position += 1) {
    const acquire = broker.acquire('k');
    const placed = await until(`place ${position}`, async () => {
      const { place, waiters } = await acquire.place();
      return place > 0 && { place, waiters };
    });
    assert.deepEqual(placed, { place: position, waiters: position });
    waiting.push(
      acquire.then(async (ticket) => {
        inside += 1;
        assert.equal(inside, 1);
        order.push(position);
        await sleep(1);
        inside -= 1;
        await ticket.release();
      }),
    );
  }
  await held.release();
  await Promise.all(waiting);
  assert.deepEqual(order, Array.from({ length: 50 }, (_, index) => index + 1));
});

test('a lock prevents lost updates to a counter', async (t) => {
  const broker = await start(t);
  let counter = 0;
  const visit = async () => {
    const seen = counter;
    await sleep(0);
    counter = seen + 1;
  };
  await Promise.all(Array.from({ length: 100 }, visit));
  assert.ok(counter < 100);
  counter = 0;
  await Promise.all(Array.from({ length: 100 }, () => broker.hold('k', visit)));
  assert.equal(counter, 100);
});

test('an aborted acquire rejects with the reason and leaves the queue', async (t) => {
  const broker = await start(t);
  const held = await broker.acquire('k');
  const controller = new AbortController();
  const acquire = broker.acquire('k', { signal: controller.signal });
  await until('the acquire is queued', async () => (await acquire.place()).place === 1);
  const reason = new Error('the customer left');
  controller.abort(reason);
  const next = broker.acquire('k');
  assert.equal(await failure(acquire), reason);
  await until('the waiter has left the queue', async () => (await next.place()).place === 1);
  assert.equal((await acquire.place()).place, 0);
  next.cancel();
  await failure(next);

  // The default reasons match those of other Node.js APIs.
  const timed = broker.acquire('k', { signal: AbortSignal.timeout(50) });
  assert.equal((await failure(timed)).name, 'TimeoutError');
  const cancelled = broker.acquire('k');
  cancelled.cancel();
  assert.equal((await failure(cancelled)).name, 'AbortError');
  cancelled.cancel();

  await held.release();
  await (await broker.acquire('k', 5)).release();
});

test('an acquire with an already aborted signal sends nothing', async (t) => {
  const broker = await start(t);
  const held = await broker.acquire('k');
  const waiting = broker.acquire('k', { signal: AbortSignal.abort() });
  assert.equal((await failure(waiting)).name, 'AbortError');
  assert.equal((await failure(waiting.place())).code, 'invalid_input');
  await held.release();
});

test('one signal aborts any number of acquires without a warning', async (t) => {
  const broker = await start(t);
  const emitted = warnings(t);
  const held = await broker.acquire('k');
  const controller = new AbortController();
  const waiting = Array.from({ length: 50 }, () => broker.acquire('k', { signal: controller.signal }));
  controller.abort();
  for (const error of await failures(waiting)) assert.equal(error.name, 'AbortError');
  await held.release();
  assert.deepEqual(emitted, []);
});

test('an acquire whose signal throws on subscription takes no lock', async (t) => {
  const broker = await start(t);
  const fails = () => {
    throw new Error('cannot add listener');
  };
  const signal = { aborted: false, addEventListener: fails, removeEventListener() {} };
  const error = await failure(broker.acquire('k', { signal, lease: 250 }));
  assert.equal(error.message, 'cannot add listener');
  await (await broker.tryAcquire('k')).release();
});

test('a signal that aborts during subscription cancels only its own acquire', async (t) => {
  const broker = await start(t);
  const first = connect(t, broker.server.addr);
  const held = await first.acquire('k', 30, 250);
  // This is the client's first call, so a cancel without a call number would hit it.
  const other = broker.acquire('k', 30, 250);
  const signal = { aborted: false, reason: new Error('at once'), addEventListener: (_, call) => call.handleEvent(), removeEventListener() {} };
  assert.equal(await failure(broker.acquire('k', { signal })), signal.reason);
  await held.release();
  await (await other).release();
  await (await broker.tryAcquire('k')).release();
});

test('a settled acquire removes its abort listener', async (t) => {
  const broker = await start(t);
  const { signal } = new AbortController();
  let listeners = 0;
  const { addEventListener, removeEventListener } = signal;
  signal.addEventListener = (...args) => {
    listeners += 1;
    addEventListener.apply(signal, args);
  };
  signal.removeEventListener = (...args) => {
    listeners -= 1;
    removeEventListener.apply(signal, args);
  };
  await (await broker.acquire('k', { signal })).release();
  assert.ok((await failure(broker.acquire('k', { signal, lease: 251 }))) instanceof TicketInvalidInput);
  assert.equal(listeners, 0);
});

test('the waiters on a signal share one listener, which lasts until the last has settled', async (t) => {
  const broker = await start(t);
  const controller = new AbortController();
  const { signal } = controller;
  await broker.acquire('k', 30, 250);
  // The first subscriber settles before the others.
  const first = broker.acquire('free', { signal });
  const waiters = Array.from({ length: 50 }, () => [broker.acquire('k', { signal }), broker.hold('k', { signal }, () => {})]);
  await (await first).release();
  assert.equal(getEventListeners(signal, 'abort').length, 1);
  controller.abort();
  for (const error of await Promise.all(waiters.flat().map((waiter) => failure(waiter)))) assert.equal(error, signal.reason);
  assert.deepEqual(getEventListeners(signal, 'abort'), []);
});

test('a grant that races with a cancel is released', async (t) => {
  const broker = await start(t);
  let granted = 0;
  for (let round = 0; round < 300; round += 1) {
    const held = await broker.acquire('k', 5);
    const acquire = broker.acquire('k', { wait: 60, lease: 60 });
    // The release triggers the grant while the cancel is in flight.
    const releasing = held.release();
    if (round % 3 > 0) await sleep(round % 3 === 1 ? 0 : 1);
    acquire.cancel();
    const ticket = await acquire.catch(() => undefined);
    if (ticket) {
      granted += 1;
      await ticket.release();
    }
    await releasing;
  }
  // If a grant had leaked, its 60 s lease would outlast this wait.
  await (await broker.acquire('k', 30)).release();
  t.diagnostic(`${granted} of 300 were granted before their cancel`);
});

test('hold releases the lock however the callback exits', async (t) => {
  const broker = await start(t);
  const isFree = async () => (await broker.tryAcquire('k')).release();
  assert.equal(await broker.hold('k', (ticket) => ticket.key), 'k');
  await isFree();
  assert.equal(await broker.hold('k', { wait: 1, lease: 5 }, async () => 7), 7);
  await isFree();

  const thrown = new Error('inside');
  for (const section of [
    () => {
      throw thrown;
    },
    async () => {
      await sleep(1);
      throw thrown;
    },
  ]) {
    assert.equal(await failure(broker.hold('k', section)), thrown);
    await isFree();
  }

  // The callback may release the lock itself.
  await broker.hold('k', (ticket) => ticket.release());
  await isFree();
});

test('a ticket can be disposed of, and is released at most once', async (t) => {
  const broker = await start(t);
  const ticket = await broker.acquire('k');
  await ticket[Symbol.asyncDispose]();
  await ticket[Symbol.asyncDispose]();
  const error = await failure(ticket.release());
  assert.ok(error instanceof TicketNotHeld);
  assert.deepEqual([error.key, error.token, error.owner], ['k', ticket.token, ticket.owner]);
  assert.throws(() => ticket.detach(), TicketNotHeld);

  const second = await broker.acquire('k', 5);
  second[Symbol.dispose]();
  second[Symbol.dispose]();
  await (await broker.acquire('k', 5)).release();

  const third = await broker.acquire('k', 5);
  const outcomes = await Promise.allSettled([third.release(), third.release(), third.release()]);
  assert.deepEqual(outcomes.map((outcome) => outcome.status).sort(), ['fulfilled', 'rejected', 'rejected']);
});

test('a detached grant is released by key and token', async (t) => {
  const broker = await start(t);
  const ticket = await broker.acquire('k', 5, 60);
  const grant = ticket.detach();
  assert.deepEqual({ ...grant, remaining: 0 }, { key: 'k', token: ticket.token, owner: ticket.owner, domain: ticket.domain, remaining: 0 });
  assert.ok(grant.remaining > 30);
  const copy = JSON.parse(JSON.stringify(grant));
  assert.deepEqual([copy.token, copy.owner], [String(grant.token), String(grant.owner)]);
  await broker.release(copy.key, BigInt(copy.token));
  const error = await failure(broker.release('k', grant.token));
  assert.ok(error instanceof TicketNotHeld);
  assert.deepEqual([error.key, error.token], ['k', grant.token]);
});

test('a grant is adopted in each of its forms', async (t) => {
  const broker = await start(t);
  const other = connect(t, broker.server.addr);
  const forms = [(grant) => grant, JSON.stringify, (grant) => JSON.parse(JSON.stringify(grant)), structuredClone];
  for (const form of forms) {
    const grant = (await broker.acquire('k', { lease: 10 })).detach();
    const ticket = await other.adopt(form(grant));
    assert.ok(ticket instanceof Ticket && ticket.remaining() > 30);
    assert.deepEqual([ticket.key, ticket.token > grant.token, ticket.domain], ['k', true, grant.domain]);
    assert.ok((await failure(broker.adopt(form(grant)))) instanceof TicketNotHeld);
    await ticket.renew(120);
    await ticket.release();

    for (const keys of [['a'], ['a', 'b']]) {
      const tickets = await broker.acquireAll(keys, { lease: 10 });
      const adopted = await other.adopt(form(tickets.detach()), { lease: 120 });
      assert.deepEqual([...adopted.tokens].map(([key, token]) => token > tickets.tokens.get(key) && key), keys);
      assert.ok(adopted.remaining() > 60);
      await adopted.release();
    }
  }
});

test("adopt ignores a program's JSON form of a bigint", async (t) => {
  const broker = await start(t);
  BigInt.prototype.toJSON = () => 1;
  t.after(() => delete BigInt.prototype.toJSON);
  for (const form of [(grant) => grant, (grant) => [grant], structuredClone]) {
    const grant = (await broker.acquire('k')).detach();
    await (await broker.adopt(form(grant))).release();
  }
});

test('adopt rejects an invalid argument and names it', async (t) => {
  const broker = await start(t);
  const ticket = await broker.acquire('k');
  const cases = [
    ...[undefined, null, 7, ticket, [ticket]].map((grant) => [[grant], TypeError, /grant/]),
    ...['', '{', {}, [], [7], { key: 'k' }, { key: 'k', token: -1n }].map((grant) => [[grant], TicketInvalidInput, /grant/]),
    ...['60', { wait: 5 }].map((lease) => [[ticket.toJSON(), lease], TypeError, /lease/]),
    ...[0, 251, NaN].map((lease) => [[ticket.toJSON(), lease], TicketInvalidInput, /lease/]),
  ];
  for (const [args, Kind, message] of cases) {
    const error = await failure(broker.adopt(...args));
    assert.ok(error instanceof Kind && message.test(error.message), `${inspect(args)}: ${error}`);
  }
  await ticket.release();
});

test('holdAtLeast delays the release of every acquire form', async (t) => {
  const broker = await start(t);
  const options = { holdAtLeast: 2 };
  const forms = {
    a: async () => (await broker.acquire('a', options)).release(),
    b: async () => (await broker.tryAcquire('b', options)).release(),
    c: async () => (await broker.acquireAll(['c'], options)).release(),
    d: () => broker.hold('d', options, () => {}),
  };
  const started = performance.now();
  const check = async ([key, run]) => {
    await run();
    await broker.hold(key, () => assert.ok(performance.now() - started >= 2000, key));
  };
  await Promise.all(Object.entries(forms).map(check));
});

test('keyFor maps strings and bytes to valid keys', async (t) => {
  const broker = await start(t);
  assert.equal(ticketing.keyFor('seat:12'), 'seat:12');
  for (const name of ['', 'Main Hall', 'é'.repeat(200)]) {
    assert.equal(ticketing.keyFor(new TextEncoder().encode(name)), ticketing.keyFor(name));
    await broker.hold(ticketing.keyFor(name), () => {});
  }
  assert.throws(() => ticketing.keyFor(7), TypeError);
});

test('tickets, errors and connections support JSON and inspection', async (t) => {
  const broker = await start(t);
  const ticket = await broker.acquire('k');
  const seen = JSON.parse(JSON.stringify({ ticket }));
  assert.equal(BigInt(seen.ticket.token), ticket.token);
  assert.equal(BigInt(seen.ticket.owner), ticket.owner);
  assert.match(inspect(ticket), /^Ticket \{\s+key: 'k',\s+token: \d+n/);

  const error = await failure(broker.tryAcquire('k'));
  const parsed = JSON.parse(JSON.stringify(error));
  assert.deepEqual([parsed.name, parsed.code, parsed.key, parsed.owner], ['TicketTimeout', 'timeout', 'k', String(error.owner)]);
  assert.match(inspect(error), /^TicketTimeout: lock "k"/);

  const connections = JSON.parse(JSON.stringify(broker.connections()));
  assert.equal(connections.length, 2);
  assert.ok(connections.every(({ address }) => address === broker.server.addr));
  assert.doesNotMatch(inspect(new TicketBroker({ addrs: 'a:1', secret: 'a secret of 16+ bytes' }), { showHidden: true, depth: 9 }), /secret/);
  await ticket.release();
});

test('cloning a ticket or client throws an error that says what to send instead', async (t) => {
  const broker = await start(t);
  const ticket = await broker.acquire('k');
  const { port1, port2 } = new MessageChannel();
  t.after(() => port1.close());
  for (const [bound, instead] of [[ticket, /detach\(\)/], [broker, /create a new client/]]) {
    for (const copy of [structuredClone, (value) => port1.postMessage(value)]) {
      for (const value of [bound, { inside: [bound] }]) assert.throws(() => copy(value), { name: 'DataCloneError', message: instead });
    }
  }
  const [connection] = JSON.parse(JSON.stringify(broker)).connections;
  assert.equal(connection.address, broker.server.addr);
  assert.match(inspect(broker), /^TicketBroker \{\s+connections: \[/);

  const grant = ticket.detach();
  port1.postMessage(grant);
  const { message: received } = receiveMessageOnPort(port2);
  assert.deepEqual(received, { ...grant });
  await broker.release(received.key, received.token);
});

test('error stacks include the awaiting functions', async (t) => {
  const broker = await start(t);
  const held = await broker.acquire('k');
  const ended = await broker.acquire('ended');
  await broker.release('ended', ended.token);
  const unreachable = connect(t, '127.0.0.1:1');
  const calls = [
    () => broker.tryAcquire('k'),
    () => broker.hold('k', { wait: 0 }, () => {}),
    () => broker.acquire('k', { lease: 251 }),
    () => broker.release('k', 7n),
    () => ended.renew(60),
    () => ended.release(),
    () => ended.release(),
    () => unreachable.waitReady(0.1),
  ];
  for (const call of calls) {
    const sellOneSeat = async () => {
      await call();
    };
    const { stack } = await failure(sellOneSeat());
    assert.match(stack, /^Ticket\w+: .*\n[^]* at (async )?sellOneSeat /, `${call}`);
  }
  await held.release();
});

test('64-bit integers are preserved exactly or rejected', async (t) => {
  const broker = await start(t);
  for (const token of [0n, 2n ** 53n - 1n, 2n ** 53n + 1n, 2n ** 63n, 2n ** 64n - 1n]) {
    const error = await failure(broker.release('k', token));
    assert.deepEqual([error.code, error.token], ['not_held', token]);
  }
  for (const token of [-1n, 2n ** 64n, 2n ** 64n + 7n, 2n ** 128n, -(2n ** 64n) + 7n]) {
    assert.ok((await failure(broker.release('k', token))) instanceof TicketInvalidInput, `${token}`);
  }
  for (const token of [7, '7', null, undefined, 1.5]) {
    assert.ok((await failure(broker.release('k', token))) instanceof TypeError, `${token}`);
  }
  // The addon also rejects them.
  const { Bridge } = require('../lib/bridge.js');
  const { core } = new Bridge({ addresses: ['127.0.0.1:1'] });
  for (const token of [-1n, 2n ** 64n]) assert.throws(() => core.releaseToken(0, 'k', token), /64-bit/);
});

test('invalid arguments are rejected before anything is sent', async (t) => {
  // No server is listening, so a call that passed validation would fail with a different error.
  const broker = connect(t, '127.0.0.1:1');
  const expectInvalid = async (what, ...calls) => {
    for (const error of await failures(calls)) assert.ok(error instanceof TicketInvalidInput, `${what}: ${error}`);
  };
  for (const key of ['', 'k'.repeat(129), 'two words', 'a\nb', '\ud800', 'x\udc00', 'é'.repeat(65)]) {
    const calls = [broker.acquire(key), broker.tryAcquire(key), broker.release(key, 7n), broker.hold(key, () => {})];
    await expectInvalid(JSON.stringify(key), ...calls);
  }
  for (const lease of [0, -0, 250.1, 251, -1, NaN, Infinity, -Infinity, 1e300, Number.MAX_VALUE, 256 + 10]) {
    await expectInvalid(lease, broker.acquire('k', 1, lease), broker.acquire('k', { lease }), broker.tryAcquire('k', lease));
  }
  for (const wait of [-1, NaN, Infinity, 1e300, 2 ** 32, 2 ** 64]) {
    await expectInvalid(wait, broker.acquire('k', wait), broker.acquire('k', { wait }));
  }
  for (const minRemaining of [-1, NaN, Infinity, 60.1]) {
    await expectInvalid(minRemaining, broker.acquire('k', { minRemaining }));
  }
  for (const holdAtLeast of [-1, NaN, Infinity]) {
    await expectInvalid(holdAtLeast, broker.acquire('k', { holdAtLeast }), broker.acquireAll(['k'], { holdAtLeast }));
  }
  for (const timeout of [-1, NaN, Infinity]) {
    await expectInvalid(timeout, broker.waitReady(timeout));
  }
});

test('an error spells options as JavaScript does, and leaves keys unchanged', async (t) => {
  const broker = await start(t);
  assert.match((await failure(broker.acquire('k', { holdAtLeast: 1e18 }))).message, /invalid holdAtLeast /);
  assert.throws(() => new TicketBroker({ addrs: 'a:1', secret: 'a secret of 16+ bytes', secretFile: 'f' }), /both secret and secretFile/);
  const held = await broker.acquire('hold_at_least');
  assert.match((await failure(broker.tryAcquire(held.key))).message, /"hold_at_least"/);
  await held.release();
});

test('an argument of the wrong type is a TypeError', async (t) => {
  const broker = connect(t, '127.0.0.1:1');
  const calls = [
    broker.acquire(),
    broker.acquire(7),
    broker.acquire(null),
    broker.acquire(Buffer.from('k')),
    broker.acquire('k', '5'),
    broker.acquire('k', null),
    broker.acquire('k', 5n),
    broker.acquire('k', 5, '10'),
    broker.acquire('k', true),
    broker.acquire('k', { wait: '5' }),
    broker.acquire('k', { lease: null }),
    broker.acquire('k', { lease: 5 }, 5),
    broker.acquire('k', { leese: 5 }),
    broker.acquire('k', { minRemaining: '1' }),
    broker.acquire('k', { holdAtLeast: '1' }),
    broker.acquire('k', { signal: {} }),
    broker.acquire('k', { signal: { aborted: false, addEventListener() {} } }),
    broker.acquire('k', { signal: null }),
    broker.tryAcquire('k', null),
    broker.tryAcquire('k', { wait: 5 }),
    broker.waitReady('5'),
    broker.hold('k', 5, 5),
  ];
  for (const error of await failures(calls)) assert.ok(error instanceof TypeError, String(error));
  for (const options of [undefined, null, 'a:1', {}, { addrs: 7 }, { addrs: [7] }, { addrs: 'a:1', secret: 7 }, { addrs: 'a:1', token: 'x' }, { addrs: 'a:1', tls: 'yes' }, { addrs: 'a:1', tls: { ca: 'x' } }, { addrs: 'a:1', tokn: 'x' }, { addrs: 'a:1', maxPending: '1' }, { addrs: 'a:1', onlyConfigured: 1 }, { addrs: 'a:1', clientName: 7 }]) {
    assert.throws(() => new TicketBroker(options), TypeError, inspect(options));
  }
});

test('invalid client options are rejected', () => {
  for (const options of [
    { addrs: [] },
    { addrs: '' },
    { addrs: 'a:b:c' },
    { addrs: 'a:99999' },
    { addrs: 'a:1', expectDomain: 'zz' },
    { addrs: 'a:1', maxPending: 0 },
    { addrs: 'a:1', maxPending: 1.5 },
    { addrs: 'a:1', maxPending: -1 },
  ]) {
    assert.throws(() => new TicketBroker(options), TicketInvalidInput, inspect(options));
  }
  for (const tls of [{ caFile: '/there/is/none.pem' }, { caPem: 'no certificate' }]) {
    assert.throws(() => new TicketBroker({ addrs: 'a:1', tls }), ticketing.TicketTlsError);
  }
});

test('connect accepts separate addresses, an array, or a comma-separated string', async (t) => {
  const server = await startServer(t);
  for (const args of [[`${server.addr},localhost:1`], [` ${server.addr} , ${server.addr} `, {}], [server.addr], [server.addr, 'localhost:1'], [[server.addr]], [server.addr, {}], [[server.addr], { tls: false }]]) {
    const broker = TicketBroker.connect(...args);
    await (await broker.acquire('k')).release();
    await broker.close();
  }
});

test('optional arguments accept undefined', async (t) => {
  const { addr } = await startServer(t);
  const settings = { secret: undefined, tls: undefined, expectDomain: undefined, maxPending: undefined, onlyConfigured: undefined, clientName: undefined };
  const options = { wait: undefined, lease: undefined, minRemaining: undefined, holdAtLeast: undefined, signal: undefined };
  for (const broker of [TicketBroker.connect([addr], undefined), TicketBroker.connect(addr, settings), new TicketBroker({ addrs: addr, ...settings })]) {
    await broker.waitReady(undefined);
    await broker.hold('k', undefined, () => {});
    for (const args of [[undefined], [undefined, undefined], [options], [options, undefined]]) await (await broker.acquire('k', ...args)).release();
    for (const lease of [undefined, { lease: undefined }]) await (await broker.tryAcquire('k', lease)).release();
    await broker.close();
  }
  // For example, an address from an unset environment variable.
  assert.throws(() => TicketBroker.connect(addr, undefined), TypeError);
});

test('the admin API shows the client name', async (t) => {
  const server = await startServer(t, '--admin', '127.0.0.1:0');
  const [, admin] = await server.line(/listening.*admin=(\S+)/);
  const broker = connect(t, server.addr, { clientName: 'payroll 2' });
  await broker.hold('k', async () => {
    const { client_name } = await (await fetch(`http://${admin}/locks/k`)).json();
    assert.equal(client_name, 'payroll 2');
  });
});

test('the client authenticates with a secret', async (t) => {
  const secret = 'the secret of this test';
  const server = await startServer(t, '--client-secret-file', await secretFile(t, secret));
  const broker = new TicketBroker({ addrs: server.addr, secret: Buffer.from(secret) });
  await (await broker.acquire('k')).release();
  await broker.close();
  const unauthorized = new TicketBroker({ addrs: server.addr, secret: 'another secret of 16+ bytes' });
  const error = await failure(unauthorized.acquire('k'));
  assert.ok(error instanceof ticketing.TicketAuthError && !error.transient);
  await unauthorized.close();
});

test('a secret that was read from a file may end with a line break', async (t) => {
  for (const end of ['\n', '\r\n', '\r']) {
    const secret = `the secret of this test${end}`;
    const server = await startServer(t, '--client-secret-file', await secretFile(t, secret));
    for (const form of [secret, Buffer.from(secret)]) await connect(t, server.addr, { secret: form }).hold('k', () => {});
  }
});

async function secretFile(t, secret) {
  const file = path.join(await temporary(t), 'token');
  await writeFile(file, secret, { mode: 0o600 });
  return file;
}

test('close rejects pending and new calls, and is idempotent', async (t) => {
  const broker = await start(t);
  const held = await broker.acquire('k', 5, 60);
  const waiting = Array.from({ length: 50 }, () => broker.acquire('k'));
  await until('all acquires are queued', async () => (await waiting[0].place()).waiters === 50);
  const ended = failures(waiting);
  const first = broker.close();
  assert.equal(broker.close(), first);
  await first;
  await broker.close();
  for (const error of await ended) {
    assert.ok(error instanceof TicketClosed || error instanceof TicketIndeterminate, String(error));
  }
  assert.equal(held.remaining(), 0);
  await (await TicketBroker.connect(broker.server.addr).tryAcquire('k')).release();
  const late = [broker.acquire('k'), broker.tryAcquire('k'), broker.release('k', 7n), broker.waitReady()];
  for (const error of await failures(late)) assert.ok(error instanceof TicketClosed, String(error));
  assert.ok((await failure(held.release())) instanceof TicketClosed);
  assert.deepEqual(broker.connections().map(({ open }) => open), [false, false]);
});

test('without a server, acquire fails and reports the cause', async (t) => {
  const broker = connect(t, '127.0.0.1:1');
  const error = await failure(broker.acquire('k', 0));
  assert.ok(error instanceof TicketNotConnected);
  assert.match(error.message, /127\.0\.0\.1:1.*refused/);
});

test('every core error kind has a class, shared by ESM and CommonJS', async () => {
  const { constants } = require('../lib/native.js');
  const common = require('../index.js');
  const { kinds, version } = constants();
  assert.equal(version, require('../package.json').version);
  const classes = Object.values(ticketing).filter((value) => value.prototype instanceof TicketError);
  assert.deepEqual(classes.map((Kind) => new Kind('message').code).sort(), [...kinds].sort());
  assert.deepEqual(Object.keys(common).sort(), Object.keys(ticketing).filter((name) => name !== 'default').sort());
  for (const [name, value] of Object.entries(common)) assert.equal(ticketing[name], value, name);
  for (const Kind of classes) {
    const error = new Kind('message', { key: 'k', owner: 1n, token: 2n });
    assert.ok(error instanceof common[Kind.name] && error instanceof common.TicketError && error instanceof Error);
    assert.deepEqual([error.name, error.key, error.owner, error.token], [Kind.name, 'k', 1n, 2n]);
  }
  assert.deepEqual([new TicketTimeout('').transient, new ticketing.TicketAuthError('').transient], [true, false]);
  assert.ok((await failure(new TicketIndeterminate('constructed directly').verify())) instanceof TicketInvalidInput);
});
