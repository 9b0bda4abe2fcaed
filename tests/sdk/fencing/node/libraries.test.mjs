// Runs the `guardPostgres` snippets of docs/sdks/fencing.md with each library.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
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

const PAGE = readFileSync(new URL('../../../../docs/sdks/fencing.md', import.meta.url), 'utf8');

// The key would break a statement that does not bind it.
const claim = (token, domain = '0'.repeat(32)) => ({ key: "seat:'$1?\\", token, domain });

/** Each returns the library's pool, its way to sell the seat, and its way to close. */
const libraries = {
  Drizzle(url) {
    const db = drizzle(url);
    return [db, (tx, buyer) => tx.execute(sql`UPDATE seats SET buyer = ${buyer}`), () => db.$client.end()];
  },
  Kysely(connectionString) {
    const db = new Kysely({ dialect: new PostgresDialect({ pool: new pg.Pool({ connectionString }) }) });
    return [db, (tx, buyer) => tx.updateTable('seats').set({ buyer }).execute(), () => db.destroy()];
  },
  async TypeORM(url) {
    const db = await new DataSource({ type: 'postgres', url }).initialize();
    return [db, (tx, buyer) => tx.query('UPDATE seats SET buyer = $1', [buyer]), () => db.destroy()];
  },
  'postgres.js'(url) {
    const db = postgres(url);
    return [db, (tx, buyer) => tx`UPDATE seats SET buyer = ${buyer}`, () => db.end()];
  },
  async Prisma(connectionString) {
    // Prevents an update check, and the download of an engine that only migrations use.
    const env = { ...process.env, CHECKPOINT_DISABLE: '1', PRISMA_SCHEMA_ENGINE_BINARY: process.execPath };
    execFileSync('node_modules/.bin/prisma', ['generate', '--no-hints'], { env });
    const { PrismaClient } = await import('@prisma/client');
    const db = new PrismaClient({ adapter: new PrismaPg({ connectionString }), transactionOptions: { maxWait: 60_000, timeout: 60_000 } });
    return [db, (tx, buyer) => tx.seats.updateMany({ data: { buyer } }), () => db.$disconnect()];
  },
};

for (const [name, open] of Object.entries(libraries)) {
  test(name, async (t) => {
    const { run, connect } = await database(t, 'postgresql');
    const { raw } = await connect();
    const [db, sell, close] = await open(`postgresql://test@127.0.0.1:${raw.port}/${raw.database}`);
    t.after(close);
    const warnings = t.mock.method(process, 'emitWarning', () => {}).mock;
    const [snippet, body] = PAGE.match(new RegExp(`^// ${name}.*\n.*\n([^]*?)^}\\);`, 'm'));
    const evaluate = (source, overrides) => {
      const scope = { db, sql, CompiledQuery, guardPostgres, ticket: claim(9n), write: (tx) => sell(tx, 'too late'), ...overrides };
      return compileFunction(`return (async () => {${source}})()`, Object.keys(scope))(...Object.values(scope));
    };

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
