/* The application logic of the service. The store is the test harness; the service exits if it fails. */
#include <arpa/inet.h>
#include <err.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ticketing.h>

static FILE *connect_to_store(void)
{
    const char *text = getenv("STORE_ADDRESS");
    struct sockaddr_in address = { .sin_family = AF_INET };
    char host[16];
    unsigned short port;
    if (text == NULL || sscanf(text, "%15[^:]:%hu", host, &port) != 2 || inet_pton(AF_INET, host, &address.sin_addr) != 1) {
        errx(1, "STORE_ADDRESS must be an IPv4 address and a port");
    }
    address.sin_port = htons(port);
    FILE *store = fdopen(socket(AF_INET, SOCK_STREAM, 0), "r");
    if (store == NULL || connect(fileno(store), (struct sockaddr *)&address, sizeof address) != 0) {
        err(1, "cannot connect to the store");
    }
    return store;
}

/* The reply is valid until this thread calls again. */
__attribute__((format(printf, 2, 3))) static const char *call(FILE *store, const char *format, ...)
{
    static _Thread_local char reply[512];
    va_list arguments;
    va_start(arguments, format);
    int written = vdprintf(fileno(store), format, arguments);
    va_end(arguments);
    if (written < 0 || fgets(reply, sizeof reply, store) == NULL) {
        errx(1, "the store closed the connection");
    }
    return reply;
}

/* Writes to the store until the job is done or the lock is lost. */
void work(void *user_data, ticketing_ticket ticket)
{
    ticketing_grant grant = TICKETING_GRANT_INIT;
    ticketing_error loss = TICKETING_ERROR_INIT;
    FILE *store = connect_to_store();
    (void)user_data;
    ticketing_ticket_info(ticket, &grant);
    const char *reply = call(store, "start %s %s %" PRIu64 " %" PRIu64 " %u\n", getenv("SERVICE_NAME"), grant.key,
                             grant.token, grant.generation, grant.slot);
    while (strcmp(reply, "done\n") != 0) {
        if (ticketing_loss_only(ticket) == TICKETING_LOST) {
            ticketing_last_error(&loss);
            call(store, "lost %s\n", loss.loss_reason);
            break;
        }
        reply = call(store, "step %s\n", ticketing_should_stop(ticket) ? "stopping" : "running");
        if (strcmp(reply, "cancel\n") == 0) {
            ticketing_request_stop(ticket);
        }
    }
    call(store, "end\n");
    fclose(store);
}

/* Sends the first line of an error to the store. */
void report(const ticketing_error *error)
{
    FILE *store = connect_to_store();
    call(store, "error %s %s %.*s\n", getenv("SERVICE_NAME"), ticketing_status_name(error->status),
         (int)strcspn(error->message, "\n"), error->message);
    fclose(store);
}

static void *make_calls(void *broker)
{
    FILE *store = connect_to_store();
    for (;;) {
        ticketing_acquire_options options = TICKETING_HOLD_OPTIONS_INIT;
        ticketing_grant grant = TICKETING_GRANT_INIT;
        ticketing_ticket ticket;
        char verb[16], id[129], key[129];
        const char *reply = call(store, "next %s\n", getenv("SERVICE_NAME"));
        if (sscanf(reply, "%15s %128s %128s", verb, id, key) != 3) {
            errx(1, "invalid call: %s", reply);
        }
        int is_try = strcmp(verb, "try") == 0;
        if (is_try) {
            options.wait = 0;
            options.hold_at_least = 60;
        }
        int status = ticketing_acquire(*(ticketing_broker *)broker, key, strlen(key), &options, &ticket);
        int is_skipped = is_try && status == TICKETING_TIMEOUT;
        if (status == TICKETING_OK) {
            /* The work ignores its signal, so only the exit can report a loss. */
            ticketing_ticket_info(ticket, &grant);
            call(store, "work %s %" PRIu64 "\n", id, grant.token);
            status = ticketing_ticket_exit(ticket);
        }
        const char *message = status == TICKETING_OK ? "" : ticketing_last_message();
        call(store, "outcome %s %s %.*s\n", id, is_skipped ? "skipped" : ticketing_status_name(status),
             (int)strcspn(message, "\n"), message);
    }
    return NULL;
}

/* If HOLDER is set, makes the calls that the store assigns, and never returns. */
void run_test_calls(ticketing_broker broker)
{
    if (getenv("HOLDER") == NULL) {
        return;
    }
    for (int i = 0; i < 2; i++) {
        pthread_t thread;
        if (pthread_create(&thread, NULL, make_calls, &broker) != 0) {
            errx(1, "cannot start a thread");
        }
    }
    make_calls(&broker);
}
