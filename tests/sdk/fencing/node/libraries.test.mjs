// Runs the `guardPostgres` snippets of its doc comment with each library.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { compileFunction } from 'node:vm';

import { PrismaPg } from '@prisma/adapter-pg';
import { sql } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { CompiledQuery, Kysely, PostgresDialect } from 'kysely';
import pg from 'pg';
import postgres from 'postgres';
import { ForeignDomain, guardPg, guardPostgres, NoTransaction, schema, StaleToken, UnusableFence } from 'ticketing/fencing';
import { DataSource } from 'typeorm';

import { database } from './databases.mjs';

const COMMENTS = readFileSync(new URL('../../../../bindings/node/fencing.js', import.meta.url), 'utf8').replaceAll(/^ \* ?/gm, '');

// The key would break a statement that does not bind it.
const claim = (token, domain = '0'.repeat(32)) => ({ key: "seat:'$1?\\", token, domain });

/** Each returns the library's pool, its way to sell the seat, and its way to close. `pool` has the options of pg. */
const libraries = {
  Drizzle(connectionString, pool) {
    const db = drizzle(new pg.Pool({ connectionString, ...pool }));
    return [db, (tx, buyer) => tx.execute(sql`UPDATE seats SET buyer = ${buyer}`), () => db.$client.end()];
  },
  Kysely(connectionString, pool) {
    const db = new Kysely({ dialect: new PostgresDialect({ pool: new pg.Pool({ connectionString, ...pool }) }) });
    return [db, (tx, buyer) => tx.updateTable('seats').set({ buyer }).execute(), () => db.destroy()];
  },
  async TypeORM(url, pool) {
    const db = await new DataSource({ type: 'postgres', url, extra: pool }).initialize();
    return [db, (tx, buyer) => tx.query('UPDATE seats SET buyer = $1', [buyer]), () => db.destroy()];
  },
  'postgres.js'(url) {
    const db = postgres(url);
    return [db, (tx, buyer) => tx`UPDATE seats SET buyer = ${buyer}`, () => db.end()];
  },
  async Prisma(connectionString, pool) {
    // Prevents an update check, and the download of an engine that only migrations use.
    const env = { ...process.env, CHECKPOINT_DISABLE: '1', PRISMA_SCHEMA_ENGINE_BINARY: process.execPath };
    execFileSync('node_modules/.bin/prisma', ['generate', '--no-hints'], { env });
    const { PrismaClient } = await import('@prisma/client');
    const db = new PrismaClient({ adapter: new PrismaPg({ connectionString, ...pool }), transactionOptions: { maxWait: 60_000, timeout: 60_000 } });
    return [db, (tx, buyer) => tx.seats.updateMany({ data: { buyer } }), () => db.$disconnect()];
  },
};

/** Returns the library's transaction in the doc comment, and its body. */
const findSnippet = (name) => COMMENTS.match(new RegExp(`^// ${name}.*\n.*\n([^]*?)^}\\);`, 'm'));

function runSnippet(source, variables) {
  const scope = { sql, CompiledQuery, guardPostgres, ticket: claim(9n), ...variables };
  return compileFunction(`return (async () => {${source}})()`, Object.keys(scope))(...Object.values(scope));
}

for (const [name, open] of Object.entries(libraries)) {
  test(name, async (t) => {
    const { run, connect } = await database(t, 'postgresql');
    const { raw } = await connect();
    const [db, sell, close] = await open(`postgresql://test@127.0.0.1:${raw.port}/${raw.database}`);
    t.after(close);
    const warnings = t.mock.method(process, 'emitWarning', () => {}).mock;
    const [snippet, body] = findSnippet(name);
    const evaluate = (source, overrides) => runSnippet(source, { db, write: (tx) => sell(tx, 'too late'), ...overrides });

    await assert.rejects(evaluate(snippet), UnusableFence);
    await run(schema('postgresql'));
    await evaluate(snippet, { write: (tx) => sell(tx, 'Ada') });
    await assert.rejects(evaluate(body, { tx: db }), NoTransaction);

    for (const [ticket, expected] of [[claim(8n), StaleToken], [claim(10n, 'f'.repeat(32)), ForeignDomain], [claim(-1n), RangeError]]) {
      await assert.rejects(evaluate(snippet, { ticket }), expected);
      const swallow = (...args) => guardPostgres(...args).catch(() => {});
      await assert.rejects(evaluate(snippet, { ticket, guardPostgres: swallow }));
    }
    assert.deepEqual(await run('SELECT buyer FROM seats'), [['Ada']]);
    assert.deepEqual(warnings.calls.filter((call) => call.arguments[0].name === 'TicketWarning'), []);

    await assert.rejects(evaluate(snippet, { write: (tx) => guardPg(tx, claim(9n)) }), { name: 'TypeError', message: /use guardPostgres/ });
  });
}

// postgres.js does not use pg.
for (const name of ['Drizzle', 'Kysely', 'TypeORM', 'Prisma']) {
  test(`${name}: a guard that exceeds query_timeout still aborts its transaction`, async (t) => {
    const { run, connect } = await database(t, 'postgresql');
    await run(schema('postgresql'));
    const holder = await connect();
    const [db, sell, close] = await libraries[name](`postgresql://test@127.0.0.1:${holder.raw.port}/${holder.raw.database}`, { query_timeout: 1000 });
    t.after(close);
    await holder.begin();
    await holder.guard(claim(10n));

    // The holder commits once the guard's statement and two aborts have timed out, or once the guard has given up.
    let [failures, commit, rejection] = [0, undefined, undefined];
    const commitHolder = () => (commit ??= holder.run('COMMIT'));
    const countFailures = (execute) => (...args) =>
      Promise.try(execute, ...args).catch(async (error) => {
        if (++failures === 3) await commitHolder();
        throw error;
      });
    const swallow = (execute, ticket) => guardPostgres(countFailures(execute), ticket).catch((error) => (rejection = error)).then(commitHolder);
    await assert.rejects(runSnippet(findSnippet(name)[0], { db, guardPostgres: swallow, write: (tx) => sell(tx, 'too late') }));
    assert.match(inspect(rejection), /Query read timeout/);
    assert.deepEqual(await run('SELECT buyer FROM seats'), [['nobody']]);
  });
}

test('a guard stops repeating its abort if the server never responds', async (t) => {
  const timeout = new Error('Query read timeout');
  const warnings = t.mock.method(process, 'emitWarning', () => {}).mock;
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  const execute = async () => {
    now += 1000;
    assert.ok(now < 3_600_000);
    throw timeout;
  };
  await assert.rejects(guardPostgres(execute, claim(1n)), timeout);
  assert.ok(now > 60_000);
  assert.match(String(warnings.calls[0].arguments[0]), /could not abort/);
});

/** Each runs `work` with the `pg` client of a transaction that the library owns. */
const owners = {
  Drizzle: (client, url, work) => drizzle(client).transaction((tx) => work(client, () => tx.execute(sql`UPDATE seats SET buyer = 'unfenced'`))),
  async TypeORM(client, url, work) {
    const db = await new DataSource({ type: 'postgres', url }).initialize();
    const inTransaction = async (tx) => work(await tx.queryRunner.connect(), () => tx.query("UPDATE seats SET buyer = 'unfenced'"));
    await db.transaction(inTransaction).finally(() => db.destroy());
  },
};

for (const [name, inTransaction] of Object.entries(owners)) {
  test(`a ${name} transaction writes nothing after guardPg has rejected it`, async (t) => {
    const { run, connect } = await database(t, 'postgresql');
    const { raw } = await connect();
    await inTransaction(raw, `postgresql://test@127.0.0.1:${raw.port}/${raw.database}`, async (client, write) => {
      await assert.rejects(guardPg(client, claim(9n)), UnusableFence);
      await assert.rejects(write(), (error) => (error.cause ?? error).code === '25P02');
    });
    assert.deepEqual(await run('SELECT buyer FROM seats'), [['nobody']]);
  });
}

test('a function that returns no rows is a TypeError, and aborts the transaction', async (t) => {
  const { raw, begin } = await (await database(t, 'postgresql')).connect();
  await assert.rejects(guardPostgres(raw, claim(1n)), { name: 'TypeError', message: /^execute must be/ });
  await begin();
  await assert.rejects(guardPostgres(async (text, values) => void (await raw.query(text, values)), claim(1n)), /result of execute/);
  assert.equal((await raw.query('COMMIT')).command, 'ROLLBACK');
});
