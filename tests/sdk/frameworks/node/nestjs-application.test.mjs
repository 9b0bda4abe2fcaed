// A NestJS application with its usual companions: Express, @nestjs/schedule and @nestjs/bullmq.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { BullModule, Processor, WorkerHost } from '@nestjs/bullmq';
import { Controller, Module, Post } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { ScheduleModule } from '@nestjs/schedule';
import { Queue } from 'bullmq';
import { TicketBroker } from 'ticketing';
import { Locked, TicketingModule, currentTicket } from 'ticketing/nestjs';

import { connect, startServer, until } from '../../../../bindings/node/test/support.mjs';
import { startRedis } from './redis.mjs';

function decorate({ prototype }, name, ...decorators) {
  Object.defineProperty(prototype, name, Reflect.decorate(decorators, prototype, name, Object.getOwnPropertyDescriptor(prototype, name)));
}

/** Runs `scenario` with a queue, and a function that starts a replica whose jobs and requests run `work` under a lock. */
async function deploy(t, scenario) {
  const [{ addr }, redis] = await Promise.all([startServer(t), startRedis(t)]);
  const { connection } = redis;
  const queue = new Queue('deposits', { connection });
  const apps = [];
  const startReplica = async (work, { lockOptions, isTicketingFirst = false } = {}) => {
    class Deposits extends WorkerHost {
      async process(job) {
        await work(job);
      }
    }
    class Accounts {
      async deposit() {
        await work();
      }
    }
    class DepositsModule {}
    class AppModule {}
    decorate(Deposits, 'process', Locked('account', lockOptions));
    decorate(Accounts, 'deposit', Post(), Locked('account', lockOptions));
    Processor('deposits', { concurrency: 4 })(Deposits);
    Controller()(Accounts);
    Module({ imports: [BullModule.registerQueue({ name: 'deposits' })], providers: [Deposits], controllers: [Accounts] })(DepositsModule);
    const imports = [ScheduleModule.forRoot(), BullModule.forRoot({ connection }), DepositsModule];
    imports.splice(isTicketingFirst ? 0 : imports.length, 0, TicketingModule.forRoot({ addrs: addr }));
    Module({ imports })(AppModule);
    const app = await NestFactory.create(AppModule, { logger: false, abortOnError: false });
    apps.push(app);
    await app.listen(0, '127.0.0.1');
    return app;
  };
  try {
    await scenario({ queue, startReplica, observer: connect(t, addr) });
  } finally {
    await Promise.all([queue, ...apps].map((it) => it.close()));
    await redis.stop('SIGTERM');
  }
}

/** Resolves once every job has completed or failed. */
function settled(queue, count) {
  return until('the jobs', async () => (await queue.getJobCountByTypes('completed', 'failed')) === count);
}

// With a wait, jobs are in the lock's queue at the shutdown. Without one, they are delayed.
for (const [isTicketingFirst, wait] of [[true, 60], [false, 60], [false, undefined]]) {
  test(`a rolling restart loses no deposit, with TicketingModule ${isTicketingFirst ? 'first' : 'last'} and a wait of ${wait ?? 0} s`, (t) =>
    deploy(t, async ({ queue, startReplica }) => {
      let balance = 0;
      const deposit = async () => {
        const before = balance;
        await sleep(10, undefined, { signal: currentTicket().signal });
        balance = before + 1;
      };
      await queue.addBulk(Array.from({ length: 100 }, () => ({ name: 'deposit', data: {} })));
      const options = { isTicketingFirst, lockOptions: { wait } };
      const old = await startReplica(deposit, options);
      await until('the first deposits', () => balance >= 5);
      await Promise.all([old.close(), startReplica(deposit, options)]);
      await settled(queue, 100);
      assert.deepEqual([balance, (await queue.getFailed()).map(({ failedReason }) => failedReason)], [100, []]);
    }));
}

test('without a drainTimeout, a long job is not signalled at shutdown', { concurrency: true }, async (t) => {
  const check = (t, isTicketingFirst) =>
    deploy(t, async ({ queue, startReplica }) => {
      let closed;
      const work = () => {
        closed = app.close();
        // Outlasts the default `drainTimeout` of the client.
        return sleep(6000, undefined, { signal: currentTicket().signal });
      };
      const app = await startReplica(work, { isTicketingFirst });
      await queue.add('export', {});
      await settled(queue, 1);
      await closed;
      assert.equal(await queue.getCompletedCount(), 1);
    });
  await Promise.all([true, false].map((isFirst) => t.test(`TicketingModule ${isFirst ? 'first' : 'last'}`, (t) => check(t, isFirst))));
});

test('a job tries once by default, and a request has the wait and the lease of hold', (t) =>
  deploy(t, async ({ queue, startReplica }) => {
    const cases = [[{}, [0, 60]], [{ lease: 120 }, [0, 60]], [{ holdAtLeast: 3600 }, [0, 60]], [{ wait: 5 }, [5, 5]], [{ skip: true }, [0, 0]]];
    for (const [index, [lockOptions, waits]] of cases.entries()) {
      const app = await startReplica(() => {}, { lockOptions });
      const { mock } = t.mock.method(app.get(TicketBroker), 'hold', async () => {});
      await queue.add('deposit', {});
      await settled(queue, index + 1);
      await fetch(await app.getUrl(), { method: 'POST', headers: { connection: 'close' } });
      await app.close();
      const expected = waits.map((wait) => [wait, lockOptions.lease ?? 30]);
      assert.deepEqual(mock.calls.map(({ arguments: [, { wait, lease }] }) => [wait, lease]), expected);
    }
  }));

test('requests that wait for the lock at shutdown are served', (t) =>
  deploy(t, async ({ startReplica, observer }) => {
    let balance = 0;
    const app = await startReplica(async () => {
      const before = balance;
      await sleep(10, undefined, { signal: currentTicket().signal });
      balance = before + 1;
    });
    const [url, held] = [await app.getUrl(), await observer.acquire('account')];
    const responses = Array.from({ length: 10 }, () => fetch(url, { method: 'POST', headers: { connection: 'close' } }));
    await until('the waiters', async () => (await observer.status('account')).waiters === 10);
    await Promise.all([app.close(), held.release()]);
    assert.deepEqual([balance, new Set((await Promise.all(responses)).map(({ status }) => status))], [10, new Set([201])]);
  }));

test('skip drops a duplicate job, but not the retry of a failed one', (t) =>
  deploy(t, async ({ queue, startReplica, observer }) => {
    const runs = [];
    const work = ({ name, attemptsMade }) => {
      runs.push(name);
      if (attemptsMade === 0) throw new Error('the database is restarting');
    };
    // The minimum hold of the failed attempt covers its retry.
    await startReplica(work, { lockOptions: { skip: true, holdAtLeast: 2 } });
    await observer.hold('account', () => queue.add('duplicate', {}).then(() => settled(queue, 1)));
    await queue.add('retried', {}, { attempts: 2 });
    await settled(queue, 2);
    assert.deepEqual([runs, await queue.getFailedCount()], [['retried', 'retried'], 0]);
  }));
