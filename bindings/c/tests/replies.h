/* Writes the outcomes of the conformance runner to stdout, one JSON object per line. */
#ifndef REPLIES_H
#define REPLIES_H

#include "call.h"

enum { MAX_KEYS = 256 };

static pthread_mutex_t stdout_lock = PTHREAD_MUTEX_INITIALIZER;

static void put_bytes(const char *text, size_t len)
{
    putchar('"');
    for (; len > 0; text++, len--) {
        if (*text == '"' || *text == '\\') {
            printf("\\%c", *text);
        } else if ((unsigned char)*text < 0x20) {
            printf("\\u%04x", *text);
        } else {
            putchar(*text);
        }
    }
    putchar('"');
}

static void put_text(const char *text)
{
    put_bytes(text, strlen(text));
}

static void begin(call *of, const char *kind)
{
    double elapsed_ms = (now() - of->start) * 1000;
    pthread_mutex_lock(&stdout_lock);
    printf("{\"id\":%lu,\"elapsed_ms\":%.3f,\"kind\":\"%s\"", of->id, elapsed_ms, kind);
}

static void end(void)
{
    puts("}");
    fflush(stdout);
    pthread_mutex_unlock(&stdout_lock);
}

static void reply(call *of, const char *kind)
{
    begin(of, kind);
    end();
}

/* Returns the error of a call (index 0), or one of its further errors. */
static ticketing_error error_of(const call *of, size_t index)
{
    ticketing_error error = TICKETING_ERROR_INIT;
    if (of->details.id != 0) {
        OK(ticketing_details_get(of->details, index, &error));
    } else {
        OK(index == 0 ? ticketing_last_error(&error) : ticketing_last_other(index - 1, &error));
    }
    return error;
}

static void reply_failure(call *of, int status)
{
    ticketing_error error = error_of(of, 0);
    size_t i;
    CHECK(error.status == status && !error.transient == !ticketing_is_transient(status));
    begin(of, ticketing_status_name(status));
    printf(",\"transient\":%s,\"message\":", error.transient ? "true" : "false");
    put_text(error.message);
    if (error.has_owner) {
        printf(",\"owner\":\"%llu\"", (unsigned long long)error.owner);
    }
    if (error.has_token) {
        printf(",\"token\":\"%llu\"", (unsigned long long)error.token);
    }
    if (error.loss_reason != NULL) {
        printf(",\"reason\":\"%s\"", error.loss_reason);
    }
    for (i = 1; i <= error.others; i++) {
        printf("%s\"%llu\"%s", i == 1 ? ",\"others\":[" : ",", (unsigned long long)error_of(of, i).token,
               i == error.others ? "]" : "");
    }
    end();
}

static void put_domain(const ticketing_grant *grant)
{
    int i;
    if (grant->has_domain) {
        printf(",\"domain\":\"");
        for (i = 0; i < 16; i++) {
            printf("%02x", grant->domain[i]);
        }
        putchar('"');
    }
}

/* Returns the minimum remaining lease across the ticket's locks. */
static double remaining_ms(ticketing_ticket ticket, ticketing_grant *grants, size_t *count)
{
    double least;
    size_t i;
    OK(ticketing_ticket_info_all(ticket, grants, MAX_KEYS, count));
    least = grants[0].remaining;
    for (i = 1; i < *count; i++) {
        least = grants[i].remaining < least ? grants[i].remaining : least;
    }
    return least * 1000;
}

static void reply_ticket(call *of)
{
    ticketing_grant grants[MAX_KEYS] = { TICKETING_GRANT_INIT };
    size_t count, i;
    double left = remaining_ms(of->ticket, grants, &count);
    begin(of, of->success);
    printf(",\"remaining_ms\":%.6f", left);
    put_domain(grants);
    if (!is_set(of)) {
        printf(",\"token\":\"%llu\",\"owner\":\"%llu\"", (unsigned long long)grants->token,
               (unsigned long long)grants->owner);
        printf(",\"generation\":\"%llu\",\"slot\":%u", (unsigned long long)grants->generation, grants->slot);
    } else {
        for (i = 0; i < count; i++) {
            printf(i == 0 ? ",\"tokens\":[[" : ",[");
            put_text(grants[i].key);
            printf(",\"%llu\"]", (unsigned long long)grants[i].token);
        }
        putchar(']');
    }
    end();
}

static void reply_place(call *of, uint32_t place, uint32_t waiters)
{
    begin(of, "place");
    printf(",\"place\":%u,\"waiters\":%u", place, waiters);
    end();
}

static void reply_remaining(call *of)
{
    ticketing_grant grants[MAX_KEYS] = { TICKETING_GRANT_INIT };
    size_t count;
    double left = remaining_ms(of->request.ticket, grants, &count);
    begin(of, "remaining");
    printf(",\"remaining_ms\":%.6f", left);
    end();
}

static void reply_key_status(call *of, const ticketing_key_status *status)
{
    begin(of, of->success);
    if (is_call(of, "status")) {
        printf(",\"holders\":%u,\"waiters\":%u", status->holders, status->waiters);
    }
    if (status->token != 0) {
        printf(",\"token\":\"%llu\",\"value\":", (unsigned long long)status->token);
        put_bytes(status->value, status->value_len);
    }
    end();
}

static void reply_text(call *of, const char *kind, const char *name, const char *text)
{
    begin(of, kind);
    printf(",\"%s\":", name);
    put_text(text);
    end();
}

/* Returns a copy of the loss reason, or NULL after a release. */
static char *loss_reason(const call *of, int status)
{
    CHECK(status == TICKETING_OK || status == TICKETING_LOST);
    return status == TICKETING_OK ? NULL : strdup(error_of(of, 0).loss_reason);
}

static void reply_loss(call *of, const char *reason)
{
    if (reason == NULL) {
        reply(of, "ended");
    } else {
        reply_text(of, "lost", "reason", reason);
    }
}

static void reply_connections(call *of)
{
    char text[16384], *domain, *rest;
    size_t length;
    OK(ticketing_connections(of->request.broker, text, sizeof text, &length));
    /* Scenarios do not expect the domain field. */
    while ((domain = strstr(text, "\"domain\":")) != NULL) {
        rest = (char *)json_end(domain + strlen("\"domain\":"));
        rest += *rest == ',';
        memmove(domain, rest, strlen(rest) + 1);
    }
    begin(of, "connections");
    printf(",\"connections\":%s", text);
    end();
}

#endif
