// Replaces the variables first, and then loads the application with `await import`. A static `import` would run too early.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';

import { startServer } from 'ticketing/testing';

const server = await startServer();
for (const name of Object.keys(process.env)) {
  if (name.startsWith('TICKETING_')) delete process.env[name];
}
process.env.TICKETING_SERVERS = server.address;
const { broker } = await import('./locks.mjs');

after(async () => {
  await broker.close();
  await server.stop();
});

test('reports a loss', async () => {
  const report = broker.hold('report', ({ key, token }) => broker.release(key, token));
  await assert.rejects(report, { code: 'not_held' });
});
