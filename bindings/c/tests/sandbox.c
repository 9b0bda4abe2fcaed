/*
 * A daemon that connects, and then confines itself so that it has no source of randomness.
 * Usage: sandbox ADDRESS
 */
#define _GNU_SOURCE
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

#include "check.h"

#define REJECT(call, code) \
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | code)

static ticketing_broker broker;

/* Denies getrandom and all files, which include /dev/urandom, to every thread. */
static void confine(void)
{
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        REJECT(SYS_getrandom, ENOSYS),
        REJECT(SYS_openat, ENOENT),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = { sizeof rules / sizeof *rules, rules };
    CHECK(prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0);
    CHECK(syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_TSYNC, &program) == 0);
}

static void *work(void *unused)
{
    ticketing_acquire_options hold = TICKETING_HOLD_OPTIONS_INIT;
    ticketing_ticket ticket, second;
    OK(ticketing_acquire(broker, "k", 1, &hold, &ticket));
    hold.wait = 1;
    hold.deadline = 60;
    hold.has_deadline = 1;
    EXPECT(TICKETING_TIMEOUT, ticketing_acquire(broker, "k", 1, &hold, &second));
    OK(ticketing_ticket_exit(ticket));
    return unused;
}

int main(int argc, char **argv)
{
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_broker late;
    pthread_t thread;
    broker = open_broker(argc - 1, argv + 1);
    alarm(120);
    confine();
    work(NULL);
    /* A new thread has no random seeds of its own yet. */
    CHECK(pthread_create(&thread, NULL, work, NULL) == 0 && pthread_join(thread, NULL) == 0);

    /* A new client cannot choose unique owner IDs. */
    options.addresses = (const char *const *)argv + 1;
    options.address_count = 1;
    EXPECT(TICKETING_CLIENT_CAPACITY, ticketing_broker_open(&options, &late));
    OK(ticketing_broker_free(broker));
    return 0;
}
