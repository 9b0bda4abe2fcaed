// `ticketing/testing`: a real server for the tests of others.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { test } from 'node:test';

import { TicketBroker, TicketBusy } from '../index.mjs';
import { startInProcess, startServer } from '../testing.mjs';
import { binary, failure, packageRoot, project, run, testManual, until } from './support.mjs';

process.env.TICKETING_SERVER_BIN = binary('ticketing-server');

async function serves(address) {
  const [host, port] = address.split(':');
  const socket = connect(Number(port), host);
  try {
    await once(socket, 'connect');
    return true;
  } catch (error) {
    // It still listened when it was asked, and closed before it took the connection.
    if (error.code === 'ECONNRESET') return true;
    assert.equal(error.code, 'ECONNREFUSED');
    return false;
  } finally {
    socket.destroy();
  }
}

test('the examples of the manual run', async (t) => {
  await testManual(await project(t));
});

test('a server takes flags and no variables, and ends when it is told to', async () => {
  process.env.TICKETING_CLIENT_SECRET = 'of another server';
  const server = await startServer('--max-held', '1');
  delete process.env.TICKETING_CLIENT_SECRET;

  const broker = new TicketBroker({ addrs: server.address });
  (await broker.acquire('a')).detach();
  assert.ok((await failure(broker.acquire('b'))) instanceof TicketBusy);
  await broker.close();

  await server.stop();
  assert.equal(await serves(server.address), false);
  await server.stop();
});

test('it neither holds its process up nor outlives it, and the addon is not loaded', async (t) => {
  const source = `
    import { createRequire } from 'node:module';
    import { startServer } from './testing.mjs';
    const { address } = await startServer();
    const loaded = Object.keys(createRequire(import.meta.url).cache).filter((file) => file.endsWith('.node'));
    console.log(address, loaded.length);
  `;
  for (const [last, signal] of [['', null], ["process.kill(process.pid, 'SIGKILL');", 'SIGKILL']]) {
    const ended = await run(t, source + last);
    const [, address] = ended.text.match(/^(127\.0\.0\.1:\d+) 0$/) ?? assert.fail(ended.text);
    assert.equal(ended.signal, signal);
    await until('the end of the server', async () => !(await serves(address)));
  }
});

test('a server in the process grants locks until it is stopped', async () => {
  const servers = [await startInProcess(), await startInProcess()];
  const brokers = servers.map(({ address }) => new TicketBroker({ addrs: address }));
  const [ticket, other] = await Promise.all(brokers.map((broker) => broker.acquire('seat:12')));
  const next = brokers[0].acquire('seat:12');
  await ticket.release();
  assert.ok((await next).token > ticket.token);
  await other.release();

  await Promise.all(brokers.map((broker) => broker.close()));
  for (const server of servers) {
    await server.stop();
    assert.equal(await serves(server.address), false);
    await server.stop();
  }
});

test('a server goes on for those who know only its address', async (t) => {
  const source = `
    import { TicketBroker } from './index.mjs';
    import { startInProcess, startServer } from './testing.mjs';
    const addresses = [(await startInProcess()).address, (await startServer()).address];
    for (let round = 0; round < 3; round += 1) {
      await new Promise(setImmediate);
      gc();
    }
    for (const addrs of addresses) {
      const broker = new TicketBroker({ addrs });
      console.log((await broker.acquire('seat:12', { wait: 10 })).key);
      await broker.close();
    }
  `;
  const ended = await run(t, source, { args: ['--expose-gc'] });
  assert.deepEqual([ended.text, ended.code], ['seat:12\nseat:12', 0]);
});

test('where no server is installed, it runs in the process, and does not hold that up', async (t) => {
  const source = `
    import { TicketBroker } from './index.mjs';
    import { startServer } from './testing.mjs';
    const broker = new TicketBroker({ addrs: (await startServer()).address });
    console.log((await broker.acquire('seat:12')).key);
    await broker.close();
  `;
  const ended = await run(t, source, { env: { TICKETING_SERVER_BIN: '', PATH: '' } });
  assert.deepEqual([ended.text, ended.code], ['seat:12', 0]);
});

test('a server that does not serve says why', async (t) => {
  assert.match((await failure(startServer('--no-such-flag'))).message, /unexpected argument '--no-such-flag'/);

  const missing = "await (await import('./testing.mjs')).startServer('--max-hold', '0')";
  const { text } = await run(t, missing, { env: { TICKETING_SERVER_BIN: '', PATH: '' } });
  assert.match(text, /install the package ticketing-server/);
  const { text: wrong } = await run(t, missing, { env: { TICKETING_SERVER_BIN: packageRoot } });
  assert.match(wrong, /cannot be run: .*EACCES/);
});
