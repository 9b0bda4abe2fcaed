/*
 * A fork waits for a name lookup, but requests do not wait for that fork.
 * Usage: slow_lookup ADDRESS
 */
#define _GNU_SOURCE
#include <netdb.h>
#include <sys/wait.h>

#include "check.h"

enum { IDLE, WAITING, FORKING };

static _Atomic int lookups, fork_stage;

/* Replaces the C library's function with a name server that never responds. */
int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **result)
{
    (void)host, (void)service, (void)hints, (void)result;
    lookups++;
    sleep(600);
    return EAI_AGAIN;
}

static void before_library(void)
{
    fork_stage = WAITING;
}

static void after_library(void)
{
    fork_stage = FORKING;
}

static void *fork_once(void *unused)
{
    if (fork() == 0) {
        _exit(0);
    }
    wait(NULL);
    return unused;
}

/* Returns whether a request completed while the fork was waiting. A busy machine can prevent that. */
static int overtakes_fork(ticketing_broker broker)
{
    const char *name = "locks.invalid:1";
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_broker unresolved;
    ticketing_ticket ticket;
    pthread_t thread;
    options.addresses = &name;
    options.address_count = 1;
    lookups = 0;
    fork_stage = IDLE;
    OK(ticketing_broker_open(&options, &unresolved));
    while (!lookups) {
        pause_ms(1);
    }
    CHECK(pthread_create(&thread, NULL, fork_once, NULL) == 0);
    while (fork_stage == IDLE) {
        pause_ms(1);
    }
    pause_ms(200);
    OK(ticketing_acquire(broker, "k", 1, NULL, &ticket));
    OK(ticketing_release(ticket));
    int has_overtaken = fork_stage == WAITING;
    pthread_join(thread, NULL);
    OK(ticketing_broker_free(unresolved));
    return has_overtaken;
}

int main(int argc, char **argv)
{
    alarm(120);
    /* These handlers run in the reverse order of their registration. */
    pthread_atfork(after_library, NULL, NULL);
    ticketing_broker broker = open_broker(argc - 1, argv + 1);
    pthread_atfork(before_library, NULL, NULL);
    for (int attempt = 1; !overtakes_fork(broker); attempt++) {
        CHECK(attempt < 10);
    }
    return 0;
}
