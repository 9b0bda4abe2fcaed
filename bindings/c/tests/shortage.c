/*
 * A new client, an elector, a warning and an atexit handler while the process cannot start a thread.
 * Usage: shortage ADDRESS
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>

#include "check.h"

static _Atomic int is_short;
static ticketing_broker broker;

/* Replaces the C library's function, because a limit on processes does not apply to root. */
int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*start)(void *), void *argument)
{
    __typeof__(pthread_create) *real = dlsym(RTLD_NEXT, "pthread_create");
    return is_short ? EAGAIN : real(thread, attributes, start, argument);
}

static void lead(void *started, ticketing_ticket ticket)
{
    on_complete(started, TICKETING_OK, ticket);
    ticketing_wait_stop(ticket, 60);
}

static void cleanup(void)
{
    ticketing_ticket ticket;
    OK(ticketing_acquire(broker, "k", 1, NULL, &ticket));
    OK(ticketing_release(ticket));
    OK(ticketing_broker_free(broker));
}

int main(int argc, char **argv)
{
    completion started = COMPLETION_INIT;
    ticketing_elector elector;
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    options.addresses = (const char *const *)argv + 1;
    options.address_count = 1;
    is_short = 1;
    EXPECT(TICKETING_CLIENT_CAPACITY, ticketing_broker_open(&options, &broker));
    is_short = 0;
    broker = open_broker(argc - 1, argv + 1);
    atexit(cleanup);
    alarm(120);
    OK(ticketing_elector_open(broker, "e", 1, "v", 1, NULL, &elector));
    is_short = 1;
    EXPECT(TICKETING_CLIENT_CAPACITY, ticketing_elector_start(elector, lead, &started));
    is_short = 0;
    OK(ticketing_elector_start(elector, lead, &started));
    wait_for_status(&started);

    /* The second stop logs a warning. */
    is_short = 1;
    OK(ticketing_elector_stop(elector, 60));
    OK(ticketing_elector_stop(elector, 60));
    OK(ticketing_elector_free(elector));
    return 0;
}
