\set ON_ERROR_STOP on

-- A transaction of a paused process would block the next holder's fence check, so PostgreSQL ends it after 5 s.
SET idle_in_transaction_session_timeout = '5s';

-- Report on yesterday according to the database's clock, because the hosts' clocks may differ.
SELECT current_date - 1 AS day \gset

-- Skip a day that is already done. The lock alone would let a host with a late clock repeat the job.
SELECT EXISTS (SELECT FROM takings WHERE day = :'day') AS done \gset
\if :done
    \quit
\endif

-- The slow part is read-only and needs no transaction.
SELECT count(*) AS orders, coalesce(sum(price), 0) AS total FROM orders WHERE day = :'day' \gset

-- The fence check and the write share one transaction (docs/concepts/fencing.md), so a host that was paused while
-- another one held the lock writes nothing.
\getenv key TICKETING_KEY
\getenv domain TICKETING_DOMAIN
\getenv token TICKETING_TOKEN
BEGIN;
INSERT INTO ticketing_fence AS fence (lock_key, domain, token)
SELECT :'key', :'domain', :'token'
  FROM pg_advisory_xact_lock(hashtextextended(:'key', 'ticketing_fence'::regclass::bigint))
ON CONFLICT (lock_key) DO UPDATE
   SET token = CASE WHEN fence.domain = EXCLUDED.domain THEN GREATEST(fence.token, EXCLUDED.token) ELSE fence.token END
RETURNING fence.domain = :'domain' AND fence.token = :'token' AS passed \gset
\if :passed
\else
    DO $$ BEGIN RAISE 'rejected by the fence: the token is stale or from another fencing domain'; END $$;
\endif
INSERT INTO takings (day, orders, total) VALUES (:'day', :orders, :total);
COMMIT;

\echo Takings of :day: :orders orders, :total EUR
