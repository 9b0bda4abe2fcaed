/* Lease renewal. Usage: kept ADDRESS. The harness kills the server when prompted. */
#include "check.h"

enum { LOCKS = 300, THREADS = 6 };

typedef struct lock {
    ticketing_ticket ticket;
    completion end;
} lock;

static lock locks[LOCKS];
static ticketing_broker broker;

static ticketing_ticket take(ticketing_broker from, const char *key, double lease)
{
    ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS_INIT;
    ticketing_ticket ticket;
    options.lease = lease;
    OK(ticketing_acquire(from, key, strlen(key), &options, &ticket));
    return ticket;
}

static double remaining(ticketing_ticket ticket)
{
    ticketing_grant grant = TICKETING_GRANT_INIT;
    OK(ticketing_ticket_info(ticket, &grant));
    return grant.remaining;
}

/* Acquires and auto-renews all locks, with a callback for each. */
static void take_all(ticketing_broker from, const char *name, ticketing_done callback)
{
    int i;
    for (i = 0; i < LOCKS; i++) {
        lock fresh = { { 0 }, COMPLETION_INIT };
        char key[32];
        sprintf(key, "%s:%d", name, i);
        locks[i] = fresh;
        locks[i].ticket = take(from, key, 10);
        OK(ticketing_keep(locks[i].ticket, 3600, callback, &locks[i].end));
    }
}

static void renews(void)
{
    ticketing_ticket ticket = take(broker, "renews", 5);
    completion done = COMPLETION_INIT;
    OK(ticketing_renew(ticket, 59.5));
    CHECK(remaining(ticket) > 30);
    OK(ticketing_renew_start(ticket, 200, on_complete, &done, NULL));
    OK(wait_for_status(&done));
    CHECK(done.ticket.id == 0 && remaining(ticket) > 100);
    OK(ticketing_release(ticket));
}

static void keeps_without_a_callback(void)
{
    ticketing_ticket polled = take(broker, "polled", 60);
    OK(ticketing_keep(polled, 3600, NULL, NULL));
    OK(ticketing_is_lost(polled));
    OK(ticketing_release(polled));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_is_lost(polled));
}

/* Threads race to release, free or detach each ticket. */
static void *dispose_all(void *method)
{
    int i;
    for (i = 0; i < LOCKS; i++) {
        ticketing_grant grant = TICKETING_GRANT_INIT;
        int status = (intptr_t)method % 3 == 0 ? ticketing_release(locks[i].ticket)
                   : (intptr_t)method % 3 == 1 ? ticketing_ticket_free(locks[i].ticket)
                                            : ticketing_ticket_detach(locks[i].ticket, &grant);
        CHECK(status == TICKETING_OK || status == TICKETING_STALE_HANDLE);
    }
    return NULL;
}

static void callback_runs_once(void)
{
    pthread_t threads[THREADS];
    int i;
    take_all(broker, "once", on_complete);
    for (i = 0; i < THREADS; i++) {
        CHECK(pthread_create(&threads[i], NULL, dispose_all, (void *)(intptr_t)i) == 0);
    }
    for (i = 0; i < THREADS; i++) {
        pthread_join(threads[i], NULL);
    }
    for (i = 0; i < LOCKS; i++) {
        OK(wait_for_status(&locks[i].end));
    }
}

static void *free_broker(void *of)
{
    OK(ticketing_broker_free(*(ticketing_broker *)of));
    return NULL;
}

/* The client is freed while another thread releases its locks. */
static void lost_when_broker_is_freed(char **addresses)
{
    ticketing_broker other = open_broker(1, addresses);
    pthread_t thread;
    int i, lost = 0;
    take_all(other, "broker", on_complete);
    CHECK(pthread_create(&thread, NULL, free_broker, &other) == 0);
    for (i = 0; i < LOCKS; i += 2) {
        OK(ticketing_ticket_free(locks[i].ticket));
    }
    pthread_join(thread, NULL);
    for (i = 0; i < LOCKS; i++) {
        /* Every callback has run by the time ticketing_broker_free returns. */
        CHECK(locks[i].end.calls == 1);
        CHECK(locks[i].end.status == TICKETING_LOST || (i % 2 == 0 && locks[i].end.status == TICKETING_OK));
        lost += locks[i].end.status == TICKETING_LOST;
    }
    CHECK(lost >= LOCKS / 2);
    EXPECT(TICKETING_LOST, ticketing_is_lost(locks[1].ticket));
    EXPECT(TICKETING_CLOSED, ticketing_renew(locks[1].ticket, 10));
    EXPECT(TICKETING_CLOSED, ticketing_release(locks[1].ticket));
}

/* That a loss is reported before expiry is a latency bound. The core tests it in virtual time. */
static void on_lost(void *user_data, int status, ticketing_ticket ticket)
{
    lock *of = (lock *)((char *)user_data - offsetof(lock, end));
    CHECK(ticket.id == 0);
    CHECK(strstr(ticketing_last_message(), "lost: no renewal was confirmed") != NULL);
    EXPECT(TICKETING_LOST, ticketing_is_lost(of->ticket));
    EXPECT(TICKETING_WOULD_DEADLOCK, ticketing_renew(of->ticket, 10));
    on_complete(user_data, status, ticket);
}

static void lost_when_server_dies(void)
{
    int i;
    take_all(broker, "server", on_lost);
    puts("ready for server kill");
    fflush(stdout);
    for (i = 0; i < LOCKS; i++) {
        EXPECT(TICKETING_LOST, wait_for_status(&locks[i].end));
    }
}

int main(int argc, char **argv)
{
    int i;
    broker = open_broker(argc - 1, argv + 1);
    renews();
    keeps_without_a_callback();
    callback_runs_once();
    lost_when_broker_is_freed(argv + 1);
    lost_when_server_dies();
    OK(ticketing_broker_free(broker));
    for (i = 0; i < LOCKS; i++) {
        CHECK(locks[i].end.calls == 1);
    }
    puts("ok");
    return 0;
}
