/*
 * A typical daemon. Usage: daemon THREADS CA|- ADDRESS...
 *
 * It opens the client before setting up signals. It then blocks the signals it handles, reads
 * SIGTERM from a signalfd, and lets the SIGHUP handler run only inside ppoll. SIGPIPE keeps its
 * default action, because the program itself never raises it. Worker threads acquire and release in
 * a loop, ignoring errors. It exits on SIGTERM or at the end of stdin.
 */
#define _GNU_SOURCE
#include "check.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <sys/signalfd.h>

static ticketing_broker broker;
static volatile int stop;
static pthread_t main_thread;
static volatile sig_atomic_t reloads;

static void reload(int signal)
{
    (void)signal;
    if (!pthread_equal(pthread_self(), main_thread)) {
        abort();
    }
    reloads++;
}

static void *worker(void *number)
{
    char key[32];
    sprintf(key, "daemon:%ld", (long)(intptr_t)number % 4);
    while (!stop) {
        ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS_INIT;
        ticketing_ticket ticket;
        options.wait = options.lease = 2;
        if (ticketing_acquire(broker, key, strlen(key), &options, &ticket) == TICKETING_OK) {
            ticketing_release(ticket);
        }
    }
    return NULL;
}

static void open_client(int count, char **addresses, const char *ca)
{
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    options.addresses = (const char *const *)addresses;
    options.address_count = (size_t)count;
    if (strcmp(ca, "-") != 0) {
        options.tls = 1;
        options.ca_file = ca;
    }
    OK(ticketing_broker_open(&options, &broker));
    OK(ticketing_wait_ready(broker, 20));
}

int main(int argc, char **argv)
{
    int count = atoi(argv[1]), i;
    pthread_t *threads = calloc((size_t)count, sizeof *threads);
    struct sigaction on_hangup;
    struct pollfd fds[2] = { { -1, POLLIN, 0 }, { STDIN_FILENO, POLLIN, 0 } };
    sigset_t handled, while_waiting;

    open_client(argc - 3, argv + 3, argv[2]);

    main_thread = pthread_self();
    sigemptyset(&handled);
    sigaddset(&handled, SIGTERM);
    fds[0].fd = signalfd(-1, &handled, SFD_CLOEXEC);
    sigaddset(&handled, SIGHUP);
    CHECK(pthread_sigmask(SIG_BLOCK, &handled, &while_waiting) == 0);
    memset(&on_hangup, 0, sizeof on_hangup);
    on_hangup.sa_handler = reload;
    sigaction(SIGHUP, &on_hangup, NULL);
    sigaddset(&while_waiting, SIGTERM);

    for (i = 0; i < count; i++) {
        CHECK(pthread_create(&threads[i], NULL, worker, (void *)(intptr_t)i) == 0);
    }
    puts("ready");
    fflush(stdout);

    while (ppoll(fds, 2, NULL, &while_waiting) < 0) {
        CHECK(errno == EINTR && reloads > 0);
        puts("reloaded");
        fflush(stdout);
    }

    stop = 1;
    for (i = 0; i < count; i++) {
        pthread_join(threads[i], NULL);
    }
    OK(ticketing_broker_free(broker));
    free(threads);
    puts("stopped gracefully");
    return 0;
}
