// Re-exports the CommonJS module, so that `instanceof` works across `import` and `require`.
import fencing from './fencing.js';

export const { guardPg, guardPostgres, guardMysql, guardSqlite, schema, FencingError, StaleToken, ForeignDomain, UnusableFence, NoTransaction } = fencing;
