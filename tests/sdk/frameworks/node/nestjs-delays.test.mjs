// `@Locked` delays a BullMQ job that has not started, and no other job. Every job has BullMQ's default of one attempt.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { BullModule, Processor, WorkerHost } from '@nestjs/bullmq';
import { Scope } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { Queue } from 'bullmq';
import { TicketBroker } from 'ticketing';
import { Locked, TicketingModule } from 'ticketing/nestjs';

import { connect, startServer, until, warnings } from '../../../../bindings/node/test/support.mjs';
import { startRedis } from './redis.mjs';

function lock({ prototype }, name, options) {
  const decorators = [Locked((job) => job.name, options)];
  Object.defineProperty(prototype, name, Reflect.decorate(decorators, prototype, name, Object.getOwnPropertyDescriptor(prototype, name)));
}

/** Returns a processor that locks the name of each job, and then runs `work`. */
function processor(options, work) {
  class Jobs extends WorkerHost {
    async process(job) {
      return work(job);
    }
  }
  lock(Jobs, 'process', options);
  return Jobs;
}

/** Runs `scenario` with a queue, and a function that starts a worker with one slot. */
async function deploy(t, scenario) {
  const [server, redis] = await Promise.all([startServer(t), startRedis(t)]);
  const { connection } = redis;
  const queue = new Queue('jobs', { connection });
  const apps = [];
  const start = async (Jobs, { client, scope, providers = [] } = {}) => {
    Processor({ name: 'jobs', scope })(Jobs);
    const imports = [TicketingModule.forRoot({ addrs: server.addr, ...client }), BullModule.forRoot({ connection }), BullModule.registerQueue({ name: 'jobs' })];
    const module = { module: class App {}, imports, providers: [Jobs, ...providers] };
    apps.push(await NestFactory.createApplicationContext(module, { logger: false, abortOnError: false }));
    return apps.at(-1);
  };
  /** Resolves to the state of a job that a worker has processed or delayed. */
  const outcome = ({ id }) =>
    until('the job', async () => {
      const [job, state] = [await queue.getJob(id), await queue.getJobState(id)];
      return job.attemptsStarted > 0 && ['delayed', 'completed', 'failed'].includes(state) && state;
    });
  try {
    await scenario({ queue, start, outcome, server, observer: connect(t, server.addr) });
  } finally {
    await Promise.all([queue, ...apps].map((it) => it.close()));
    await redis.stop('SIGTERM');
  }
}

for (const [name, scope] of [['singleton', Scope.DEFAULT], ['request-scoped', Scope.REQUEST]]) {
  test(`jobs for a held key run later, and do not block another key, in a ${name} processor`, (t) =>
    deploy(t, async ({ queue, start, observer }) => {
      const runs = [];
      class Derived extends processor({}, (job) => runs.push(job.name)) {}
      await observer.hold('held', async () => {
        await queue.addBulk(['held', 'held', 'held', 'free'].map((name) => ({ name, data: {} })));
        await start(Derived, { scope });
        await until('the job for the free key', () => runs.includes('free'));
      });
      await until('the other jobs', async () => (await queue.getCompletedCount()) === 4);
      assert.deepEqual(runs, ['free', 'held', 'held', 'held']);
    }));
}

test('the delay is random, from 2.5 to 7.5 s', (t) =>
  deploy(t, async ({ start, observer }) => {
    const Jobs = processor({}, assert.fail);
    const jobs = (await start(Jobs)).get(Jobs);
    const delays = [];
    await observer.hold('held', async () => {
      t.mock.method(Date, 'now', () => 0);
      for (let i = 0; i < 60; i++) {
        await assert.rejects(jobs.process({ name: 'held', moveToDelayed: async (time) => delays.push(time) }), { name: 'DelayedError' });
      }
      t.mock.restoreAll();
    });
    const [min, max] = [Math.min(...delays), Math.max(...delays)];
    assert.ok(min >= 2500 && min < 5000 && max > 5000 && max <= 7500, String(delays));
  }));

const OBSTACLES = {
  'an explicit wait that times out': { options: { wait: 1 }, cause: ({ observer }) => observer.acquire('k') },
  'an outage': { cause: ({ server }) => server.stop() },
  'a closed client': { cause: (_, app) => app.get(TicketBroker).close() },
  'a misconfigured client': { client: { expectDomain: '1'.repeat(32) }, warning: /Jobs.process delayed a job.*domain/ },
};

for (const [name, { options, client, cause, warning }] of Object.entries(OBSTACLES)) {
  test(`${name} delays a job`, (t) =>
    deploy(t, async (deployment) => {
      const { queue, start, outcome } = deployment;
      const emitted = warnings(t);
      const app = await start(processor(options, assert.fail), { client });
      await cause?.(deployment, app);
      assert.equal(await outcome(await queue.add('k', {})), 'delayed');
      if (warning) assert.ok(emitted.some(({ message }) => warning.test(message)));
    }));
}

for (const isGranted of [false, true]) {
  test(`a shutdown delays a waiting job${isGranted ? ' that is granted its lock after the stop request' : ''}`, (t) =>
    deploy(t, async ({ queue, start, outcome, observer }) => {
      const held = await observer.acquire('k');
      const Jobs = processor({ wait: 60 }, assert.fail);
      const app = await start(Jobs, { client: { drainTimeout: isGranted ? 3600 : 0.2 } });
      const job = await queue.add('k', {});
      await until('the waiter', async () => (await observer.status('k')).waiters === 1);
      const closed = app.close();
      if (isGranted) {
        await until('the shutdown', () => app.get(Jobs).worker.closing !== undefined);
        // The stop request is on a timer of 5 s in this process, which therefore fires first.
        await sleep(5100);
        await held.release();
      }
      await closed;
      assert.equal(await outcome(job), 'delayed');
    }));
}

test('a job that has started is never delayed', async (t) => {
  const cases = {
    'its own timeout on the same key': (observer) => [processor({}, (job) => observer.hold(job.name, { wait: 0 }, () => {}))],
    'a locked method of the processor': (observer) => {
      class Jobs extends WorkerHost {
        process = (job) => observer.hold(job.name, () => this.run(job));
        async run() {}
      }
      lock(Jobs, 'run', { wait: 0 });
      return [Jobs];
    },
    'a locked process method of another provider': (observer) => {
      let service;
      class Service {
        constructor() {
          service = this;
        }
        async process() {}
      }
      lock(Service, 'process', { wait: 0 });
      class Jobs extends WorkerHost {
        process = (job, token) => observer.hold(job.name, () => service.process(job, token));
      }
      return [Jobs, Service];
    },
    'a locked process method of the base class': (observer) => {
      class Jobs extends processor({ wait: 0 }, () => {}) {
        process(job, token) {
          return observer.hold(job.name, () => super.process(job, token));
        }
      }
      return [Jobs];
    },
  };
  await deploy(t, async ({ queue, start, outcome, observer }) => {
    for (const [name, create] of Object.entries(cases)) {
      const [Jobs, ...providers] = create(observer);
      const app = await start(Jobs, { providers });
      await app.get(TicketBroker).waitReady(60);
      const job = await queue.add('k', {});
      assert.equal(await outcome(job), 'failed', name);
      assert.match((await queue.getJob(job.id)).stacktrace[0], /^TicketTimeout/, name);
      await app.close();
    }
  });
});

test('with skip, an outage fails a job', (t) =>
  deploy(t, async ({ queue, start, outcome, server }) => {
    await server.stop();
    await start(processor({ skip: true }, assert.fail));
    assert.equal(await outcome(await queue.add('k', {})), 'failed');
  }));

test('a finished job is completed if its release is unconfirmed', (t) =>
  deploy(t, async ({ queue, start, outcome, server }) => {
    const app = await start(processor({}, () => server.stop().then(() => {})));
    await app.get(TicketBroker).waitReady(60);
    assert.equal(await outcome(await queue.add('k', {})), 'completed');
  }));
