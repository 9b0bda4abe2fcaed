// Runs each example in three processes, through a rolling deployment, a killed holder and a leader crash.

import assert from 'node:assert/strict';
import { appendFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { Queue } from 'bullmq';

import { Process, connect, startCluster, until } from '../../../../bindings/node/test/support.mjs';
import { example } from './examples.mjs';
import { startRedis } from './redis.mjs';

const EVERY_SECOND = { '0 * * * *': '* * * * * *' };
const RUNS_PER_PHASE = 5;

async function deploy(t, name, replacements) {
  const cluster = await startCluster(t);
  const observer = connect(t, cluster.addrs);
  const program = await example(t, name, { '127.0.0.1:5225': cluster.addrs.join(), 'lease: 30': 'lease: 10', ...replacements });
  appendFileSync(program, "console.log('ready');");
  const cwd = path.dirname(program);
  const [historyFile, holdFile] = [path.join(cwd, 'history'), path.join(cwd, 'hold')];
  writeFileSync(historyFile, '');
  const history = () => readFileSync(historyFile, 'utf8').split('\n').slice(0, -1).map((line) => JSON.parse(line));
  const runs = () => history().filter(({ kind }) => kind === 'start');

  const replicas = new Map();
  const addReplica = async () => {
    const replica = new Process(t, process.execPath, [program], { cwd });
    replicas.set(replica.child.pid, replica);
    await replica.line(/^ready$/);
  };
  // Injects a fault during a run that spans several firings, and waits for further runs.
  const phase = async (fault) => {
    const before = runs().length;
    writeFileSync(holdFile, '');
    const { pid } = await until('a long run', () => runs().slice(before).find(({ isLong }) => isLong));
    await Promise.all([fault(pid), sleep(2000).then(() => rmSync(holdFile))]);
    const target = runs().length + RUNS_PER_PHASE;
    await until('further runs', () => runs().length >= target);
  };

  try {
    await Promise.all([addReplica(), addReplica(), addReplica()]);
    for (const old of Array.from(replicas.values())) {
      await phase(async () => {
        const { code, signal, text } = await old.stop('SIGTERM');
        assert.ok(code === 0 || signal === 'SIGTERM', text);
        await addReplica();
      });
    }
    await phase(async (pid) => {
      await replicas.get(pid).stop('SIGKILL');
      appendFileSync(historyFile, `${JSON.stringify({ kind: 'end', pid })}\n`);
      await addReplica();
    });
    await phase(async () => {
      const { address } = await until('a leader', () => observer.connections().find(({ leads }) => leads));
      process.kill(cluster.nodes.find(({ addr }) => addr === address).pid, 'SIGKILL');
    });
    assert.equal([...replicas.values()].filter(({ child }) => child.exitCode === null && child.signalCode === null).length, 3);
  } finally {
    await Promise.all([...replicas.values()].map((replica) => replica.stop()));
  }
  t.diagnostic(`${runs().length} runs in ${new Set(runs().map(({ pid }) => pid)).size} processes`);
  check(history());
}

function check(history) {
  const firings = new Set();
  let holder;
  let lastToken = 0n;
  for (const { kind, pid, firing, token } of history) {
    if (kind === 'end') {
      if (holder === pid) holder = undefined;
      continue;
    }
    assert.ok(!firings.has(firing), `firing ${firing} ran twice`);
    assert.equal(holder, undefined, `firing ${firing} overlapped a run in process ${holder}`);
    assert.ok(BigInt(token) > lastToken, `the token of firing ${firing} did not increase`);
    firings.add(firing);
    [holder, lastToken] = [pid, BigInt(token)];
  }
  assert.ok(firings.size >= 30);
}

describe('no firing runs twice and no work overlaps', () => {
  test('NestJS', (t) => deploy(t, 'nestjs.mts', { ...EVERY_SECOND, '{ seconds: 30 }': '{ milliseconds: 500 }' }));

  test('node-cron', (t) => deploy(t, 'node-cron.mjs', EVERY_SECOND));

  test('BullMQ', async (t) => {
    const redis = await startRedis(t);
    const queue = new Queue('exports', { connection: redis.connection });
    const producer = setInterval(() => queue.add('export', { tenant: 'Acme Inc' }), 1000);
    try {
      await deploy(t, 'bullmq.mjs', { 'port: 6379': `port: ${redis.connection.port}` });
      // Neither contention nor the failover fails a job.
      for (const { failedReason } of await queue.getFailed()) assert.match(failedReason, /stalled/);
    } finally {
      clearInterval(producer);
      await queue.close();
      await redis.stop('SIGTERM');
    }
  });
});
