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

struct worker {
    const char *key;
    int limit;
    pthread_t thread;
    ticketing_queue queue; /* freeing it withdraws the waiting acquire */
    _Atomic ticketing_ticket ticket;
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

static void hold(struct worker *worker, ticketing_ticket ticket)
{
    ticketing_error error = TICKETING_ERROR_INIT;
    worker->ticket = ticket; /* before reading stopping, so that main cannot miss the ticket */
    if (stopping) {
        ticketing_ticket_abandon(ticket);
        return;
    }
    int status = ticketing_keep(ticket, 3600, NULL, NULL);
    if (status == TICKETING_OK && (status = ticketing_ticket_enter(ticket)) == TICKETING_OK) {
        work(NULL, ticket);
        status = ticketing_ticket_exit(ticket);
    }
    if (status != TICKETING_OK) {
        ticketing_last_error(&error);
        report(&error);
        ticketing_ticket_free(ticket);
        usleep(200000);
    }
}

static void *serve(void *argument)
{
    struct worker *worker = argument;
    ticketing_acquire_options options = {
        .size = sizeof options, .wait = 60, .lease = 10, .limit = worker->limit, .resolve = 1,
    };
    ticketing_request request = {
        .size = sizeof request, .operation = TICKETING_OP_ACQUIRE, .broker = broker,
        .key = worker->key, .key_len = strlen(worker->key), .options = &options,
    };
    while (ticketing_submit(worker->queue, &request, NULL, NULL) == TICKETING_OK) {
        ticketing_event event = TICKETING_EVENT_INIT;
        ticketing_error error = TICKETING_ERROR_INIT;
        for (size_t count = 0; count == 0;) {
            if (ticketing_queue_take(worker->queue, 60, &event, 1, &count) != TICKETING_OK) {
                return NULL;
            }
        }
        if (event.status == TICKETING_OK) {
            hold(worker, event.ticket);
        } else {
            ticketing_details_get(event.details, 0, &error);
            report(&error);
            ticketing_details_free(event.details);
            usleep(200000);
        }
    }
    return NULL;
}

int main(void)
{
    struct worker workers[] = { { .key = "stock", .limit = 1 }, { .key = "exports", .limit = 3 } };
    const char *servers = getenv("TICKETING_SERVERS"), *name = getenv("SERVICE_NAME");
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_elector elector;
    sigset_t signals;
    int received;

    sigemptyset(&signals);
    sigaddset(&signals, SIGTERM);
    pthread_sigmask(SIG_BLOCK, &signals, NULL); /* first, so that every thread inherits the mask */

    options.addresses = &servers;
    options.address_count = 1;
    options.secret_file = getenv("TICKETING_CLIENT_SECRET_FILE");
    require(ticketing_broker_open(&options, &broker));
    require(ticketing_elector_open(broker, "scheduler", 9, name, name ? strlen(name) : 0, NULL, &elector));
    require(ticketing_elector_start(elector, work, NULL));
    for (int i = 0; i < 2; i++) {
        require(ticketing_queue_open(&workers[i].queue));
        if (pthread_create(&workers[i].thread, NULL, serve, &workers[i]) != 0) {
            return 1;
        }
    }

    sigwait(&signals, &received);
    stopping = 1;
    for (int i = 0; i < 2; i++) {
        ticketing_queue_free(workers[i].queue);
        ticketing_request_stop(workers[i].ticket); /* harmless if the handle is stale */
    }
    ticketing_elector_free(elector); /* signals its function, waits for it, and resigns */
    for (int i = 0; i < 2; i++) {
        pthread_join(workers[i].thread, NULL);
    }
    return ticketing_broker_free(broker);
}
