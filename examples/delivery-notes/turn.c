#include "turn.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ticketing.h>

#define LEASE 60 /* seconds: a crashed holder blocks the others for this long */

/* The fencing rule from docs/concepts/fencing.md: raises the key's stored token and returns whether it now equals ours. */
static const char FENCE[] =
    "INSERT INTO ticketing_fence AS fence (lock_key, domain, token) SELECT $1::text, $2::text, $3::numeric "
    "FROM pg_advisory_xact_lock(hashtextextended($1, 'ticketing_fence'::regclass::bigint)) "
    "ON CONFLICT (lock_key) DO UPDATE "
    "SET token = CASE WHEN fence.domain = EXCLUDED.domain THEN GREATEST(fence.token, EXCLUDED.token) ELSE fence.token END "
    "RETURNING fence.domain = $2 AND fence.token = $3::numeric";

static ticketing_broker broker;
static ticketing_ticket ticket;

/* Releases the lock at exit. If the program is killed instead, the lease expires. */
static void release_lock(void)
{
    /* A failed release does not affect committed data. */
    if (ticketing_ticket_exit(ticket) != TICKETING_OK) {
        fprintf(stderr, "%s\n", ticketing_last_message());
    }
    ticketing_broker_free(broker);
}

void turn_begin(const char *key)
{
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_acquire_options acquire_options = TICKETING_HOLD_OPTIONS_INIT;
    int status;

    options.from_env = 1;
    acquire_options.wait = 2 * LEASE; /* long enough to outlast the lease of a crashed holder */
    acquire_options.lease = LEASE;

    status = ticketing_broker_open(&options, &broker);
    if (status == TICKETING_OK) {
        status = ticketing_wait_ready(broker, 5);
    }
    if (status == TICKETING_OK) {
        status = ticketing_acquire(broker, key, strlen(key), &acquire_options, &ticket);
    }
    /* The lock was not granted or the outcome is unknown, so no work has started. */
    if (status != TICKETING_OK) {
        int is_transient = ticketing_is_transient(status);

        fprintf(stderr, "Cannot acquire the lock%s: %s\n", is_transient ? ", try again later" : "", ticketing_last_message());
        exit(is_transient ? 75 : 1); /* EX_TEMPFAIL asks the caller to retry */
    }
    atexit(release_lock);
}

void turn_guard(PGconn *db)
{
    ticketing_grant grant = TICKETING_GRANT_INIT;
    char domain[2 * sizeof grant.domain + 1], token[21];
    const char *params[3];
    PGresult *passed;
    size_t i;

    ticketing_ticket_info(ticket, &grant);
    for (i = 0; i < sizeof grant.domain; i++) {
        sprintf(domain + 2 * i, "%02x", grant.domain[i]);
    }
    sprintf(token, "%" PRIu64, grant.token);
    params[0] = grant.key;
    params[1] = domain;
    params[2] = token;

    /* A transaction of a paused process would block the next holder's guard, so PostgreSQL ends it after 5 s. */
    PQclear(PQexec(db, "SET idle_in_transaction_session_timeout = '5s'"));
    passed = PQexecParams(db, FENCE, 3, NULL, params, NULL, NULL, 0);
    if (PQresultStatus(passed) != PGRES_TUPLES_OK) {
        fprintf(stderr, "Fence check failed: %s", PQerrorMessage(db));
        exit(1);
    }
    if (strcmp(PQgetvalue(passed, 0, 0), "t") != 0) {
        fprintf(stderr, "Stale token: the lease expired and the lock has a newer holder. Nothing was stored: discard the printed note.\n");
        exit(1);
    }
    PQclear(passed);
}
