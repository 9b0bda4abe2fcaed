// A BullMQ processor in NestJS that runs one export at a time for each tenant. `work` is your code.
// See "BullMQ processors" in docs/sdks/node-frameworks.md.

import { BullModule, Processor, WorkerHost } from '@nestjs/bullmq';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import type { Job } from 'bullmq';
import { TicketBroker } from 'ticketing';
import { Locked, TicketingModule, currentTicket } from 'ticketing/nestjs';

import { work } from './work.mjs';

@Processor('exports', { concurrency: 4 })
class Exports extends WorkerHost {
  @Locked((job: Job) => `export:${job.data.tenant}`)
  async process(job: Job) {
    await work(currentTicket(), job.id);
    currentTicket().signal.throwIfAborted();
  }
}

// Fails the startup before the worker takes a job. With a wrong secret, it would otherwise delay every job, with a warning.
const startupCheck = { provide: 'startupCheck', inject: [TicketBroker], useFactory: (broker: TicketBroker) => broker.waitReady() };

@Module({
  imports: [
    TicketingModule.forRoot({ addrs: '127.0.0.1:5225', drainTimeout: 25 }),
    BullModule.forRoot({ connection: { host: '127.0.0.1', port: 6379 } }),
    BullModule.registerQueue({ name: 'exports', defaultJobOptions: { attempts: 8, backoff: { type: 'exponential', delay: 1000 } } }),
  ],
  providers: [Exports, startupCheck],
})
class AppModule {}

const app = await NestFactory.createApplicationContext(AppModule);
app.enableShutdownHooks();
