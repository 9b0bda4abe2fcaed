// Runs the commands of test_batching.py.

import { createInterface } from 'node:readline';

import { fromEnv } from '../../../../bindings/node/index.mjs';
import { batcher } from '../../../../examples/batching/node/batcher.mjs';
import { createPool, isValidId, sell } from '../../../../examples/batching/node/seats.mjs';

const [broker, pool, controllers] = [fromEnv(), createPool(), new Map()];
let skippedMs = 0;
const submit = batcher(broker, 'sale', (ticket, orderIds, signal) => {
  console.log(`batch ${orderIds.length}`);
  if (orderIds[0].startsWith('takes:')) {
    const [, secs, outcome] = orderIds[0].split(':');
    skippedMs += secs * 1000;
    return Promise.resolve(outcome === 'succeeds' ? [undefined] : []);
  }
  if (orderIds[0] === 'omitted') orderIds.shift();
  return orderIds[0] === 'hang' ? new Promise(() => {}) : sell(pool, ticket, orderIds, signal);
}, () => performance.now() + skippedMs);

for await (const line of createInterface(process.stdin)) {
  const [command, name] = line.split(' ');
  if (command === 'buy') {
    controllers.set(name, new AbortController());
    submit(name.replaceAll("'", ''), controllers.get(name).signal).then(
      (seat) => console.log(`result ${name} ${seat ?? 0}`),
      (error) => console.log(`result ${name} failed: ${error}`),
    );
  } else if (command === 'cancel') {
    controllers.get(name).abort();
  } else if (command === 'skip') {
    skippedMs += parseInt(name, 10) * 1000;
  } else if (command === 'check') {
    console.log(`result ${name} ${Number(isValidId(JSON.parse(name)))}`);
  } else {
    await broker.close();
  }
  console.log(`done ${line}`);
}
