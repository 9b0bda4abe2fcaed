// Only workers load the addon. Node.js calls dlclose when each one exits, but musl never unloads a library.

import { once } from 'node:events';
import { Worker } from 'node:worker_threads';

const source = `
  const { parentPort } = require('node:worker_threads');
  require('ticketing').fromEnv().acquire('worker', { wait: 60, lease: 250 }).then((ticket) => {
    parentPort.on('message', () => ticket);
    parentPort.postMessage('acquired');
  });`;
for (let round = 0; round < 5; round++) {
  const worker = new Worker(source, { eval: true });
  await once(worker, 'message');
  await worker.terminate();
}
