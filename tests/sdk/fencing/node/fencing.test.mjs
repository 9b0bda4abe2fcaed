// Tests the fencing helpers with each database driver.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFile, rm, writeFile } from 'node:fs/promises';
import { createRequire, stripTypeScriptTypes } from 'node:module';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { compileFunction } from 'node:vm';

import { buildSync } from 'esbuild';
import mysqlWithCallbacks from 'mysql2';
import pg from 'pg';
import { TicketBroker, TicketError } from 'ticketing';
import { FencingError, ForeignDomain, guardMysql, guardPg, guardSqlite, NoTransaction, schema, StaleToken, UnusableFence } from 'ticketing/fencing';
import { startServer } from 'ticketing/testing';

import { database, kinds } from './databases.mjs';

const require = createRequire(import.meta.url);
const DOMAIN = '0123456789abcdef'.repeat(2);
const OTHER = 'f'.repeat(32);
/** Generous, because the machine may be busy. */
const TIMEOUT_MS = 60_000;
const MAX_TOKEN = 2n ** 64n - 1n;

const claim = (token, key = 'seat:12', domain = DOMAIN) => ({ key, token, domain });

/** Loads a package. With the prefix `minified `, it has the names and the path that it would have in a minified bundle. */
function load(name) {
  if (!name.startsWith('minified ')) return require(name);
  const entry = require.resolve(name.replace('minified ', ''));
  const options = { entryPoints: [entry], bundle: true, minify: true, platform: 'node', packages: 'external', write: false, logLevel: 'error' };
  const module = { exports: {} };
  const { text } = buildSync(options).outputFiles[0];
  compileFunction(text, ['module', 'exports', 'require'], { filename: 'bundle.js' })(module, module.exports, createRequire(entry));
  return module.exports;
}

/** Runs the guard and the write in one transaction. */
async function sell(connection, ticket, buyer) {
  await connection.begin();
  await connection.guard(ticket).catch(async (error) => {
    await connection.endRejected();
    throw error;
  });
  await connection.run(`UPDATE seats SET buyer = '${buyer}' WHERE id = 12`);
  await connection.run('COMMIT');
}

for (const kind of Object.keys(kinds)) {
  const fenced = async (t) => {
    const db = await database(t, kind);
    await db.run(schema(kind));
    const state = async () => {
      const [[buyer]] = await db.run('SELECT buyer FROM seats');
      const [[mark]] = await db.run(`SELECT CAST(token AS ${kind === 'mariadb' ? 'CHAR' : 'TEXT'}) FROM ticketing_fence WHERE lock_key = 'seat:12'`);
      return [buyer, BigInt(mark)];
    };
    const storedTokens = async () => {
      const rows = await db.run(`SELECT lock_key, CAST(token AS ${kind === 'mariadb' ? 'CHAR' : 'TEXT'}) FROM ticketing_fence`);
      return new Map(rows.map(([key, token]) => [String(key), BigInt(token)]));
    };
    return { ...db, connection: await db.connect(), state, storedTokens };
  };

  test(`${kind}: only a lower token is rejected, across the 64-bit range`, async (t) => {
    const { connection, state } = await fenced(t);
    for (const edge of [7n, 2n ** 53n, 2n ** 63n - 1n, 2n ** 63n, MAX_TOKEN - 1n]) {
      await sell(connection, claim(edge), 'a');
      await sell(connection, claim(edge + 1n), 'b');
      await sell(connection, claim(edge + 1n), 'the same holder again');
      for (const late of [0n, edge - 1n, edge]) {
        const error = await sell(connection, claim(late), 'too late').catch((error) => error);
        assert.ok(error instanceof StaleToken && error instanceof FencingError && error instanceof TicketError, error);
        assert.deepEqual([error.code, error.key, error.token, error.seen, error.transient], ['stale_token', 'seat:12', late, edge + 1n, false]);
      }
      assert.deepEqual(await state(), ['the same holder again', edge + 1n]);
    }
    await sell(connection, claim(1n, 'SEAT:12'), 'another lock');
    await sell(connection, claim(1n, 'k'.repeat(128)), 'another lock');
  });

  test(`${kind}: writes before a failed guard are rolled back`, async (t) => {
    const { connection, state } = await fenced(t);
    await sell(connection, claim(9n), 'b');
    await connection.begin();
    await connection.run("UPDATE seats SET buyer = 'too late'");
    await assert.rejects(connection.guard(claim(8n)), StaleToken);
    if (kind === 'postgresql') await connection.run('COMMIT');
    assert.deepEqual(await state(), ['b', 9n]);
  });

  test(`${kind}: a token from another domain is rejected`, async (t) => {
    const { connection, state } = await fenced(t);
    await sell(connection, claim(9n), 'b');
    for (const token of [1n, MAX_TOKEN]) {
      const error = await sell(connection, claim(token, 'seat:12', OTHER), 'foreign domain').catch((error) => error);
      assert.ok(error instanceof ForeignDomain, error);
      assert.deepEqual([error.domain, error.seenDomain], [OTHER, DOMAIN]);
    }
    assert.deepEqual(await state(), ['b', 9n]);
  });

  test(`${kind}: a multi-lock fences every key`, async (t) => {
    const { connection, storedTokens } = await fenced(t);
    const server = await startServer();
    const broker = new TicketBroker({ addrs: server.address });
    t.after(() => broker.close().finally(() => server.stop()));
    const both = await broker.acquireAll(['seat:13', 'seat:12']);
    await sell(connection, both, 'a');
    assert.deepEqual(await storedTokens(), new Map(both.tokens));
    await sell(connection, claim(MAX_TOKEN, 'seat:13', both.domain), 'b');
    const stale = { code: 'stale_token', key: 'seat:13', token: both.tokens.get('seat:13'), seen: MAX_TOKEN };
    await assert.rejects(sell(connection, both, 'too late'), stale);
    const grants = both.detach();
    for (const form of [grants, JSON.stringify(grants), JSON.parse(JSON.stringify(grants))]) {
      await assert.rejects(sell(connection, form, 'too late'), stale);
    }
  });

  test(`${kind}: shares are fenced by generation and slot`, async (t) => {
    const { connection, state } = await fenced(t);
    const server = await startServer();
    const broker = new TicketBroker({ addrs: server.address });
    t.after(() => broker.close().finally(() => server.stop()));
    const permit = () => broker.acquire('seat:12', { limit: 2 });
    const [first, second] = [await permit(), await permit()];
    const forms = async (ticket, grant = ticket.detach()) => {
      const set = await broker.adopt([grant]);
      return [ticket, grant, structuredClone(grant), grant.toJSON(), JSON.stringify(grant), set, set.detach()];
    };
    const [firstForms, secondForms] = [await forms(first), await forms(second)];
    for (const form of [...secondForms, ...firstForms]) await sell(connection, form, 'concurrent');
    assert.deepEqual(await state(), ['concurrent', first.token]);

    // The adoptions have replaced both tokens.
    const [[firstAdopted], [secondAdopted]] = [firstForms.at(-1), secondForms.at(-1)];
    await broker.release(secondAdopted.key, secondAdopted.token);
    await sell(connection, await permit(), 'successor in the second slot');
    for (const form of secondForms) await assert.rejects(sell(connection, form, 'too late'), StaleToken);
    await sell(connection, firstAdopted, 'still held');

    await sell(connection, claim(MAX_TOKEN, 'seat:12', first.domain), 'writer');
    await assert.rejects(sell(connection, firstAdopted, 'too late'), StaleToken);
  });

  test(`${kind}: a list is fenced in key order and rolled back as a whole`, async (t) => {
    const { connection, storedTokens } = await fenced(t);
    await sell(connection, [claim(9n, 'c'), claim(9n, 'b'), claim(9n, 'b')], 'a');
    await assert.rejects(sell(connection, [claim(8n, 'c'), claim(8n, 'b'), claim(8n, 'a')], 'too late'), { code: 'stale_token', key: 'b' });
    assert.deepEqual(await storedTokens(), new Map([['b', 9n], ['c', 9n]]));
  });

  test(`${kind}: a grant is accepted as JSON`, async (t) => {
    const { connection, storedTokens } = await fenced(t);
    const grant = (key) => ({ key, token: `${MAX_TOKEN}`, owner: '1', domain: DOMAIN, remaining: 9.5 });
    await sell(connection, grant('a'), 'parsed');
    await sell(connection, JSON.stringify(grant('b')), 'text');
    await sell(connection, [grant('c'), claim(MAX_TOKEN, 'd')], 'mixed');
    assert.deepEqual(await storedTokens(), new Map([...'abcd'].map((key) => [key, MAX_TOKEN])));
  });

  test(`${kind}: a read-only transaction is reported`, async (t) => {
    const { connection } = await fenced(t);
    for (const sql of kind === 'sqlite' ? ['PRAGMA query_only = ON', 'BEGIN'] : ['START TRANSACTION READ ONLY']) await connection.run(sql);
    await assert.rejects(connection.guard(claim(1n)), { name: 'UnusableFence', message: /the transaction is read-only/ });
  });

  test(`${kind}: a missing or unsuitable table is rejected with the correct schema`, async (t) => {
    const db = await database(t, kind);
    const connection = await db.connect();
    const expectRejected = async () => {
      await connection.begin();
      await connection.run("UPDATE seats SET buyer = 'unfenced'");
      const error = await connection.guard(claim(1n)).catch((error) => error);
      assert.ok(error instanceof UnusableFence && error.message.endsWith(`\n${schema(kind)}`), error);
      await connection.endRejected();
      assert.deepEqual(await db.run('SELECT buyer FROM seats'), [['nobody']]);
    };
    await expectRejected();
    const key = kind === 'mariadb' ? 'varbinary(128)' : 'text';
    for (const columns of [`lock_key ${key} PRIMARY KEY, domain char(32), token bigint`, `lock_key ${key}, domain char(32), token ${kind === 'mariadb' ? 'bigint unsigned' : 'numeric(20, 0)'}`]) {
      await db.run(`CREATE TABLE ticketing_fence (${columns})`);
      await expectRejected();
      await db.run('DROP TABLE ticketing_fence');
    }
  });

  test(`${kind}: the guard requires a transaction`, async (t) => {
    const { connection } = await fenced(t);
    await assert.rejects(connection.guard(claim(1n)), NoTransaction);
    await sell(connection, claim(1n), 'a');
  });

  test(`${kind}: invalid tickets are rejected`, async (t) => {
    const { connection } = await fenced(t);
    for (const token of [1, '1', undefined]) await assert.rejects(connection.guard(claim(token)), TypeError);
    for (const ticket of [claim(-1n), claim(MAX_TOKEN + 1n), claim(1n, ''), claim(1n, 'k'.repeat(129)), claim(1n, 'k', null), claim(1n, 'k', 'F'.repeat(32))]) {
      await assert.rejects(connection.guard(ticket), RangeError);
    }
    for (const ticket of [[], '[]', 'seat:12', { ...claim('x'), owner: '1' }, claim(1n, '\ud800'), [claim(1n), claim(-1n)]]) {
      await assert.rejects(connection.guard(ticket), RangeError);
    }
    for (const ticket of [null, [[claim(1n)]], [claim(1n), undefined]]) await assert.rejects(connection.guard(ticket), TypeError);
    await assert.rejects(connection.guard(claim(1n), { table: 'x; DROP TABLE seats' }), RangeError);
  });

  test(`${kind}: an unknown option is ignored, with one warning`, async (t) => {
    const { connection } = await fenced(t);
    const { mock } = t.mock.method(process, 'emitWarning', () => {});
    const options = { [`${kind}Table`]: 'x' };
    await connection.begin();
    await connection.guard(claim(1n), options);
    assert.equal(schema(kind, options), schema(kind));
    assert.deepEqual(mock.calls.map((call) => call.arguments[0].code), ['TICKETING_UNKNOWN_OPTION']);
  });

  test(`${kind}: options or a connection of the wrong type are a TypeError`, async (t) => {
    const { connection } = await fenced(t);
    for (const options of [true, null]) {
      await assert.rejects(connection.guard(claim(1n), options), { name: 'TypeError', message: /^options/ });
      assert.throws(() => schema(kind, options), { name: 'TypeError', message: /^options/ });
    }
    const guard = { postgresql: guardPg, mariadb: guardMysql, sqlite: guardSqlite }[kind];
    for (const wrong of [Promise.resolve(connection.raw), () => {}, undefined]) {
      await assert.rejects(async () => guard(wrong, claim(1n)), { name: 'TypeError', message: /^connection must be/ });
    }
  });

  /** Races holders with increasing tokens and random pauses. Counts committed writes, and those that overwrote a newer holder's. */
  async function race(t, sameTransaction, enough) {
    const db = await fenced(t);
    let granted = 0n;
    let committed = 0;
    let violations = 0;
    const end = performance.now() + TIMEOUT_MS;
    const holder = async () => {
      const connection = await db.connect();
      while (performance.now() < end && !enough(committed, violations)) {
        const token = ++granted;
        const pause = () => sleep(Math.random() < 0.5 ? 0 : 5 * Math.random());
        try {
          await pause();
          await connection.begin();
          await connection.guard(claim(token));
          if (!sameTransaction) {
            await connection.run('COMMIT');
            await pause();
            await connection.begin();
          }
          await pause();
          const [[before]] = await connection.run(`SELECT writer FROM seats WHERE id = 12${connection.lock}`);
          await connection.run(`UPDATE seats SET writer = '${token}' WHERE id = 12`);
          await connection.run('COMMIT');
          committed += 1;
          if (BigInt(before) > token) violations += 1;
        } catch (error) {
          if (!['40P01', 'ER_LOCK_DEADLOCK', 'stale_token'].includes(error.code)) throw error;
          if (kind !== 'sqlite' || connection.raw.inTransaction) await connection.run('ROLLBACK');
        }
      }
    };
    await Promise.all([holder(), holder(), holder(), holder()]);
    return { committed, violations };
  }

  test(`${kind}: no write overwrites a newer holder's`, async (t) => {
    const { committed, violations } = await race(t, true, (committed) => committed >= 30);
    assert.ok(committed >= 30, `${committed}`);
    assert.equal(violations, 0);
  });

  test(`${kind}: the race detects a guard in a separate transaction`, async (t) => {
    const { violations } = await race(t, false, (_, violations) => violations > 0);
    assert.ok(violations > 0);
  });
}

test('a pool is rejected because it has no transaction', async (t) => {
  const db = await database(t, 'postgresql');
  await db.run(schema('postgresql'));
  const { host, port, user, database: name } = (await db.connect()).raw;
  const pool = new pg.Pool({ host, port, user, database: name });
  t.after(() => pool.end());
  await assert.rejects(guardPg(pool, claim(1n)), NoTransaction);
});

test('on MySQL 8 the next holder sees the previous write', async (t) => {
  const db = await database(t, 'mariadb');
  await db.run(schema('mysql'));
  const [first, second] = [await db.connect(), await db.connect()];
  // Emulate MySQL 8, whose data dictionary is in InnoDB tables: querying it starts the transaction's snapshot.
  const query = second.raw.query.bind(second.raw);
  second.raw.query = async (options) => {
    if (options.sql?.includes('information_schema')) await query('SELECT * FROM seats');
    return query(options);
  };
  await first.begin();
  await first.guard(claim(7n));
  await first.run("UPDATE seats SET buyer = 'previous holder'");
  await second.begin();
  const guarded = second.guard(claim(9n));
  assert.equal(await Promise.race([guarded, sleep(300, 'waits')]), 'waits');
  await first.run('COMMIT');
  await guarded;
  assert.deepEqual(await second.run('SELECT buyer FROM seats'), [['previous holder']]);
  await second.run('ROLLBACK');
});

test('a callback-style mysql2 connection is supported', async (t) => {
  const db = await database(t, 'mariadb');
  await db.run(schema('mysql'));
  const { config } = (await db.connect()).raw;
  const { port, database: name } = config;
  const connection = mysqlWithCallbacks.createConnection({ host: '127.0.0.1', port, user: 'root', database: name });
  t.after(() => connection.end());
  await assert.rejects(guardMysql(connection, claim(1n)), NoTransaction);
  await connection.promise().beginTransaction();
  await guardMysql(connection, claim(2n));
  await connection.promise().commit();
  // Without autocommit, any statement starts a transaction implicitly.
  await connection.promise().query('SET autocommit = 0');
  await guardMysql(connection, claim(3n));
  await connection.promise().rollback();
  assert.deepEqual(await db.run('SELECT token FROM ticketing_fence'), [[2]]);
});

test('better-sqlite3 transactions roll back on a rejected token', async (t) => {
  const db = await database(t, 'sqlite');
  await db.run(schema('sqlite'));
  const { raw } = await db.connect();
  const sale = raw.transaction((ticket, buyer) => {
    guardSqlite(raw, ticket);
    raw.prepare('UPDATE seats SET buyer = ?').run(buyer);
  });
  sale(claim(9n), 'b');
  assert.throws(() => sale(claim(8n), 'too late'), StaleToken);
  assert.throws(() => raw.transaction(() => sale(claim(8n), 'too late'))(), StaleToken);
  assert.equal(raw.inTransaction, false);
  sale(claim(10n), 'c');
  assert.deepEqual(await db.run('SELECT buyer FROM seats'), [['c']]);
});

for (const driver of ['better-sqlite3', 'minified better-sqlite3']) {
  test(`a ${driver} transaction function cannot commit after a caught rejection`, async (t) => {
    const db = await database(t, 'sqlite');
    await db.run(schema('sqlite'));
    const connection = await db.connect();
    // A bundle cannot locate the addon, whose path differs between releases.
    const nativeBinding = Object.keys(require.cache).find((file) => /better-sqlite3.*\.node$/.test(file));
    const raw = new (load(driver))(connection.raw.name, { nativeBinding });
    t.after(() => raw.close());
    const guardAtDepth = (depth) => (depth === 0 ? guardSqlite(raw, claim(8n)) : guardAtDepth(depth - 1));
    const swallow = raw.transaction(() => {
      for (const depth of [2 * Error.stackTraceLimit, 0]) assert.throws(() => guardAtDepth(depth), FencingError);
      raw.exec("UPDATE seats SET buyer = 'swallowed the error'");
    });
    for (const transaction of [swallow, swallow.immediate, raw.transaction(() => swallow())]) {
      await sell(connection, claim(9n), 'current');
      assert.throws(transaction, { name: 'SqliteError' });
      assert.deepEqual(await db.run('SELECT buyer FROM seats'), [['current']]);
    }
    // A manual transaction is rolled back.
    raw.exec('BEGIN');
    assert.throws(() => guardAtDepth(0), StaleToken);
    assert.equal(raw.inTransaction, false);
  });
}

test('mariadb: a transaction is managed by default only if an ORM owns it', async (t) => {
  const db = await database(t, 'mariadb');
  await db.run(schema('mariadb'));
  const writeAfterRejection = async (marks) => {
    const connection = await db.connect();
    await sell(connection, claim(9n), 'current');
    // Sequelize and Knex use the callback API of mysql2.
    Object.assign(connection.raw.connection, marks);
    await assert.rejects(sell(connection, claim(8n), 'too late'), StaleToken);
    await connection.run("UPDATE seats SET buyer = 'after the rejection'").finally(() => connection.run('COMMIT'));
  };
  await assert.rejects(writeAfterRejection({ uuid: 'an ID' }), /READ ONLY/);
  assert.deepEqual(await db.run('SELECT buyer FROM seats'), [['current']]);
  // These remain on pooled connections, which must stay usable after a manual BEGIN is rejected.
  for (const marks of [{ uuid: undefined }, { __knexUid: 'an ID' }, { __knexUid: 'an ID', __knexTxId: 'an ID' }]) {
    await writeAfterRejection(marks);
  }
});

for (const kind of ['postgresql', 'mariadb']) {
  for (const version of ['sequelize', 'minified sequelize']) {
    test(`${kind}: a ${version} transaction writes nothing after a caught rejection`, async (t) => {
      const db = await database(t, kind);
      await db.run(schema(kind));
      const current = await db.connect();
      await sell(current, claim(9n), 'current');
      const { host, port, user, database: name } = current.raw.config ?? current.raw;
      const [dialect, guard] = { postgresql: ['postgres', guardPg], mariadb: ['mysql', guardMysql] }[kind];
      const sequelize = new (load(version).Sequelize)({ dialect, host, port, username: user, database: name, logging: false });
      t.after(() => sequelize.close());
      for (const options of [{ managed: true }, {}]) {
        await sequelize.transaction(async (transaction) => {
          await assert.rejects(guard(transaction.connection, claim(8n), options), StaleToken);
          await assert.rejects(sequelize.query("UPDATE seats SET buyer = 'unfenced'", { transaction }), /aborted|READ ONLY/);
        });
        assert.deepEqual(await db.run('SELECT buyer FROM seats'), [['current']]);
      }
    });
  }
}

for (const [version, kind] of ['knex', 'minified knex'].flatMap((version) => Object.keys(kinds).map((kind) => [version, kind]))) {
  /** Returns a Knex with one pooled connection, and a function that guards a connection with a stale token. */
  const fencedKnex = async (t) => {
    const db = await database(t, kind);
    await db.run(schema(kind));
    const current = await db.connect();
    await sell(current, claim(9n), 'current');
    const { host, port, user, database: name, name: filename } = current.raw.config ?? current.raw;
    const [client, guard] = { postgresql: ['pg', guardPg], mariadb: ['mysql2', guardMysql], sqlite: ['better-sqlite3', guardSqlite] }[kind];
    const connection = kind === 'sqlite' ? { filename } : { host, port, user, database: name };
    const knex = load(version)({ client, connection, pool: { min: 1, max: 1 }, useNullAsDefault: true });
    t.after(() => knex.destroy());
    return { knex, guardStale: async (raw, options) => guard(raw, claim(8n), options), buyer: async () => (await db.run('SELECT buyer FROM seats'))[0][0] };
  };

  test(`${kind}: a ${version} transaction writes nothing after a caught rejection without stack traces`, async (t) => {
    const { knex, guardStale, buyer } = await fencedKnex(t);
    const swallow = async (trx) => {
      const raw = await trx.client.acquireConnection();
      // As with --frozen-intrinsics.
      Object.defineProperty(Error, 'stackTraceLimit', { writable: false });
      t.after(() => Object.defineProperty(Error, 'stackTraceLimit', { writable: true }));
      await assert.rejects(guardStale(raw), StaleToken);
      await trx('seats').update({ buyer: 'unfenced' }).catch(() => {});
    };
    await knex.transaction(swallow).catch((error) => assert.match(error.message, /FOREIGN KEY/));
    assert.equal(await buyer(), 'current');
  });

  test(`${kind}: a managed ${version} transaction writes nothing after a caught rejection`, async (t) => {
    const { knex, guardStale, buyer } = await fencedKnex(t);
    const guard = async (trx) => guardStale(await trx.client.acquireConnection(), { managed: true });
    const swallow = async (trx) => {
      await assert.rejects(guard(trx), StaleToken);
      await trx('seats').update({ buyer: 'unfenced' }).catch(() => {});
    };
    await assert.rejects(knex.transaction(guard), StaleToken);
    await knex.transaction(swallow).catch((error) => assert.match(error.message, /FOREIGN KEY/));
    assert.equal(await buyer(), 'current');
    await knex.transaction((trx) => trx('seats').update({ buyer: 'next' }));
    assert.equal(await buyer(), 'next');
  });

  test(`${kind}: a managed guard in a nested ${version} transaction protects the outer one, or warns`, async (t) => {
    const { knex, guardStale, buyer } = await fencedKnex(t);
    const { mock } = t.mock.method(process, 'emitWarning', () => {});
    const guard = async (trx) => guardStale(await trx.client.acquireConnection(), { managed: true });
    await assert.rejects(knex.transaction(guard), StaleToken);
    assert.equal(mock.callCount(), 0);
    const recover = async (trx) => {
      await assert.rejects(trx.transaction(guard));
      await trx('seats').update({ buyer: 'outer' }).catch(() => {});
    };
    await knex.transaction(recover);
    const codes = mock.calls.map(({ arguments: [{ code }] }) => code);
    assert.deepEqual([await buyer(), codes], kind === 'mariadb' ? ['current', []] : ['outer', ['TICKETING_NESTED_GUARD']]);
  });

  // The remaining tests concern the rollback without `managed`, which PostgreSQL's guard does not use.
  if (kind === 'postgresql') continue;

  test(`${kind}: a ${version} transaction writes nothing after a caught rejection`, async (t) => {
    const { knex, guardStale, buyer } = await fencedKnex(t);
    const guard = async (trx) => guardStale(await trx.client.acquireConnection());
    const write = (trx) => trx('seats').update({ buyer: 'unfenced' });
    const rejections = [
      guard,
      (trx) => trx.transaction(guard),
      (trx) => trx.transaction(write).then(() => guard(trx)),
      (trx) => guard(trx).finally(() => assert.rejects(guard(trx), FencingError)),
      // Knex has a method of this name.
      async function _query(trx) {
        await guard(trx);
      },
    ];
    for (const reject of rejections) {
      await knex.transaction(async (trx) => {
        await assert.rejects(reject(trx), StaleToken);
        await assert.rejects(write(trx), { name: 'StaleToken', token: 8n });
        await assert.rejects(trx.transaction(write), StaleToken);
        await assert.rejects(write(trx), StaleToken);
      });
      await assert.rejects(knex.transaction(reject), StaleToken);
      assert.equal(await buyer(), 'current');
    }
    await knex.transaction((trx) => trx('seats').update({ buyer: 'next' }));
    assert.equal(await buyer(), 'next');
  });

  test(`${kind}: a ${version} connection stays usable after a manual transaction is rejected`, async (t) => {
    const { knex, guardStale, buyer } = await fencedKnex(t);
    const expectWritable = async (builder, name) => {
      await builder.update({ buyer: name });
      assert.equal(await buyer(), name);
    };
    for (const options of [{}, kind === 'sqlite' ? {} : { isolationLevel: 'serializable' }]) {
      const raw = await knex.client.acquireConnection();
      try {
        await knex.raw('BEGIN').connection(raw);
        await assert.rejects(guardStale(raw), StaleToken);
        await expectWritable(knex('seats').connection(raw), 'same checkout');
      } finally {
        await knex.client.releaseConnection(raw);
      }
      await expectWritable(knex('seats'), 'next checkout');
      await knex.transaction((trx) => trx('seats').update({ buyer: 'next transaction' }), options);
      assert.equal(await buyer(), 'next transaction');
    }
  });
}

/** The TypeScript example in the docs. */
async function example() {
  const page = await readFile(new URL('../../../../docs/sdks/node.md', import.meta.url), 'utf8');
  return page.match(/^```ts\n([\s\S]*?)^```/m)[1];
}

test('the documented example sells unless a newer holder has written', async (t) => {
  const file = new URL('example.mjs', import.meta.url);
  await writeFile(file, stripTypeScriptTypes(await example()));
  t.after(() => rm(file));
  const manual = await import(file);

  const db = await database(t, 'postgresql');
  await db.run(schema('postgresql'));
  const { raw } = await db.connect();
  const pool = new pg.Pool({ host: raw.host, port: raw.port, user: raw.user, database: raw.database });
  t.after(() => pool.end());
  // A stub client, because a real server never grants a lower token.
  const granting = (token) => ({ hold: (key, section) => section(claim(token, key)) });

  assert.equal(await manual.sell(granting(9n), pool, 'Ada'), true);
  assert.equal(await manual.sell(granting(8n), pool, 'too late'), false);
  assert.deepEqual(await db.run('SELECT buyer FROM seats'), [['Ada']]);
});

test('TypeScript programs compile against the driver types', async (t) => {
  const here = fileURLToPath(new URL('.', import.meta.url));
  await writeFile(path.join(here, 'example.mts'), await example());
  t.after(() => rm(path.join(here, 'example.mts')));
  const strict = ['--strict', '--noEmit', '--exactOptionalPropertyTypes', '--module', 'nodenext', '--target', 'es2022', '--lib', 'es2022,esnext.disposable', '--skipLibCheck', '--types', 'node'];
  execFileSync(process.execPath, ['node_modules/typescript/bin/tsc', ...strict, 'types.mts', 'example.mts'], { cwd: here, stdio: 'inherit' });
});

test('postgresql: a guard times out behind a paused holder, which can still commit', async (t) => {
  const db = await database(t, 'postgresql');
  await db.run(schema('postgresql'));
  const [paused, successor] = [await db.connect(), await db.connect()];
  await paused.begin();
  await paused.guard(claim(7n));
  await successor.run("SET lock_timeout = '100ms'");
  await assert.rejects(sell(successor, claim(8n), 'successor'), (error) => error instanceof pg.DatabaseError && error.code === '55P03');
  assert.equal((await paused.raw.query('COMMIT')).command, 'COMMIT');
});

test('postgresql: a guard that exceeds query_timeout still aborts its transaction', async (t) => {
  const db = await database(t, 'postgresql');
  await db.run(schema('postgresql'));
  const [holder, late] = [await db.connect(), await db.connect()];
  await holder.begin();
  await holder.guard(claim(9n));
  await late.begin();
  // The default of the client would also apply to this test's own statements.
  const withTimeout = { query: (query) => late.raw.query({ query_timeout: 1000, ...query }) };
  await assert.rejects(guardPg(withTimeout, claim(8n)), /Query read timeout/);
  await holder.run('COMMIT');
  await assert.rejects(late.run("UPDATE seats SET buyer = 'swallowed the error'"), { code: '25P02' });
});

test('postgresql: concurrent guards on one connection restore lock_timeout', async (t) => {
  const db = await database(t, 'postgresql');
  await db.run(schema('postgresql'));
  const connection = await db.connect();
  await connection.begin();
  await Promise.all(['a', 'b'].map((key) => connection.guard(claim(7n, key))));
  assert.deepEqual(await connection.run('SHOW lock_timeout'), [['0']]);
});

test('postgresql: a guarded client that loses its connection does not crash the process', async (t) => {
  const db = await database(t, 'postgresql');
  await db.run(schema('postgresql'));
  const { raw } = await db.connect();
  raw.removeAllListeners('error');
  await raw.query('BEGIN');
  for (let round = 0; round < 2; round++) await guardPg(raw, claim(7n));
  assert.equal(raw.listenerCount('error'), 1);
  const ended = new Promise((resolve) => raw.once('end', resolve));
  await raw.query("SET idle_in_transaction_session_timeout = '1ms'");
  await ended;
  await assert.rejects(raw.query('COMMIT'), /not queryable/);
});

for (const options of [{}, { managed: false }, { managed: true }]) {
  test(`postgresql: a rejection with ${JSON.stringify(options)} aborts the transaction, and warns in a savepoint`, async (t) => {
    const db = await database(t, 'postgresql');
    await db.run(schema('postgresql'));
    const connection = await db.connect();
    await sell(connection, claim(9n), 'current');
    const { mock } = t.mock.method(process, 'emitWarning', () => {});
    await connection.run('BEGIN; SAVEPOINT nested');
    for (const end of ['ROLLBACK TO nested; RELEASE nested', 'COMMIT']) {
      await connection.run("UPDATE seats SET buyer = 'before the guard'");
      await assert.rejects(connection.guard(claim(8n), options), StaleToken);
      await assert.rejects(connection.run("UPDATE seats SET buyer = 'swallowed the error'"), { code: '25P02' });
      await connection.run(end);
      assert.deepEqual(mock.calls.map(({ arguments: [{ code }] }) => code), ['TICKETING_NESTED_GUARD']);
    }
    assert.deepEqual(await db.run('SELECT buyer FROM seats'), [['current']]);
  });
}

test('mariadb: a managed transaction rejects writes until its owner ends it', async (t) => {
  const db = await database(t, 'mariadb');
  await db.run(schema('mariadb'));
  const connection = await db.connect();
  for (const end of ['ROLLBACK', 'COMMIT']) {
    await sell(connection, claim(9n), 'current');
    await connection.begin();
    await connection.run("UPDATE seats SET buyer = 'before the guard'");
    await assert.rejects(connection.guard(claim(8n), { managed: true }), StaleToken);
    await assert.rejects(connection.run("UPDATE seats SET buyer = 'swallowed the error'"), { errno: 1792 });
    await connection.run(end);
    assert.deepEqual(await db.run('SELECT buyer FROM seats'), [['current']]);
  }
  await assert.rejects(connection.guard(claim(9n), { managed: true }), NoTransaction);
  await connection.run("UPDATE seats SET buyer = 'still writable'");
});

test('mariadb: a managed transaction rejects writes after a snapshot conflict has rolled it back', async (t) => {
  const db = await database(t, 'mariadb');
  await db.run(schema('mariadb'));
  const connection = await db.connect();
  await connection.begin();
  await connection.run('SELECT buyer FROM seats');
  await sell(await db.connect(), claim(7n), 'Alice');
  await assert.rejects(connection.guard(claim(8n), { managed: true }), { name: 'UnusableFence', message: /before the first read/ });
  await assert.rejects(connection.run("UPDATE seats SET buyer = 'Bob'"), /READ ONLY/);
  await connection.run('ROLLBACK');
});
