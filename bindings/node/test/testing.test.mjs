// `ticketing/testing`, which starts real servers for application tests.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { connect } from 'node:net';
import path from 'node:path';
import { test } from 'node:test';

import { TicketBroker, TicketBusy } from '../index.mjs';
import { startInProcess, startServer } from '../testing.mjs';
import { binary, failure, packageRoot, project, run, temporary, testExample, until } from './support.mjs';

process.env.TICKETING_SERVER_BIN = binary('ticketing-server');

async function isListening(address) {
  const [host, port] = address.split(':');
  const socket = connect(Number(port), host);
  try {
    await once(socket, 'connect');
    return true;
  } catch (error) {
    // The server was still listening, but closed before it accepted the connection.
    if (error.code === 'ECONNRESET') return true;
    assert.equal(error.code, 'ECONNREFUSED');
    return false;
  } finally {
    socket.destroy();
  }
}

test('the tests in examples/testing/node run, and ignore the settings of a real server', async (t) => {
  // A client that read either variable would throw.
  await testExample(await project(t), { TICKETING_SERVERS: '', TICKETING_EXPECT_DOMAIN: 'invalid' });
});

test('a server accepts flags, ignores environment variables, and stops on request', async () => {
  process.env.TICKETING_CLIENT_SECRET = 'of another server';
  const server = await startServer('--max-held', '1');
  delete process.env.TICKETING_CLIENT_SECRET;

  const broker = new TicketBroker({ addrs: server.address });
  (await broker.acquire('a')).detach();
  assert.ok((await failure(broker.acquire('b'))) instanceof TicketBusy);
  await broker.close();

  await server.stop();
  assert.equal(await isListening(server.address), false);
  await server.stop();
});

test('a server starts with any log settings', async (t) => {
  const config = path.join(await temporary(t), 'server.toml');
  await writeFile(config, 'log-level = "error"\n');
  for (const flags of [['--log-level', 'warn'], ['--log-level=error'], ['--log-format', 'json'], ['--config', config]]) {
    const server = await startServer(...flags);
    assert.equal(await isListening(server.address), true);
    await server.stop();
  }
});

test('a server neither keeps its parent alive nor outlives it, and does not load the addon', async (t) => {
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
    await until('the server has exited', async () => !(await isListening(address)));
  }
});

test('an in-process server grants locks until it is stopped', async () => {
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
    assert.equal(await isListening(server.address), false);
    await server.stop();
  }
});

test('a server survives garbage collection when only its address is kept', async (t) => {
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

test('without a server binary, startServer runs in-process and does not keep the process alive', async (t) => {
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

test('a server that fails to start reports why', async (t) => {
  assert.match((await failure(startServer('--no-such-flag'))).message, /unexpected argument '--no-such-flag'/);

  const missing = "await (await import('./testing.mjs')).startServer('--max-hold', '0')";
  const { text } = await run(t, missing, { env: { TICKETING_SERVER_BIN: '', PATH: '' } });
  assert.match(text, /install the ticketing-server package/);
  const { text: wrong } = await run(t, missing, { env: { TICKETING_SERVER_BIN: packageRoot } });
  assert.match(wrong, /cannot run .*: .*EACCES/);
});
