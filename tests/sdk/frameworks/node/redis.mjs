import path from 'node:path';

import { Process, repository } from '../../../../bindings/node/test/support.mjs';

/** Starts Redis. Returns its process, with BullMQ's options in `connection`. */
export async function startRedis(t) {
  const redis = new Process(t, 'python3', [path.join(repository, 'tests/support/databases.py'), 'redis'], { stdio: 'pipe' });
  const [, port] = await redis.line(/"redis": (\d+)/);
  return Object.assign(redis, { connection: { host: '127.0.0.1', port: Number(port) } });
}
