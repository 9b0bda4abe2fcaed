// Tasks acquire and release locks through one client: first one lock each, then shared locks.
//
//   node worker.mjs ticketing 127.0.0.1:5225 --tasks 16 --keys 4 --secs 1
//
// Prints one line of JSON, which `results.py` reads. `worker.py` does the same in Python.

import { createRequire } from 'node:module';
import { setImmediate as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';

const require = createRequire(import.meta.url);

/** The lease TTL of the other clients, which is longer than any round. */
const LEASE_SECS = 60;

/** The duration of each workload's unmeasured run, as a fraction of the measured one. The JIT compiler needs it. */
const WARM_UP = 0.5;

const version = (name) => `${name} ${require(`${name}/package.json`).version}`;

async function ticketing(address) {
  const { TicketBroker } = await import('ticketing');
  const broker = new TicketBroker({ addrs: address.split(',') });
  return {
    versions: version('ticketing'),
    hold: (key, work) => broker.hold(key, work),
    close: () => broker.close(),
  };
}

async function redlock(address, options = {}) {
  const [{ default: Redis }, { default: Redlock }] = await Promise.all([import('ioredis'), import('redlock')]);
  const redis = new Redis(`redis://${address}`);
  // Without -1 an acquire fails after ten attempts.
  const locks = new Redlock([redis], { retryCount: -1, ...options });
  const [, server] = /redis_version:(\S+)/.exec(await redis.info('server'));
  return {
    versions: `${version('redlock')}, Redis ${server}`,
    async hold(key, work) {
      const lock = await locks.acquire(key, LEASE_SECS * 1000);
      await work();
      await lock.unlock();
    },
    close: () => redis.quit(),
  };
}

/** Uses the Redlock algorithm if there are several servers. */
async function redisSemaphore(addresses) {
  const [{ default: Redis }, { Mutex, RedlockMutex }] = await Promise.all([import('ioredis'), import('redis-semaphore')]);
  const servers = addresses.split(',').map((address) => new Redis(`redis://${address}`, { enableAutoPipelining: true }));
  const [redis] = servers;
  const options = { lockTimeout: LEASE_SECS * 1000, acquireTimeout: Infinity };
  const [, server] = /redis_version:(\S+)/.exec(await redis.info('server'));
  return {
    versions: `${version('redis-semaphore')}, Redis ${server}`,
    async hold(key, work) {
      const mutex = servers.length > 1 ? new RedlockMutex(servers, key, options) : new Mutex(redis, key, options);
      await mutex.acquire();
      await work();
      await mutex.release();
    },
    close: () => Promise.all(servers.map((each) => each.quit())),
  };
}

const CLIENTS = {
  ticketing,
  redlock,
  redlock_eager: (address) => redlock(address, { retryDelay: 1, retryJitter: 1 }),
  redis_semaphore: redisSemaphore,
};

/** One lock and its observations. */
class Key {
  #arrivals = 0;
  #holder = null;
  /** In grant order: the arrival number, and the wait in microseconds. */
  served = [];
  violations = 0;

  constructor(name) {
    this.name = name;
  }

  async visit(client, task) {
    const arrival = this.#arrivals++;
    const start = performance.now();
    await client.hold(this.name, async () => {
      this.served.push([arrival, Math.round((performance.now() - start) * 1000)]);
      this.violations += this.#holder === null ? 0 : 1;
      this.#holder = task;
      // Yield, so that another task would enter if the lock allowed it.
      await pause();
      this.violations += this.#holder === task ? 0 : 1;
      this.#holder = null;
    });
  }
}

/** Distributes the tasks over the keys and cycles for `secs` seconds. */
async function measure(client, tasks, keys, secs) {
  const visited = Array.from({ length: keys }, (_, number) => new Key(`compare-${process.hrtime.bigint()}-${number}`));
  const end = performance.now() + secs * 1000;
  let cycles = 0;

  async function work(task) {
    while (performance.now() < end) {
      await visited[task % keys].visit(client, task);
      if (performance.now() < end) cycles += 1;
    }
  }

  await Promise.all(Array.from({ length: tasks }, (_, task) => work(task)));
  return {
    cycles_per_sec: cycles / secs,
    served: visited.map((key) => key.served),
    violations: visited.reduce((sum, key) => sum + key.violations, 0),
  };
}

const number = { type: 'string' };
const { positionals, values } = parseArgs({ allowPositionals: true, options: { tasks: number, keys: number, secs: number } });
const [name, address] = positionals;
const [tasks, keys, secs] = [values.tasks, values.keys, values.secs].map(Number);

const client = await CLIENTS[name](address);
// The first lock may have to connect.
await client.hold('compare-warm-up', pause);
await measure(client, tasks, tasks, secs * WARM_UP);
await measure(client, tasks, keys, secs * WARM_UP);
const alone = await measure(client, tasks, tasks, secs);
const contended = await measure(client, tasks, keys, secs);
await client.close();
console.log(JSON.stringify({ versions: `Node.js ${process.versions.node}; ${client.versions}`, alone, contended }));
