// The BullMQ examples lose no job to a wrong secret, a slow holder or a shutdown.

import assert from 'node:assert/strict';
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';

import { Queue } from 'bullmq';

import { Process, connect, startServer, temporary, until } from '../../../../bindings/node/test/support.mjs';
import { example } from './examples.mjs';
import { startRedis } from './redis.mjs';

const SECRET = 'a secret of 16+ bytes';
const WRONG_SECRET = 'another secret of 16+ bytes';

/** Runs `scenario` with a queue, and a function that starts the example with a secret. `epilogue` is appended to it. */
async function deploy(t, name, { replacements, epilogue = '' }, scenario) {
  const secretFile = path.join(await temporary(t), 'secret');
  writeFileSync(secretFile, SECRET);
  const [{ addr }, redis] = await Promise.all([startServer(t, '--client-secret-file', secretFile), startRedis(t)]);
  const program = await example(t, name, { ...replacements(addr), 'port: 6379': `port: ${redis.connection.port}` });
  appendFileSync(program, epilogue);
  const cwd = path.dirname(program);
  const replicas = [];
  const start = (secret, ...args) => {
    replicas.push(new Process(t, process.execPath, [program, ...args], { cwd, env: { ...process.env, SECRET: secret } }));
    return replicas.at(-1);
  };
  const queue = new Queue('exports', { connection: redis.connection });
  try {
    await scenario({ queue, start, cwd, observer: connect(t, addr, { secret: SECRET }) });
  } finally {
    await Promise.all([queue.close(), ...replicas.map((replica) => replica.stop())]);
    await redis.stop('SIGTERM');
  }
}

async function checkWrongSecret({ queue, start }) {
  const job = await queue.add('export', { tenant: 'first' });
  const replica = start(WRONG_SECRET);
  await until('the exit or a failure', async () => replica.child.exitCode !== null || (await job.isFailed()));
  assert.equal(await job.getState(), 'waiting');
  const { code, text } = await replica.ended;
  assert.equal(code, 1);
  assert.match(text, /TicketAuthError/);
  await job.remove();
}

test('the BullMQ worker takes no job with a wrong secret', (t) => {
  const replacements = (addr) => ({ "'127.0.0.1:5225'": `'${addr}', { secret: process.env.SECRET }` });
  return deploy(t, 'bullmq.mjs', { replacements }, checkWrongSecret);
});

test('the NestJS worker', (t) => {
  const replacements = (addr) => ({
    "'127.0.0.1:5225'": `'${addr}', secret: process.env.SECRET`,
    'drainTimeout: 25': 'drainTimeout: 1',
    '${job.data.tenant}`)': '${job.data.tenant}`, { wait: 60 })',
  });
  // Jobs get their attempts from the queue of the application.
  const epilogue = `
    const { getQueueToken } = await import('@nestjs/bullmq');
    for (const tenant of process.argv.slice(2)) await app.get(getQueueToken('exports')).add('export', { tenant });
  `;
  return deploy(t, 'nestjs-bullmq.mts', { replacements, epilogue }, async ({ queue, start, cwd, observer }) => {
    await t.test('takes no job with a wrong secret', () => checkWrongSecret({ queue, start }));

    await t.test('leaves a job that was waiting for its lock to the next replica', async () => {
      const held = await observer.acquire('export:acme', { lease: 250 });
      const old = start(SECRET, 'acme');
      await until('the waiter', async () => (await observer.status('export:acme')).waiters === 1);
      await old.stop('SIGTERM');
      await held.release();
      start(SECRET);
      const [job] = await until('the job', () => queue.getJobs(['completed', 'failed']).then((jobs) => jobs.length > 0 && jobs));
      assert.equal(await job.getState(), 'completed');
      assert.deepEqual([job.attemptsStarted, job.attemptsMade], [2, 1]);
      assert.equal(readFileSync(path.join(cwd, 'history'), 'utf8').match(/"start"/g).length, 1);
    });
  });
});

test('a job with one attempt outlasts a slow holder', async (t) => {
  for (const name of ['bullmq.mjs', 'nestjs-bullmq.mts']) {
    const secret = name.endsWith('.mts') ? 'secret: process.env.SECRET' : '{ secret: process.env.SECRET }';
    const replacements = (addr) => ({ "'127.0.0.1:5225'": `'${addr}', ${secret}` });
    await deploy(t, name, { replacements }, async ({ queue, start, observer }) => {
      const { id } = await queue.add('export', { tenant: 'acme' });
      const isFinished = async () => (await queue.getJobCountByTypes('completed', 'failed')) > 0;
      await observer.hold('export:acme', async () => {
        start(SECRET);
        await until('two retries', async () => (await isFinished()) || (await queue.getJob(id)).attemptsStarted > 2);
      });
      await until('the job', isFinished);
      assert.equal(await queue.getJobState(id), 'completed', name);
    });
  }
});
