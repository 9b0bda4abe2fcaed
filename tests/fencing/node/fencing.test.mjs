// The fence in front of each driver.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import mysqlWithCallbacks from 'mysql2';
import pg from 'pg';
import { FencingError, ForeignDomain, guardMysql, guardPg, NoTransaction, schema, StaleToken, UnusableFence } from 'ticketing/fencing';
import ts from 'typescript';

import { database, kinds } from './databases.mjs';

const require = createRequire(import.meta.url);
const DOMAIN = '0123456789abcdef'.repeat(2);
const OTHER = 'f'.repeat(32);
/** Generous: other work may fill the machine. */
const PATIENCE_MS = 60_000;
const MOST = 2n ** 64n - 1n;

const shown = (token, key = 'seat:12', domain = DOMAIN) => ({ key, token, domain });

/** One transaction: the guard, and the write. */
async function sell(connection, ticket, buyer) {
  await connection.begin();
  await connection.guard(ticket);
  await connection.run(`UPDATE seats SET buyer = '${buyer}' WHERE id = 12`);
  await connection.run('COMMIT');
}

for (const kind of Object.keys(kinds)) {
  const fenced = async (t) => {
    const made = await database(t, kind);
    await made.run(schema(kind));
    const state = async () => {
      const [[buyer]] = await made.run('SELECT buyer FROM seats');
      const [[mark]] = await made.run(`SELECT CAST(token AS ${kind === 'mariadb' ? 'CHAR' : 'TEXT'}) FROM ticketing_fence WHERE lock_key = 'seat:12'`);
      return [buyer, BigInt(mark)];
    };
    return { ...made, connection: await made.connect(), state };
  };

  test(`${kind}: only a lesser token is refused, over all numbers of 64 bits`, async (t) => {
    const { connection, state } = await fenced(t);
    for (const edge of [7n, 2n ** 53n, 2n ** 63n - 1n, 2n ** 63n, MOST - 1n]) {
      await sell(connection, shown(edge), 'a');
      await sell(connection, shown(edge + 1n), 'b');
      await sell(connection, shown(edge + 1n), 'the same holder again');
      for (const late of [0n, edge - 1n, edge]) {
        const error = await sell(connection, shown(late), 'too late').catch((error) => error);
        assert.ok(error instanceof StaleToken && error instanceof FencingError, error);
        assert.deepEqual([error.code, error.key, error.token, error.seen], ['stale_token', 'seat:12', late, edge + 1n]);
      }
      assert.deepEqual(await state(), ['the same holder again', edge + 1n]);
    }
    await sell(connection, shown(1n, 'SEAT:12'), 'another lock');
    await sell(connection, shown(1n, 'k'.repeat(128)), 'another lock');
  });

  test(`${kind}: what was written before the guard is rolled back with it`, async (t) => {
    const { connection, state } = await fenced(t);
    await sell(connection, shown(9n), 'b');
    await connection.begin();
    await connection.run("UPDATE seats SET buyer = 'too late'");
    await assert.rejects(connection.guard(shown(8n)), StaleToken);
    assert.deepEqual(await state(), ['b', 9n]);
  });

  test(`${kind}: another domain is refused and not compared`, async (t) => {
    const { connection, state } = await fenced(t);
    await sell(connection, shown(9n), 'b');
    for (const token of [1n, MOST]) {
      const error = await sell(connection, shown(token, 'seat:12', OTHER), 'of elsewhere').catch((error) => error);
      assert.ok(error instanceof ForeignDomain, error);
      assert.deepEqual([error.domain, error.seenDomain], [OTHER, DOMAIN]);
    }
    assert.deepEqual(await state(), ['b', 9n]);
  });

  test(`${kind}: a table that is missing or cannot hold every token is refused, with the cure`, async (t) => {
    const made = await database(t, kind);
    const connection = await made.connect();
    const refused = async () => {
      await connection.begin();
      await connection.run("UPDATE seats SET buyer = 'unfenced'");
      const error = await connection.guard(shown(1n)).catch((error) => error);
      assert.ok(error instanceof UnusableFence && error.message.endsWith(`\n${schema(kind)}`), error);
      assert.deepEqual(await made.run('SELECT buyer FROM seats'), [['nobody']]);
    };
    await refused();
    const key = kind === 'mariadb' ? 'varbinary(128)' : 'text';
    for (const columns of [`lock_key ${key} PRIMARY KEY, domain char(32), token bigint`, `lock_key ${key}, domain char(32), token ${kind === 'mariadb' ? 'bigint unsigned' : 'numeric(20, 0)'}`]) {
      await made.run(`CREATE TABLE ticketing_fence (${columns})`);
      await refused();
      await made.run('DROP TABLE ticketing_fence');
    }
  });

  test(`${kind}: without a transaction nothing is fenced`, async (t) => {
    const { connection } = await fenced(t);
    await assert.rejects(connection.guard(shown(1n)), NoTransaction);
    await sell(connection, shown(1n), 'a');
  });

  test(`${kind}: what is no ticket is refused`, async (t) => {
    const { connection } = await fenced(t);
    for (const token of [1, '1', undefined]) await assert.rejects(connection.guard(shown(token)), TypeError);
    for (const ticket of [shown(-1n), shown(MOST + 1n), shown(1n, ''), shown(1n, 'k'.repeat(129)), shown(1n, 'k', null), shown(1n, 'k', 'F'.repeat(32))]) {
      await assert.rejects(connection.guard(ticket), RangeError);
    }
    await assert.rejects(connection.guard(null), TypeError);
    await assert.rejects(connection.guard(shown(1n), { table: 'x; DROP TABLE seats' }), RangeError);
  });

  /** Greater and greater tokens; each holder may sleep anywhere. How many writes landed, and how many on a later one's. */
  async function race(t, inOne, enough) {
    const made = await fenced(t);
    let granted = 0n;
    let landed = 0;
    let broken = 0;
    const end = performance.now() + PATIENCE_MS;
    const holder = async () => {
      const connection = await made.connect();
      while (performance.now() < end && !enough(landed, broken)) {
        const token = ++granted;
        const nap = () => sleep(Math.random() < 0.5 ? 0 : 5 * Math.random());
        try {
          await nap();
          await connection.begin();
          await connection.guard(shown(token));
          if (!inOne) {
            await connection.run('COMMIT');
            await nap();
            await connection.begin();
          }
          await nap();
          const [[before]] = await connection.run(`SELECT writer FROM seats WHERE id = 12${connection.lock}`);
          await connection.run(`UPDATE seats SET writer = '${token}' WHERE id = 12`);
          await connection.run('COMMIT');
          landed += 1;
          if (BigInt(before) > token) broken += 1;
        } catch (error) {
          if (!['40P01', 'ER_LOCK_DEADLOCK', 'stale_token'].includes(error.code)) throw error;
          if (kind !== 'sqlite' || connection.raw.inTransaction) await connection.run('ROLLBACK');
        }
      }
    };
    await Promise.all([holder(), holder(), holder(), holder()]);
    return { landed, broken };
  }

  test(`${kind}: no write lands on that of a later holder`, async (t) => {
    const { landed, broken } = await race(t, true, (landed) => landed >= 30);
    assert.ok(landed >= 30, `${landed}`);
    assert.equal(broken, 0);
  });

  test(`${kind}: and the race finds a fence that moves first`, async (t) => {
    const { broken } = await race(t, false, (_, broken) => broken > 0);
    assert.ok(broken > 0);
  });
}

test('a pool has no transactions', async (t) => {
  const made = await database(t, 'postgresql');
  await made.run(schema('postgresql'));
  const { host, port, user, database: name } = (await made.connect()).raw;
  const pool = new pg.Pool({ host, port, user, database: name });
  t.after(() => pool.end());
  await assert.rejects(guardPg(pool, shown(1n)), NoTransaction);
});

test('on MySQL 8 the next holder sees what the last one wrote', async (t) => {
  const made = await database(t, 'mariadb');
  await made.run(schema('mysql'));
  const [first, second] = [await made.connect(), await made.connect()];
  // MySQL 8 keeps what it knows of tables in tables of InnoDB, and so reads one there.
  const query = second.raw.query.bind(second.raw);
  second.raw.query = async (options) => {
    if (options.sql?.includes('information_schema')) await query('SELECT * FROM seats');
    return query(options);
  };
  await first.begin();
  await first.guard(shown(7n));
  await first.run("UPDATE seats SET buyer = 'the last one'");
  await second.begin();
  const guarded = second.guard(shown(9n));
  assert.equal(await Promise.race([guarded, sleep(300, 'waits')]), 'waits');
  await first.run('COMMIT');
  await guarded;
  assert.deepEqual(await second.run('SELECT buyer FROM seats'), [['the last one']]);
  await second.run('ROLLBACK');
});

test('a connection of mysql2 with callbacks will do', async (t) => {
  const made = await database(t, 'mariadb');
  await made.run(schema('mysql'));
  const { config } = (await made.connect()).raw;
  const { port, database: name } = config;
  const connection = mysqlWithCallbacks.createConnection({ host: '127.0.0.1', port, user: 'root', database: name });
  t.after(() => connection.end());
  await assert.rejects(guardMysql(connection, shown(1n)), NoTransaction);
  await connection.promise().beginTransaction();
  await guardMysql(connection, shown(2n));
  await connection.promise().commit();
  // Without autocommit each statement begins a transaction where there is none.
  await connection.promise().query('SET autocommit = 0');
  await guardMysql(connection, shown(3n));
  await connection.promise().rollback();
  assert.deepEqual(await made.run('SELECT token FROM ticketing_fence'), [[2]]);
});

test('the transactions of better-sqlite3 see a refusal as any other error', async (t) => {
  const { guardSqlite } = require('ticketing/fencing');
  const made = await database(t, 'sqlite');
  await made.run(schema('sqlite'));
  const { raw } = await made.connect();
  const sale = raw.transaction((ticket, buyer) => {
    guardSqlite(raw, ticket);
    raw.prepare('UPDATE seats SET buyer = ?').run(buyer);
  });
  sale(shown(9n), 'b');
  assert.throws(() => sale(shown(8n), 'too late'), StaleToken);
  assert.throws(() => raw.transaction(() => sale(shown(8n), 'too late'))(), StaleToken);
  assert.equal(raw.inTransaction, false);
  sale(shown(10n), 'c');
  assert.deepEqual(await made.run('SELECT buyer FROM seats'), [['c']]);
});

/** The TypeScript of the manual. */
async function example() {
  const page = await readFile(new URL('../../../docs/fencing.md', import.meta.url), 'utf8');
  return page.match(/^```ts\n([\s\S]*?)^```/m)[1];
}

test('the example of the manual sells, unless a newer holder was there', async (t) => {
  const file = new URL('example.mjs', import.meta.url);
  await writeFile(file, ts.transpile(await example(), { target: ts.ScriptTarget.ES2022 }));
  t.after(() => rm(file));
  const manual = await import(file);

  const made = await database(t, 'postgresql');
  await made.run(schema('postgresql'));
  const { raw } = await made.connect();
  const pool = new pg.Pool({ host: raw.host, port: raw.port, user: raw.user, database: raw.database });
  t.after(() => pool.end());
  // In place of a broker: these tests run without the compiled addon.
  const granting = (token) => ({ withLock: (key, _options, section) => section(shown(token, key)) });

  assert.equal(await manual.sell(granting(9n), pool, 'Ada'), true);
  assert.equal(await manual.sell(granting(8n), pool, 'too late'), false);
  assert.deepEqual(await made.run('SELECT buyer FROM seats'), [['Ada']]);
});

test('programs in TypeScript compile, with the types of the drivers', async (t) => {
  const here = fileURLToPath(new URL('.', import.meta.url));
  await writeFile(path.join(here, 'example.mts'), await example());
  t.after(() => rm(path.join(here, 'example.mts')));
  const strict = ['--strict', '--noEmit', '--exactOptionalPropertyTypes', '--module', 'node16', '--target', 'es2022', '--lib', 'es2022,esnext.disposable', '--skipLibCheck', '--types', 'node'];
  execFileSync(process.execPath, [require.resolve('typescript/bin/tsc'), ...strict, 'types.mts', 'example.mts'], { cwd: here, stdio: 'inherit' });
});
