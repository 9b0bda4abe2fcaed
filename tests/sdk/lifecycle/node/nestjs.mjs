// One application, whose locked method is the entry point that the argument names: http, cron or bullmq.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';

import { BullModule, Processor, WorkerHost, getQueueToken } from '@nestjs/bullmq';
import { Controller, Post } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { Cron, ScheduleModule } from '@nestjs/schedule';
import { Locked, TicketingModule, currentTicket } from 'ticketing/nestjs';

import { CASE, KEY, clientOptions, go, lease, work } from './work.mjs';

class Subject extends WorkerHost {
  async process() {
    await work(currentTicket());
  }
}

function lock(...decorators) {
  const descriptor = Object.getOwnPropertyDescriptor(Subject.prototype, 'process');
  Object.defineProperty(Subject.prototype, 'process', Reflect.decorate([...decorators, Locked(KEY, { lease })], Subject.prototype, 'process', descriptor));
}

async function start({ imports = [], ...module }) {
  const app = await NestFactory.create({ module: class App {}, imports: [...imports, TicketingModule.forRoot(clientOptions)], ...module });
  await app.enableShutdownHooks().listen(0, '127.0.0.1');
  return app;
}

const entryPoints = {
  async http() {
    lock(Post());
    Controller()(Subject);
    const app = await start({ controllers: [Subject] });
    void fetch(await app.getUrl(), { method: 'POST', headers: { connection: 'close' } }).catch(() => {});
    return app;
  },
  async cron() {
    lock(Cron('* * * * * *', { waitForCompletion: true }));
    return start({ imports: [ScheduleModule.forRoot()], providers: [Subject] });
  },
  async bullmq() {
    // Redis stops when this process exits. Its own process group lets it remove its files.
    const redis = spawn('python3', ['../../../support/databases.py', 'redis'], { detached: true });
    const [ports] = await once(createInterface({ input: redis.stdout }), 'line');
    const connection = { host: '127.0.0.1', port: JSON.parse(ports).redis };
    lock();
    Processor('jobs')(Subject);
    const app = await start({ imports: [BullModule.forRoot({ connection }), BullModule.registerQueue({ name: 'jobs' })], providers: [Subject] });
    await app.get(getQueueToken('jobs')).add('job', {});
    return app;
  },
};

const app = await entryPoints[process.argv[2]]();
if (CASE === 'cancel') await go().then(() => app.close());
