// A panic becomes an error and does not affect other calls. TICKETING_FAULTY_ADDON is the path of an addon built with
// fault injection.

import assert from 'node:assert/strict';
import { cp } from 'node:fs/promises';
import { createRequire } from 'node:module';
import path from 'node:path';
import { test } from 'node:test';

import { packageRoot, run, startServer, temporary } from './support.mjs';

const require = createRequire(import.meta.url);
const { platform } = require('../lib/platforms.js');

const faulty = process.env.TICKETING_FAULTY_ADDON;

test('a panic fails only its own call', { skip: !faulty && 'no TICKETING_FAULTY_ADDON' }, async (t) => {
  const directory = await temporary(t);
  for (const file of ['lib', 'index.js', 'package.json']) await cp(path.join(packageRoot, file), path.join(directory, file), { recursive: true });
  await cp(faulty, path.join(directory, `ticketing.${platform()}.node`));
  const { addr } = await startServer(t);
  const { code, signal, text } = await run(t, `
    const { TicketBroker } = require(${JSON.stringify(directory)});
    const { Bridge } = require(${JSON.stringify(path.join(directory, 'lib', 'bridge.js'))});
    (async () => {
      const bridge = new Bridge({ addresses: [${JSON.stringify(addr)}] });
      const broker = new TicketBroker({ addrs: ${JSON.stringify(addr)} });
      const held = await broker.acquire('k', 30, 60);
      const waiting = broker.acquire('k', 60);
      for (let round = 0; round < 20; round += 1) {
        const clientThreadError = await bridge.call((core, number) => core.panicOnClientThread(number)).catch((error) => error);
        if (!/panicked/.test(clientThreadError.message) || clientThreadError.code) throw clientThreadError;
        const jsThreadError = await bridge.call((core) => core.panicOnJsThread()).catch((error) => error);
        if (!(jsThreadError instanceof Error)) throw new Error('no error');
      }
      // Both clients still work.
      await bridge.call((core, number) => core.waitReady(number, 30));
      await held.release();
      await (await waiting).release();
      // Use stderr, like the panics, because the order across two pipes is undefined.
      console.error('fine');
    })();
  `, { type: 'commonjs' });
  assert.deepEqual([code, signal], [0, null], text);
  const lines = text.split('\n');
  assert.equal(lines.at(-1), 'fine');
  assert.ok(lines.some((line) => line.includes('injected panic on the client thread')), text);
});
