// No example of docs/sdks/node-frameworks.md or examples/frameworks reports unfinished work as a success.

import assert from 'node:assert/strict';
import { appendFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';

import { Process, startServer } from '../../../../bindings/node/test/support.mjs';
import { example } from './examples.mjs';
import { startRedis } from './redis.mjs';

const WORK = `
  export async function work(ticket) {
    if (globalThis.outcome === 'throws') throw new Error('the work failed');
    if (globalThis.outcome === 'stops') ticket.stepDown();
  }
`;
const JOB = "{ id: '1', data: { tenant: 'acme' } }";

/** Each call is the one whose result the framework records. */
const CASES = [
  { name: 'nestjs.mts', call: 'app.get(Billing).charge("acme")' },
  // The minimum hold would skip the later calls, and a firing of the schedule would compete with them.
  { name: 'nestjs.mts', call: 'app.get(Billing).sendInvoices()', replacements: { "@Cron('0 * * * *')": '', 'skip: true, holdAtLeast: { seconds: 30 }': '' } },
  { name: 'nestjs-bullmq.mts', call: `app.get(Exports).process(${JOB})` },
  { name: 'node-cron.mjs', call: 'run({ date: new Date() })', replacements: { "'0 * * * *'": "'0 0 29 2 *'" } },
  { name: 'bullmq.mjs', call: `processJob(${JOB})` },
];

for (const { name, call, replacements } of CASES) {
  test(`${name}: ${call}`, async (t) => {
    const { addr } = await startServer(t);
    const redis = name.includes('bullmq') ? await startRedis(t) : undefined;
    const redisPort = redis && { 'port: 6379': `port: ${redis.connection.port}` };
    const program = await example(t, name, { '127.0.0.1:5225': addr, ...redisPort, ...replacements });
    const cwd = path.dirname(program);
    writeFileSync(path.join(cwd, 'work.mjs'), WORK);
    appendFileSync(program, `
      const results = [];
      for (globalThis.outcome of ['stops', 'throws', 'finishes']) {
        results.push(await ${call}.then(() => 'succeeded', () => 'failed'));
      }
      console.log('results:', results.join(', '));
      process.exit();
    `);
    const { text } = await new Process(t, process.execPath, [program], { cwd }).ended;
    await redis?.stop('SIGTERM');
    assert.match(text, /^results: failed, failed, succeeded$/m);
  });
}
