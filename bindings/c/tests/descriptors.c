/*
 * The client in a process that manages its own descriptors, or has none left.
 * Usage: descriptors limit|standard|reopened ADDRESS
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>

#include "check.h"

#define LIMIT 64

/* However few descriptors are free, an open succeeds or reports the shortage. */
static void limit(char **address)
{
    struct rlimit limit = { LIMIT, LIMIT };
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_broker broker;
    FILE *secret = tmpfile();
    char path[32];
    int last = -1, status;
    CHECK(secret && fputs("k3Jt9xQ2mZ7wP4vL", secret) >= 0 && fflush(secret) == 0);
    sprintf(path, "/proc/self/fd/%d", fileno(secret));
    options.addresses = (const char *const *)address;
    options.address_count = 1;
    options.secret_file = path;
    CHECK(setrlimit(RLIMIT_NOFILE, &limit) == 0);
    for (int fd; (fd = dup(2)) >= 0;) {
        last = fd;
    }
    EXPECT(TICKETING_CLIENT_CAPACITY, ticketing_broker_open(&options, &broker));
    do {
        CHECK(last > fileno(secret) && close(last--) == 0);
        status = ticketing_broker_open(&options, &broker);
    } while (status == TICKETING_CLIENT_CAPACITY);
    OK(status);
}

/* Descriptor 0 is a file that another thread closes just before the library creates a descriptor. */
static _Atomic int closes_for_poller, closes_for_socket;

int epoll_create1(int flags)
{
    __typeof__(epoll_create1) *real = dlsym(RTLD_NEXT, "epoll_create1");
    if (closes_for_poller) {
        closes_for_poller = close(0);
    }
    return real(flags);
}

int socket(int domain, int type, int protocol)
{
    __typeof__(socket) *real = dlsym(RTLD_NEXT, "socket");
    if (closes_for_socket) {
        closes_for_socket = close(0);
    }
    return real(domain, type, protocol);
}

static void standard(char **address)
{
    _Atomic int *triggers[] = { &closes_for_socket, &closes_for_poller };
    for (int i = 0; i < 2; i++) {
        CHECK(dup2(2, 0) == 0);
        *triggers[i] = 1;
        ticketing_broker broker = open_broker(1, address);
        /* The other connection may still be holding a placeholder. */
        for (double until = now() + 20; fcntl(0, F_GETFD) >= 0; pause_ms(1)) {
            CHECK(now() < until);
        }
        OK(ticketing_broker_free(broker));
    }
}

static _Atomic int should_park, is_parked;

int epoll_wait(int fd, struct epoll_event *events, int count, int timeout)
{
    while (should_park) {
        is_parked = 1;
        pause();
    }
    return epoll_pwait(fd, events, count, timeout, NULL);
}

static void ignore(void *user_data, int status, ticketing_ticket ticket)
{
    (void)user_data, (void)status, (void)ticket;
}

/* A daemon closes all descriptors, opens its own files under their numbers, and forks. */
static void reopened(char **address)
{
    int status;
    ticketing_broker broker = open_broker(1, address);
    /* The client's thread would fail on the replaced descriptors, and close them. A request wakes it. */
    should_park = 1;
    OK(ticketing_acquire_start(broker, "k", 1, NULL, ignore, NULL, NULL));
    while (!is_parked) {
        pause_ms(1);
    }
    for (int fd = 3; fd < LIMIT; fd++) {
        CHECK(dup2(2, fd) == fd);
    }
    if (fork() == 0) {
        for (int fd = 3; fd < LIMIT; fd++) {
            CHECK(fcntl(fd, F_GETFD) >= 0);
        }
        _exit(0);
    }
    CHECK(wait(&status) > 0 && status == 0);
}

int main(int argc, char **argv)
{
    CHECK(argc == 3);
    alarm(120);
    (strcmp(argv[1], "limit") == 0 ? limit : strcmp(argv[1], "standard") == 0 ? standard : reopened)(argv + 2);
    return 0;
}
