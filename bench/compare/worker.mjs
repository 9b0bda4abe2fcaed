// Tasks acquire and release locks through one client. `worker.py` describes the interface.
//
//   echo 16 4 1 | node worker.mjs ticketing 127.0.0.1:5225
//
// With `--feature`, it runs a workload of `features.mjs` instead.

import { createRequire, findPackageJSON } from 'node:module';
import { setImmediate as pause } from 'node:timers/promises';
import { parseArgs } from 'node:util';

import { measureFeature } from './features.mjs';

const require = createRequire(import.meta.url);

/** The lease TTL of the other clients, which is longer than any round. */
const LEASE_SECS = 60;

/** The duration of each feature's unmeasured run, as a fraction of the measured one. The JIT compiler needs it. */
const WARM_UP = 0.5;

const version = (name) => `${name} ${require(findPackageJSON(name, import.meta.url)).version}`;

const redisVersion = async (redis) => `Redis ${/redis_version:(\S+)/.exec(await redis.info('server'))[1]}`;

async function ticketing(address) {
  const { TicketBroker } = await import('ticketing');
  const broker = new TicketBroker({ addrs: address.split(',') });
  return {
    versions: () => version('ticketing'),
    hold: (key, work) => broker.hold(key, work),
    tryHold: (key, work) => broker.tryHold(key, work),
    holdPermit: (key, limit, work) => broker.hold(key, { limit }, work),
    guard: (database, ticket) => require('ticketing/fencing').guardPg(database, ticket),
    close: () => broker.close(),
  };
}

/** The least that a fence can cost. It compares only the tokens, and does not check the table or the domain. */
async function upsert(address) {
  const text = `INSERT INTO ticketing_fence AS fence (lock_key, domain, token)
    SELECT key, $1, token FROM unnest($2::text[], $3::numeric[]) AS claim (key, token)
    ON CONFLICT (lock_key) DO UPDATE SET token = EXCLUDED.token WHERE fence.token <= EXCLUDED.token`;
  async function guard(database, ticket) {
    const tokens = new Map(ticket.tokens ?? [[ticket.key, ticket.token]]);
    const { rowCount } = await database.query(text, [ticket.domain, [...tokens.keys()], [...tokens.values()]]);
    if (rowCount !== tokens.size) throw new Error('stale token');
  }
  return { ...(await ticketing(address)), guard };
}

async function redlock(address, options = {}) {
  const [{ default: Redis }, { default: Redlock }] = await Promise.all([import('ioredis'), import('redlock')]);
  const redis = new Redis(`redis://${address}`);
  // Without -1 an acquire fails after ten attempts.
  const locks = new Redlock([redis], { retryCount: -1, ...options });
  return {
    versions: async () => `${version('redlock')}, ${await redisVersion(redis)}`,
    async hold(key, work) {
      const lock = await locks.acquire(key, LEASE_SECS * 1000);
      await work();
      await lock.unlock();
    },
    // A failed attempt of redlock would take a second round trip, to undo itself.
    async tryHold(key, work) {
      if (await redis.set(key, 'held', 'PX', LEASE_SECS * 1000, 'NX')) await work().finally(() => redis.del(key));
    },
    close: () => redis.quit(),
  };
}

/** Uses the Redlock algorithm if there are several servers. */
async function redisSemaphore(addresses) {
  const [{ default: Redis }, { Mutex, RedlockMutex, Semaphore }] = await Promise.all([import('ioredis'), import('redis-semaphore')]);
  const servers = addresses.split(',').map((address) => new Redis(`redis://${address}`, { enableAutoPipelining: true }));
  const [redis] = servers;
  const options = { lockTimeout: LEASE_SECS * 1000, acquireTimeout: Infinity };
  return {
    versions: async () => `${version('redis-semaphore')}, ${await redisVersion(redis)}`,
    async hold(key, work) {
      const mutex = servers.length > 1 ? new RedlockMutex(servers, key, options) : new Mutex(redis, key, options);
      await mutex.acquire();
      await work();
      await mutex.release();
    },
    async holdPermit(key, limit, work) {
      const semaphore = new Semaphore(redis, key, limit, options);
      await semaphore.acquire();
      await work();
      await semaphore.release();
    },
    close: () => Promise.all(servers.map((each) => each.quit())),
  };
}

const CLIENTS = {
  ticketing,
  bare: async (address) => (await import('./wire.mjs')).bare(address),
  redlock,
  redlock_eager: (address) => redlock(address, { retryDelay: 1, retryJitter: 1 }),
  redlock_5ms: (address) => redlock(address, { retryDelay: 5, retryJitter: 5 }),
  redis_semaphore: redisSemaphore,
  upsert,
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
    await client.hold(this.name, async (_ticket, signal) => {
      // Only Ticketing has a signal.
      signal?.throwIfAborted();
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

const text = { type: 'string' };
const { positionals, values } = parseArgs({ allowPositionals: true, options: { tasks: text, keys: text, secs: text, feature: text } });
const [name, address, database] = positionals;

const client = await CLIENTS[name](address);

async function print(report) {
  console.log(JSON.stringify({ versions: `Node.js ${process.versions.node}; ${await client.versions()}`, ...report }));
}

// The first lock may have to connect.
await client.hold('compare-warm-up', pause);
if (values.feature) {
  const [tasks, keys, secs] = [values.tasks, values.keys, values.secs].map(Number);
  if (secs > 0) await print(await measureFeature(values.feature, client, { tasks, keys, secs, warmUpSecs: secs * WARM_UP, database }));
} else {
  for await (const line of require('node:readline').createInterface(process.stdin)) {
    await print(await measure(client, ...line.split(' ').map(Number)));
  }
}
await client.close();
