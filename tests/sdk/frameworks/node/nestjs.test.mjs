import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

// First, so that it has to load NestJS before the application does.
import { Locked, TicketingModule, currentTicket } from 'ticketing/nestjs';
import { Scope, StreamableFile } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { Cron, Interval, ScheduleModule, SchedulerRegistry } from '@nestjs/schedule';
import { defer } from 'rxjs';
import { TicketBroker, TicketClosed, TicketTimeout, keyFor } from 'ticketing';

import { connect, failures, startServer, temporary, until, warnings } from '../../../../bindings/node/test/support.mjs';

// `setTime` accepts only a `CronTime` of the scheduler's own copy of `cron`. The adapter may load another copy.
const { CronTime } = createRequire(import.meta.resolve('@nestjs/schedule'))('cron');

const YEARLY = '0 0 1 1 *';

/** Returns a class whose method `run` has the decorators, outermost first. */
function service(decorators, body = () => 'ran') {
  class Jobs {
    async run(...args) {
      return body(...args);
    }
  }
  const { prototype } = Jobs;
  Object.defineProperty(prototype, 'run', Reflect.decorate(decorators, prototype, 'run', Object.getOwnPropertyDescriptor(prototype, 'run')));
  return Jobs;
}

async function boot(t, addrs, ...providers) {
  const imports = [ScheduleModule.forRoot(), ...(addrs ? [TicketingModule.forRoot({ addrs })] : [])];
  const app = await NestFactory.createApplicationContext({ module: class App {}, imports, providers }, { logger: false, abortOnError: false });
  t.after(() => app.close());
  await app.get(TicketBroker).waitReady(60);
  return app;
}

test('a method holds the key of its arguments, also if it is inherited or request-scoped', async (t) => {
  const { addr } = await startServer(t);
  const Jobs = service([Locked((name) => name, { wait: 0 })], async (_, inner) => (await inner?.()) ?? currentTicket().key);
  class Derived extends Jobs {}
  const app = await boot(t, addr, Jobs, Derived, { provide: 'scoped', useClass: Jobs, scope: Scope.REQUEST });
  for (const jobs of [app.get(Jobs), app.get(Derived), await app.resolve('scoped')]) {
    assert.deepEqual(await Promise.all([jobs.run('a'), jobs.run('b c')]), ['a', keyFor('b c')]);
    await assert.rejects(jobs.run('a', () => jobs.run('a')), TicketTimeout);
    await assert.rejects(jobs.run(), /Jobs.run: the result of key must be a string/);
  }
  await assert.rejects(new Jobs().run('a'), /an instance that NestJS created/);
  assert.throws(currentTicket, /within a @Locked method/);
});

test('a result whose work would run after the release is rejected', async (t) => {
  const Jobs = service([Locked('k')], (result) => result);
  const jobs = (await boot(t, (await startServer(t)).addr, Jobs)).get(Jobs);
  for (const lazy of [defer(async () => {}), (function* () {})(), (async function* () {})()]) {
    await assert.rejects(jobs.run(lazy), /Jobs.run: .*after the release/);
  }
  for (const value of [null, [1], { subscribe() {} }]) assert.equal(await jobs.run(value), value);
});

test('a streamed file causes one warning, unless it has a buffer', async (t) => {
  const Jobs = service([Locked('k')], (result) => result);
  const [jobs, emitted] = [(await boot(t, (await startServer(t)).addr, Jobs)).get(Jobs), warnings(t)];
  for (const [content, count] of [[Buffer.from('complete'), 0], [Readable.from(['a']), 1], [Readable.from(['b']), 1]]) {
    await jobs.run(new StreamableFile(content));
    assert.equal(emitted.filter(({ message }) => /Jobs.run: the returned stream/.test(message)).length, count);
  }
});

test('a method outlasts an explicit lease', async (t) => {
  const Jobs = service([Locked('k', { lease: 3, resolve: true })], () => sleep(4000, 'ran'));
  assert.equal(await (await boot(t, (await startServer(t)).addr, Jobs)).get(Jobs).run(), 'ran');
});

test('a method that returns after a loss rejects, however it was called', async (t) => {
  const { addr } = await startServer(t);
  const other = connect(t, addr);
  const lose = () => other.release('k', currentTicket().token);
  const cases = [[[Locked('k')]], [[Locked('k', { skip: true })]], [[Locked('k', { skip: true })], { attemptsStarted: 2 }], [[Cron(YEARLY), Locked('k')]]];
  for (const [decorators, job] of cases) {
    const Jobs = service(decorators, lose);
    await assert.rejects((await boot(t, addr, Jobs)).get(Jobs).run(job), { code: 'not_held', reason: 'not_held' });
  }
});

test("the default wait of a method that receives a running job outlasts a crashed holder's lease", async (t) => {
  const { addr } = await startServer(t);
  const cases = [[{}, 90], [{ lease: 120 }, 180], [{ lease: 10, holdAtLeast: 40 }, 100], [{ lease: 250 }, 255], [{ wait: 5 }, 5], [{ skip: true }, 0]];
  cases.push([{ holdAtLeast: 3600 }, 3605], [{ holdAtLeast: 86_400 }, 86_400]);
  const twoMinutes = Temporal.Duration.from({ minutes: 2 });
  cases.push([{ lease: twoMinutes }, 180], [{ wait: twoMinutes }, 120], [{ holdAtLeast: { hours: 1 } }, 3605]);
  for (const [options, expected] of cases) {
    const Jobs = service([Locked('k', options)]);
    const app = await boot(t, addr, Jobs);
    const { mock } = t.mock.method(app.get(TicketBroker), 'hold', async () => {});
    await app.get(Jobs).run({ attemptsStarted: 1 });
    assert.equal(mock.calls[0].arguments[1].wait, expected);
  }
});

test('skip resolves to undefined while the lock is held', async (t) => {
  const Jobs = service([Locked('k', { skip: true })]);
  const app = await boot(t, (await startServer(t)).addr, Jobs);
  assert.equal(await app.get(TicketBroker).hold('k', () => app.get(Jobs).run()), undefined);
  assert.equal(await app.get(Jobs).run(), 'ran');
});

test('a firing runs once in either decorator order, and jobs that share a key do not share firings', async (t) => {
  const { addr } = await startServer(t);
  for (const name of ['slice', 'reverse']) {
    const Jobs = service([Cron(YEARLY, { name, timeZone: 'Asia/Seoul' }), Locked('k')][name]());
    for (const expected of ['ran', undefined]) {
      const app = await boot(t, addr, Jobs);
      assert.ok(app.get(SchedulerRegistry).doesExist('cron', name));
      assert.equal(await app.get(Jobs).run(), expected);
    }
  }
});

test('each firing runs once after setTime', { concurrency: true }, async (t) => {
  const variants = [[{ name: 'named' }], [{}], [{ waitForCompletion: true }], [{ name: 'held' }, { skip: true, holdAtLeast: 30 }]];
  const check = async (t, cronOptions, lockOptions) => {
    const { addr } = await startServer(t);
    const runs = [];
    const Jobs = service([Cron(YEARLY, cronOptions), Locked('k', lockOptions)], () => runs.push(Date.now()));
    const apps = [await boot(t, addr, Jobs), await boot(t, addr, Jobs)];
    const jobs = apps.flatMap((app) => [...app.get(SchedulerRegistry).getCronJobs().values()]);
    const firings = new Set();
    for (const job of jobs) {
      job.setTime(new CronTime('*/2 * * * * *'));
      job.addCallback(() => firings.add(Math.floor(job.lastDate() / 2000)));
    }
    await until('three firings', () => firings.size >= 3);
    await Promise.all(jobs.map((job) => job.stop()));
    await until('their runs', () => runs.length >= firings.size);
    await Promise.all(apps.map((app) => app.close()));
    assert.equal(runs.length, firings.size);
  };
  await Promise.all(variants.map((variant) => t.test(JSON.stringify(variant), (t) => check(t, ...variant))));
});

test('a job without a name keeps its schedule while another job runs', async (t) => {
  const { addr } = await startServer(t);
  let runs = 0;
  const Jobs = service([Cron(YEARLY, { waitForCompletion: true }), Locked('k')], () => (runs += 1));
  const other = new EventEmitter();
  const Other = service([Cron('0 0 1 2 *', { waitForCompletion: true })], () => once(other, 'finish'));
  const apps = [await boot(t, addr, Jobs, Other), await boot(t, addr, Jobs, Other)];
  const [first, second] = apps.map((app) => [...app.get(SchedulerRegistry).getCronJobs().values()]);
  // Both jobs fire in the same millisecond, in one replica only.
  const running = first[1].fireOnTick();
  for (const [job] of [first, second]) await job.fireOnTick();
  other.emit('finish');
  await running;
  assert.equal(runs, 1);
});

test('if @Cron changes its metadata, startup fails unless the options are explicit', async (t) => {
  const { addr } = await startServer(t);
  const { defineMetadata } = Reflect;
  t.mock.method(Reflect, 'defineMetadata', (key, ...rest) => defineMetadata(key === 'SCHEDULE_CRON_OPTIONS' ? 'RENAMED' : key, ...rest));
  // Without ScheduleModule, whose explorer reads the original key.
  const start = async (options) => {
    const Jobs = service([Cron(YEARLY), Locked('k', options)]);
    const module = { module: class App {}, imports: [TicketingModule.forRoot({ addrs: addr })], providers: [Jobs] };
    const app = await NestFactory.createApplicationContext(module, { logger: false, abortOnError: false });
    t.after(() => app.close());
    await app.get(TicketBroker).waitReady(60);
    return app.get(Jobs);
  };
  await assert.rejects(start({}), /@Locked Jobs.run: cannot read the schedule/);
  for (const expected of ['ran', undefined]) assert.equal(await (await start({ skip: true, holdAtLeast: 250 })).run(), expected);
});

test('shutdown aborts a running method and releases its lock when it returns', async (t) => {
  const { addr } = await startServer(t);
  let aborted;
  const Jobs = service([Locked('k')], () => (aborted = once(currentTicket().signal, 'abort')));
  const app = await boot(t, addr, Jobs);
  const running = app.get(Jobs).run();
  await until('the method', () => aborted !== undefined);
  await Promise.all([app.close(), running]);
  assert.equal((await connect(t, addr).status('k')).holders, 0);
});

test('the error at the drainTimeout says whether the method started', async (t) => {
  const { addr } = await startServer(t);
  let [starts, outcomes] = [0];
  const Jobs = service([Locked('k')], () => {
    starts += 1;
    return once(currentTicket().lossSignal, 'abort');
  });
  Jobs.prototype.beforeApplicationShutdown = () => outcomes;
  const module = { module: class App {}, imports: [TicketingModule.forRoot({ addrs: addr, drainTimeout: { milliseconds: 200 } })], providers: [Jobs] };
  const app = await NestFactory.createApplicationContext(module, { logger: false, abortOnError: false });
  t.after(() => app.close());
  const running = app.get(Jobs).run();
  await until('the method', () => starts === 1);
  outcomes = failures([running, app.get(Jobs).run()]);
  await app.close();
  const [holder, waiter] = await outcomes;
  assert.match(String(holder), /TicketClosed: @Locked Jobs.run did not finish/);
  assert.match(String(waiter), /TicketClosed: @Locked Jobs.run did not start/);
  assert.equal(starts, 1);
});

test('the client closes last, also if NestJS runs shutdown hooks in the order of startup, as version 10 does', async (t) => {
  const Jobs = service([Locked('k')]);
  let result;
  Jobs.prototype.onApplicationShutdown = async function () {
    result = await this.run().catch((error) => error);
  };
  const app = await boot(t, (await startServer(t)).addr, Jobs);
  app.getModulesToTriggerHooksOn().reverse();
  await app.close();
  assert.equal(result, 'ran');
  await assert.rejects(app.get(Jobs).run(), TicketClosed);
});

test('forRootAsync injects other providers', async (t) => {
  const { addr } = await startServer(t);
  const imports = [{ module: class Config {}, providers: [{ provide: 'addrs', useValue: addr }], exports: ['addrs'] }];
  const module = TicketingModule.forRootAsync({ imports, inject: ['addrs'], useFactory: async (addrs) => ({ addrs }) });
  const app = await NestFactory.createApplicationContext(module, { logger: false, abortOnError: false });
  t.after(() => app.close());
  await app.get(TicketBroker).waitReady(60);
});

test('a rejected client is reported at startup, before any method needs it', async (t) => {
  const file = `${await temporary(t)}/secret`;
  await writeFile(file, 'a secret of 16+ bytes');
  const { addr } = await startServer(t, '--client-secret-file', file);
  const emitted = warnings(t);
  const module = TicketingModule.forRoot({ addrs: addr, secret: 'another secret of 16+ bytes' });
  const app = await NestFactory.createApplicationContext(module, { logger: false, abortOnError: false });
  t.after(() => app.close());
  await until('the warning', () => emitted.some(({ message }) => /TicketingModule cannot connect.*secret/.test(message)));
});

test('invalid configuration fails at startup and names the method and the remedy', async (t) => {
  const { addr } = await startServer(t);
  const cases = [
    [/key must be a string or a function/, Locked()],
    [/key.*keyFor/, Locked('two words')],
    [/pass a function/, Locked('order:#{id}')],
    [/unknown option ttl.*keep.*skip/, Locked('k', { ttl: 5 })],
    [/unknown option throwOnReleaseError/, Locked('k', { throwOnReleaseError: true })],
    [/lease.*250.*milliseconds/, Locked(String, { lease: 30_000 })],
    [/holdAtLeast: unknown unit minute/, Locked('k', { holdAtLeast: { minute: 1 } })],
    [/not a Temporal.Duration/, Locked('k', Temporal.Duration.from('PT1M'))],
    [/keep must be/, Locked('k', { keep: true })],
    [/holdAtLeast.*below.*interval of 60 s/, Locked('k', { holdAtLeast: 60 }), Cron('* * * * *')],
    [/holdAtLeast.*below.*interval of 10 s/, Cron('*/25 * * * * *'), Locked('k', { holdAtLeast: { seconds: 20 } })],
    [/use @Cron or an elector/, Interval(1000), Locked('k')],
  ];
  for (const [{ source }, ...decorators] of cases) {
    await assert.rejects(async () => boot(t, addr, service(decorators)), new RegExp(`@Locked Jobs.run: .*${source}`));
  }
  await assert.rejects(boot(t, undefined, service([Locked('k')])), /import TicketingModule.forRoot/);
  for (const schedule of ['* * * * *', YEARLY, '0 0 29 2 *', new Date(Date.now() + 1e9)]) {
    await boot(t, addr, service([Cron(schedule), Locked('k', { holdAtLeast: 59 })]));
  }
});
