/* Runs holds as the store of the application test directs. */
#include <err.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ticketing.h>

enum { MAX_REPLY = 512 };

FILE *connect_to_store(void);

static ticketing_broker broker;

/* Sends one line to the store, and reads its reply. */
__attribute__((format(printf, 2, 3))) static void query(char *reply, const char *format, ...)
{
    FILE *store = connect_to_store();
    va_list arguments;
    va_start(arguments, format);
    int written = vdprintf(fileno(store), format, arguments);
    va_end(arguments);
    if (written < 0 || fgets(reply, MAX_REPLY, store) == NULL) {
        errx(1, "the store closed the connection");
    }
    fclose(store);
}

static void *serve(void *unused)
{
    for (;;) {
        ticketing_acquire_options options = TICKETING_HOLD_OPTIONS_INIT;
        ticketing_grant grant = TICKETING_GRANT_INIT;
        ticketing_ticket ticket;
        char reply[MAX_REPLY], verb[16], id[129], key[129];
        query(reply, "next %s\n", getenv("SERVICE_NAME"));
        if (sscanf(reply, "%15s %128s %128s", verb, id, key) != 3) {
            errx(1, "invalid call: %s", reply);
        }
        int is_try = strcmp(verb, "try") == 0;
        if (is_try) {
            options.wait = 0;
            options.hold_at_least = 60;
        }
        int status = ticketing_acquire(broker, key, strlen(key), &options, &ticket);
        int is_skipped = is_try && status == TICKETING_TIMEOUT;
        if (status == TICKETING_OK) {
            /* The work ignores its signal, so only the exit can report a loss. */
            ticketing_ticket_info(ticket, &grant);
            query(reply, "work %s %" PRIu64 "\n", id, grant.token);
            status = ticketing_ticket_exit(ticket);
        }
        const char *message = status == TICKETING_OK ? "" : ticketing_last_message();
        query(reply, "outcome %s %s %.*s\n", id, is_skipped ? "skipped" : ticketing_status_name(status),
              (int)strcspn(message, "\n"), message);
    }
    return unused;
}

int main(void)
{
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    options.from_env = 1;
    if (ticketing_broker_open(&options, &broker) != TICKETING_OK) {
        errx(1, "%s", ticketing_last_message());
    }
    for (int i = 0; i < 2; i++) {
        pthread_t thread;
        if (pthread_create(&thread, NULL, serve, NULL) != 0) {
            errx(1, "cannot start a thread");
        }
    }
    serve(NULL);
}
