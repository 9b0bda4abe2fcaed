// Creates a database with one seat for each test, behind an interface that is the same for every driver.

import { randomUUID } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import Sqlite from 'better-sqlite3';
import mysql from 'mysql2/promise';
import pg from 'pg';
import { guardMysql, guardPg, guardSqlite } from 'ticketing/fencing';

/** The ports that `tests/support/databases.py` printed. */
const ports = JSON.parse(process.env.TICKETING_DATABASES);
const SEATS = ['CREATE TABLE seats (id integer PRIMARY KEY, buyer varchar(40), writer varchar(20))', "INSERT INTO seats VALUES (12, 'nobody', '0')"];

async function postgresql(t) {
  const name = `test_${randomUUID().replaceAll('-', '')}`;
  const open = async (database) => {
    const client = new pg.Client({ host: '127.0.0.1', port: ports.postgresql, user: 'test', database });
    await client.connect();
    t.after(() => client.end());
    return client;
  };
  await (await open('postgres')).query(`CREATE DATABASE ${name}`);
  const connect = async () => {
    const client = await open(name);
    const run = async (sql) => (await client.query({ text: sql, rowMode: 'array' })).rows;
    const guard = async (ticket, options) => guardPg(client, ticket, options);
    // Only this guard leaves the rollback to its caller.
    return { raw: client, run, guard, begin: async () => run('BEGIN'), endRejected: async () => run('ROLLBACK'), lock: ' FOR UPDATE' };
  };
  return { name: 'postgresql', connect };
}

async function mariadb(t) {
  const name = `test_${randomUUID().replaceAll('-', '')}`;
  const open = async (database) => {
    const connection = await mysql.createConnection({ host: '127.0.0.1', port: ports.mariadb, user: 'root', database });
    t.after(() => connection.end());
    return connection;
  };
  await (await open()).query(`CREATE DATABASE ${name}`);
  const connect = async () => {
    const connection = await open(name);
    const run = async (sql) => (await connection.query({ sql, rowsAsArray: true }))[0];
    return { raw: connection, run, guard: async (ticket, options) => guardMysql(connection, ticket, options), begin: async () => run('BEGIN'), endRejected() {}, lock: ' FOR UPDATE' };
  };
  return { name: 'mariadb', connect };
}

async function sqlite(t) {
  const file = path.join(tmpdir(), `ticketing-${randomUUID()}.sqlite`);
  t.after(() => rm(file, { force: true }));
  const connect = async () => {
    // The driver is synchronous, so waiting for another connection on the same thread would deadlock.
    const database = new Sqlite(file, { timeout: 0 });
    t.after(() => database.close());
    const run = async (sql) => {
      const statement = database.prepare(sql);
      return statement.reader ? statement.raw().all() : statement.run();
    };
    // Emulates the driver's busy timeout without blocking the thread.
    const begin = async () => {
      for (;;) {
        try {
          return await run('BEGIN IMMEDIATE');
        } catch (error) {
          if (error.code !== 'SQLITE_BUSY') throw error;
          await sleep(1);
        }
      }
    };
    return { raw: database, run, guard: async (ticket, options) => guardSqlite(database, ticket, options), begin, endRejected() {}, lock: '' };
  };
  return { name: 'sqlite', connect };
}

export const kinds = { postgresql, mariadb, sqlite };

/** Creates a database of this kind with the seats table. */
export async function database(t, kind) {
  const db = await kinds[kind](t);
  const { run } = await db.connect();
  for (const statement of SEATS) await run(statement);
  return { ...db, run };
}
