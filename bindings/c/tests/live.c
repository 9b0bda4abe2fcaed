/* Lock guarantees through the C API. Usage: live ADDRESS... */
#include "check.h"

static ticketing_broker broker;

/* FIFO order, queue positions, cancellation, and release of a detached ticket by token. */
static void queue(void)
{
    enum { WAITERS = 8 };
    ticketing_ticket held, none;
    ticketing_grant grant = TICKETING_GRANT_INIT;
    ticketing_call calls[WAITERS];
    completion results[WAITERS];
    uint64_t last;
    int i;

    OK(ticketing_acquire(broker, "queue", 5, NULL, &held));
    EXPECT(TICKETING_TIMEOUT, ticketing_try_acquire(broker, "queue", 5, 10, &none));
    for (i = 0; i < WAITERS; i++) {
        completion fresh = COMPLETION_INIT;
        results[i] = fresh;
        OK(ticketing_acquire_start(broker, "queue", 5, NULL, on_complete, &results[i], &calls[i]));
        wait_for_waiters(calls[i], (uint32_t)i + 1);
    }
    OK(ticketing_cancel(calls[3]));
    EXPECT(TICKETING_CANCELLED, wait_for_status(&results[3]));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_cancel(calls[3]));
    CHECK(results[3].ticket.id == 0);
    OK(ticketing_ticket_detach(held, &grant));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_release(held));
    OK(ticketing_release_token(broker, grant.key, strlen(grant.key), grant.token));
    last = grant.token;
    for (i = 0; i < WAITERS; i++) {
        completion done = COMPLETION_INIT;
        if (i == 3) {
            continue;
        }
        OK(wait_for_status(&results[i]));
        OK(ticketing_ticket_info(results[i].ticket, &grant));
        CHECK(grant.token > last && grant.has_domain);
        CHECK(grant.remaining > 0 && grant.remaining <= 60);
        last = grant.token;
        OK(ticketing_release_start(results[i].ticket, on_complete, &done, NULL));
        OK(wait_for_status(&done));
    }
}

/* A lease expires, and the release reports that to the former holder. */
static void lease(void)
{
    ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS_INIT;
    ticketing_ticket first, second;
    ticketing_grant grant = TICKETING_GRANT_INIT;
    double start = now();
    options.lease = 1;
    OK(ticketing_acquire(broker, "lease", 5, &options, &first));
    OK(ticketing_acquire(broker, "lease", 5, NULL, &second));
    CHECK(now() - start >= 0.999);
    OK(ticketing_ticket_info(first, &grant));
    CHECK(grant.remaining == 0);
    EXPECT(TICKETING_NOT_HELD, ticketing_release(first));
    OK(ticketing_release(second));
}

/* Freeing a ticket releases its lock. */
static void freed(void)
{
    ticketing_ticket first, second;
    OK(ticketing_acquire(broker, "freed", 5, NULL, &first));
    OK(ticketing_ticket_free(first));
    OK(ticketing_acquire(broker, "freed", 5, NULL, &second));
    OK(ticketing_release(second));
}

static completion lease_expired = COMPLETION_INIT;

/* Stalls the I/O thread for longer than the next waiter's lease. */
static void slow_callback(void *user_data, int status, ticketing_ticket ticket)
{
    on_complete(user_data, status, ticket);
    OK(wait_for_status(&lease_expired));
}

/* A grant whose lease runs short before delivery is rejected and released. */
static void late(int count, char **addresses)
{
    ticketing_broker other = open_broker(count, addresses);
    ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS_INIT;
    completion slow = COMPLETION_INIT, next = COMPLETION_INIT;
    ticketing_call call;
    ticketing_ticket ticket;
    ticketing_error error = TICKETING_ERROR_INIT;

    OK(ticketing_acquire(other, "late", 4, NULL, &ticket));
    options.lease = 1;
    OK(ticketing_acquire_start(broker, "late", 4, &options, on_complete, &next, &call));
    wait_for_waiters(call, 1);
    OK(ticketing_acquire_start(broker, "slow", 4, NULL, slow_callback, &slow, NULL));
    OK(wait_for_status(&slow));
    OK(ticketing_release(ticket));
    /* The next waiter is granted the lock once that lease expires. */
    OK(ticketing_acquire(other, "late", 4, NULL, &ticket));
    on_complete(&lease_expired, TICKETING_OK, ticket);
    OK(ticketing_release(ticket));
    EXPECT(TICKETING_INSUFFICIENT_LEASE, wait_for_status(&next));
    CHECK(next.ticket.id == 0);
    OK(ticketing_release(slow.ticket));
    OK(ticketing_broker_free(other));

    options.lease = 60;
    options.min_remaining = 58;
    OK(ticketing_acquire(broker, "late", 4, &options, &ticket));
    OK(ticketing_ticket_check(ticket));
    pause_ms(1800);
    EXPECT(TICKETING_INSUFFICIENT_LEASE, ticketing_ticket_check(ticket));
    OK(ticketing_last_error(&error));
    CHECK(strcmp(error.key, "late") == 0 && error.has_owner);
    EXPECT(TICKETING_STALE_HANDLE, ticketing_ticket_check(ticket));
    OK(ticketing_acquire(broker, "late", 4, NULL, &ticket));
    OK(ticketing_release(ticket));
}

/* Closing a client releases the locks of its tickets, but not detached locks. */
static void closes_while_holding(int count, char **addresses)
{
    enum { LOCKS = 100 };
    ticketing_broker other = open_broker(count, addresses);
    ticketing_ticket held[LOCKS], ticket;
    ticketing_grant grant = TICKETING_GRANT_INIT;
    char key[32];
    int i;
    for (i = 0; i < LOCKS; i++) {
        sprintf(key, "closes:%d", i);
        OK(ticketing_acquire(other, key, strlen(key), NULL, &held[i]));
    }
    OK(ticketing_ticket_detach(held[0], &grant));
    OK(ticketing_broker_free(other));
    for (i = 1; i < LOCKS; i++) {
        sprintf(key, "closes:%d", i);
        OK(ticketing_try_acquire(broker, key, strlen(key), 10, &ticket));
        OK(ticketing_release(ticket));
        EXPECT(TICKETING_CLOSED, ticketing_release(held[i]));
    }
    EXPECT(TICKETING_TIMEOUT, ticketing_try_acquire(broker, grant.key, strlen(grant.key), 10, &ticket));
    OK(ticketing_release_token(broker, grant.key, strlen(grant.key), grant.token));
}

/* Blocks in a long acquire and returns its status. */
static void *blocking_acquire(void *from)
{
    ticketing_ticket ticket;
    ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS_INIT;
    options.wait = 200;
    return (void *)(intptr_t)ticketing_acquire(*(ticketing_broker *)from, "held", 4, &options, &ticket);
}

/* Freeing a client unblocks every thread and invokes each pending callback once. */
static void free_with_pending_calls(int count, char **addresses)
{
    enum { THREADS = 16, CALLS = 200 };
    ticketing_broker other = open_broker(count, addresses);
    ticketing_ticket held;
    pthread_t threads[THREADS];
    static completion results[CALLS];
    ticketing_call calls[CALLS];
    int i;
    OK(ticketing_acquire(broker, "held", 4, NULL, &held));
    for (i = 0; i < THREADS; i++) {
        CHECK(pthread_create(&threads[i], NULL, blocking_acquire, &other) == 0);
    }
    for (i = 0; i < CALLS; i++) {
        completion fresh = COMPLETION_INIT;
        results[i] = fresh;
        OK(ticketing_acquire_start(other, "held", 4, NULL, on_complete, &results[i], &calls[i]));
    }
    wait_for_waiters(calls[CALLS - 1], CALLS + THREADS);
    OK(ticketing_broker_free(other));
    for (i = 0; i < CALLS; i++) {
        /* Every callback has run by the time ticketing_broker_free returns. */
        CHECK(results[i].calls == 1);
        CHECK(results[i].status == TICKETING_CLOSED || results[i].status == TICKETING_INDETERMINATE);
        CHECK(results[i].ticket.id == 0);
        EXPECT(TICKETING_STALE_HANDLE, ticketing_cancel(calls[i]));
    }
    for (i = 0; i < THREADS; i++) {
        void *status;
        pthread_join(threads[i], &status);
        CHECK((intptr_t)status == TICKETING_CLOSED || (intptr_t)status == TICKETING_INDETERMINATE);
    }
    OK(ticketing_release(held));
}

/* Cancels race with grants: each callback runs once, and no lock leaks. */
static void cancel_races(void)
{
    enum { ROUNDS = 500 };
    ticketing_ticket ticket;
    int i, granted = 0;
    for (i = 0; i < ROUNDS; i++) {
        completion result = COMPLETION_INIT;
        ticketing_call call;
        int status;
        OK(ticketing_acquire_start(broker, "race", 4, NULL, on_complete, &result, &call));
        if (i % 3 == 0) {
            pause_ms(0);
        }
        status = ticketing_cancel(call);
        CHECK(status == TICKETING_OK || status == TICKETING_STALE_HANDLE);
        status = wait_for_status(&result);
        if (status == TICKETING_OK) {
            granted++;
            OK(ticketing_release(result.ticket));
        } else {
            CHECK(status == TICKETING_CANCELLED);
        }
    }
    OK(ticketing_acquire(broker, "race", 4, NULL, &ticket));
    OK(ticketing_release(ticket));
    printf("%d of %d were granted before they were cancelled\n", granted, ROUNDS);
}

/* All addresses in one comma-separated string, as in a configuration value. */
static void comma_separated_addresses(int count, char **addresses)
{
    char text[1024] = "", *list[1];
    int i;
    for (i = 0; i < count; i++) {
        strcat(strcat(text, i > 0 ? ", " : ""), addresses[i]);
    }
    list[0] = text;
    OK(ticketing_broker_free(open_broker(1, list)));
}

int main(int argc, char **argv)
{
    broker = open_broker(argc - 1, argv + 1);
    comma_separated_addresses(argc - 1, argv + 1);
    queue();
    lease();
    freed();
    late(argc - 1, argv + 1);
    closes_while_holding(argc - 1, argv + 1);
    cancel_races();
    free_with_pending_calls(argc - 1, argv + 1);
    OK(ticketing_broker_free(broker));
    puts("ok");
    return 0;
}
