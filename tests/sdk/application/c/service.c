/* A service that does elected, exclusive and limited work until SIGTERM. */
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <ticketing.h>

/* The application. work finishes after ticketing_should_stop, and aborts after ticketing_loss_only. */
void work(void *user_data, ticketing_ticket ticket);
void report(const ticketing_error *error);
void run_test_calls(ticketing_broker broker);

struct job {
    const char *key;
    int limit;
};

static ticketing_broker broker;
static atomic_int stopping;

static void require(int status)
{
    if (status != TICKETING_OK) {
        fprintf(stderr, "%s\n", ticketing_last_message());
        exit(1);
    }
}

static void *serve(void *argument)
{
    const struct job *job = argument;
    ticketing_acquire_options options = TICKETING_HOLD_OPTIONS_INIT;
    options.lease = 10;
    options.limit = job->limit;
    while (!stopping) {
        ticketing_error error = TICKETING_ERROR_INIT;
        ticketing_ticket ticket;
        int status = ticketing_acquire(broker, job->key, strlen(job->key), &options, &ticket);
        if (status == TICKETING_OK) {
            work(NULL, ticket);
            status = ticketing_ticket_exit(ticket);
        }
        if (status != TICKETING_OK && !stopping) {
            ticketing_last_error(&error);
            report(&error);
            usleep(200000);
        }
    }
    return NULL;
}

int main(void)
{
    static struct job jobs[] = { { "stock", 1 }, { "exports", 3 } };
    const char *name = getenv("SERVICE_NAME");
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_elector elector;
    sigset_t signals;
    int received;

    sigemptyset(&signals);
    sigaddset(&signals, SIGTERM);
    pthread_sigmask(SIG_BLOCK, &signals, NULL); /* first, so that every thread inherits the mask */

    options.from_env = 1;
    options.drain_timeout = 25;
    require(ticketing_broker_open(&options, &broker));
    run_test_calls(broker); /* test hook; omit it in your service */
    require(ticketing_elector_open(broker, "scheduler", 9, name, name ? strlen(name) : 0, NULL, &elector));
    require(ticketing_elector_start(elector, work, NULL));
    for (int i = 0; i < 2; i++) {
        pthread_t thread;
        if (pthread_create(&thread, NULL, serve, &jobs[i]) != 0 || pthread_detach(thread) != 0) {
            return 1;
        }
    }

    sigwait(&signals, &received);
    stopping = 1;
    /* Withdraws the waiters, signals the work, and renews its locks until it has finished, for up to 25 s. */
    return ticketing_broker_close(broker);
}
