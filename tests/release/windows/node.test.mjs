// The behaviour of the Node.js SDK that is specific to Windows. check.py runs this with the installed packages.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';

import { startServer } from 'ticketing/testing';

// First, so that only workers have loaded the addon. Node.js unloads it with each of them.
test('a terminated worker releases its lock', { timeout: 200_000 }, async () => {
  const server = await startServer('--log-level', 'info');
  const source = `
    const { parentPort, workerData } = require('node:worker_threads');
    const broker = new (require('ticketing').TicketBroker)({ addrs: workerData });
    broker.acquire('k', { wait: 60, lease: 250 }).then((ticket) => {
      parentPort.on('message', () => ticket);
      parentPort.postMessage('acquired');
    });`;
  for (let round = 0; round < 5; round++) {
    const worker = new Worker(source, { eval: true, workerData: server.address });
    await once(worker, 'message');
    await worker.terminate();
  }
  await server.stop();
});

test('files can have any name', async () => {
  const { TicketBroker } = await import('ticketing');
  const secretFile = path.resolve('秘密 1.txt');
  writeFileSync(secretFile, '0123456789abcdef0123456789abcdef\r\n');
  const server = await startServer('--client-secret-file', secretFile);
  const broker = new TicketBroker({ addrs: server.address, secretFile });
  assert.ok((await broker.hold('k', ({ token }) => token)) > 0n);
  await broker.close();
  await server.stop();
});

test('a process exits with an open client and an in-process server', () => {
  for (const end of ['', 'process.exit(0)']) {
    const source = `require('ticketing/testing').startInProcess().then(async ({ address }) => {
      await new (require('ticketing').TicketBroker)({ addrs: address }).hold('k', () => console.log('acquired'));
      ${end}
    })`;
    assert.match(execFileSync(process.execPath, ['--eval', source], { encoding: 'utf8', timeout: 60_000 }), /acquired/);
  }
});

test('the server package runs the CLI', () => {
  const output = execFileSync(process.execPath, ['node_modules/ticketing-server/bin/ticketing.js', '--version']);
  assert.match(output.toString(), /^ticketing \d/);
});
