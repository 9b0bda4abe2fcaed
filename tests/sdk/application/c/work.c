/* The application logic of the service. The store is the test harness; the service exits if it fails. */
#include <arpa/inet.h>
#include <err.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ticketing.h>

enum reply { CONTINUE, DONE, CANCEL };

FILE *connect_to_store(void)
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

__attribute__((format(printf, 2, 3))) static enum reply call(FILE *store, const char *format, ...)
{
    char reply[16];
    va_list arguments;
    va_start(arguments, format);
    int written = vdprintf(fileno(store), format, arguments);
    va_end(arguments);
    if (written < 0 || fgets(reply, sizeof reply, store) == NULL) {
        errx(1, "the store closed the connection");
    }
    return strcmp(reply, "done\n") == 0 ? DONE : strcmp(reply, "cancel\n") == 0 ? CANCEL : CONTINUE;
}

/* Writes to the store until the job is done or the lock is lost. */
void work(void *user_data, ticketing_ticket ticket)
{
    ticketing_grant grant = TICKETING_GRANT_INIT;
    ticketing_error loss = TICKETING_ERROR_INIT;
    FILE *store = connect_to_store();
    (void)user_data;
    ticketing_ticket_info(ticket, &grant);
    enum reply reply = call(store, "start %s %s %" PRIu64 " %" PRIu64 " %u\n", getenv("SERVICE_NAME"), grant.key,
                            grant.token, grant.generation, grant.slot);
    while (reply != DONE) {
        if (ticketing_loss_only(ticket) == TICKETING_LOST) {
            ticketing_last_error(&loss);
            call(store, "lost %s\n", loss.loss_reason);
            break;
        }
        reply = call(store, "step %s\n", ticketing_should_stop(ticket) ? "stopping" : "running");
        if (reply == CANCEL) {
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
