// Type-level tests: compiled but never run.

import Sqlite from 'better-sqlite3';
import type { Connection as WithCallbacks } from 'mysql2';
import type { Connection, PoolConnection } from 'mysql2/promise';
import type { Client, PoolClient } from 'pg';
import { TicketBroker } from 'ticketing';
import { guardMysql, guardPg, guardSqlite, schema, StaleToken, type FencingErrorCode } from 'ticketing/fencing';

declare const client: Client;
declare const pooled: PoolClient;
declare const connection: Connection;
declare const pooledToo: PoolConnection;
declare const withCallbacks: WithCallbacks;

const broker = new TicketBroker({ addrs: 'a:5225' });
const ticket = await broker.acquire('seat:12');
await guardPg(client, ticket);
await guardPg(pooled, ticket.detach(), { table: 'fences' });
await guardPg(client, JSON.stringify(ticket), { managed: true });
await guardPg(client, ticket.detach().toJSON());
const both = await broker.acquireAll(['seat:12', 'seat:13']);
await guardPg(client, both);
await guardPg(client, both.detach());
await guardMysql(connection, ticket);
await guardMysql(pooledToo, ticket);
await guardMysql(withCallbacks, ticket);
guardSqlite(new Sqlite(':memory:'), { key: 'k', token: 7n, domain: null });

const ddl: string = schema('mariadb');
// @ts-expect-error: a token is a bigint
guardSqlite(new Sqlite(':memory:'), { key: 'k', token: 7, domain: null });
// @ts-expect-error: unsupported database
schema('oracle');

export function seen(error: unknown): bigint | FencingErrorCode | string {
  return error instanceof StaleToken ? error.seen : ddl;
}
