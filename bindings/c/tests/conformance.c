/*
 * Conformance runner for one case. Reads calls from stdin, writes outcomes to stdout and the
 * verdict to stderr. The scripted server holds the scenarios and checks the results.
 *
 * conformance start: asynchronous calls with callbacks.
 * conformance block: blocking calls, one thread each.
 */
#include "check.h"
#include "json.h"


enum { MAX_CALLS = 4096, MAX_KEYS = 32 };

/* One call, indexed by its ID. */
typedef struct call {
    unsigned long id;
    char *line;
    double start;
    ticketing_broker broker;
    ticketing_ticket ticket;
    ticketing_call call;
    ticketing_uncertain uncertain;
    struct call *of;
    /* For an auto-renewed ticket: whether renewal stopped, its status, and the call waiting for it. */
    int keep_stopped, end;
    struct call *waiter;
} call;

static call calls[MAX_CALLS];
static int blocks;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER, keep_lock = PTHREAD_MUTEX_INITIALIZER;

static struct {
    char *name;
    ticketing_broker broker;
} brokers[16];

static void put_text(const char *text)
{
    putchar('"');
    for (; *text != '\0'; text++) {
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

static void begin(call *of, const char *kind)
{
    double elapsed_ms = (now() - of->start) * 1000;
    pthread_mutex_lock(&lock);
    printf("{\"id\":%lu,\"elapsed_ms\":%.3f,\"kind\":\"%s\"", of->id, elapsed_ms, kind);
}

static void end(void)
{
    puts("}");
    fflush(stdout);
    pthread_mutex_unlock(&lock);
}

static void reply(call *of, const char *kind)
{
    begin(of, kind);
    end();
}

static void reply_failure(call *of, int status)
{
    ticketing_error error = TICKETING_ERROR_INIT;
    OK(ticketing_last_error(&error));
    CHECK(error.status == status);
    begin(of, ticketing_status_name(status));
    printf(",\"message\":");
    put_text(error.message);
    if (error.has_owner) {
        printf(",\"owner\":\"%llu\"", (unsigned long long)error.owner);
    }
    if (error.has_token) {
        printf(",\"token\":\"%llu\"", (unsigned long long)error.token);
    }
    if (error.others > 0) {
        size_t i, others = error.others;
        for (i = 0; i < others; i++) {
            OK(ticketing_last_other(i, &error));
            printf("%s\"%llu\"", i == 0 ? ",\"others\":[" : ",", (unsigned long long)error.token);
        }
        putchar(']');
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
    begin(of, count > 1 ? "tickets" : "ticket");
    printf(",\"remaining_ms\":%.6f", left);
    put_domain(grants);
    if (count == 1) {
        printf(",\"token\":\"%llu\",\"owner\":\"%llu\"", (unsigned long long)grants->token,
               (unsigned long long)grants->owner);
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

/* Reports the outcome of a call: an error, a ticket, or the given kind. */
static void reply_outcome(call *of, int status, ticketing_ticket ticket, const char *kind)
{
    if (status == TICKETING_INDETERMINATE && of->uncertain.id == 0) {
        OK(ticketing_uncertain_keep(&of->uncertain));
    }
    if (status != TICKETING_OK) {
        reply_failure(of, status);
    } else if (ticket.id != 0) {
        of->ticket = ticket;
        reply_ticket(of);
    } else {
        reply(of, kind);
    }
}

static void released(void *of, int status, ticketing_ticket ticket)
{
    CHECK(ticket.id == 0);
    reply_outcome(of, status, ticket, "released");
}

static void renewed(void *of, int status, ticketing_ticket ticket)
{
    CHECK(ticket.id == 0);
    reply_outcome(of, status, ticket, "renewed");
}

static void reply_end(call *of, int status)
{
    CHECK(status == TICKETING_OK || status == TICKETING_LOST);
    reply(of, status == TICKETING_OK ? "given_back" : "lost");
}

static void on_keep_stopped(void *user_data, int status, ticketing_ticket ticket)
{
    call *of = user_data, *waiter;
    pthread_mutex_lock(&keep_lock);
    CHECK(!of->keep_stopped && ticket.id == 0);
    of->keep_stopped = 1;
    of->end = status;
    waiter = of->waiter;
    pthread_mutex_unlock(&keep_lock);
    if (waiter != NULL) {
        reply_end(waiter, status);
    }
}

/* Replies when auto-renewal stops, or immediately if it already has. */
static void wait_for_end(call *of)
{
    int keep_stopped;
    pthread_mutex_lock(&keep_lock);
    keep_stopped = of->of->keep_stopped;
    of->of->waiter = of;
    pthread_mutex_unlock(&keep_lock);
    if (keep_stopped) {
        reply_end(of, of->of->end);
    }
}

static void granted(void *of, int status, ticketing_ticket ticket)
{
    CHECK((status == TICKETING_OK) == (ticket.id != 0));
    reply_outcome(of, status, ticket, NULL);
}

static double number(const call *of, const char *name, double fallback)
{
    const char *value = json_get(of->line, name);
    return value == NULL ? fallback : strtod(value + (*value == '"'), NULL);
}

static char *text_of(const char *object, const char *name)
{
    const char *value = json_get(object, name);
    return value == NULL ? NULL : json_text(value, NULL);
}

/* Returns the key without a NUL, so that memory checkers detect an over-read. */
static char *key_of(const call *of, size_t *len)
{
    const char *hex = json_get(of->line, "key_hex");
    char *text = json_text(hex != NULL ? hex : json_get(of->line, "key"), len), *key;
    size_t i;
    if (hex != NULL) {
        *len /= 2;
        for (i = 0; i < *len; i++) {
            text[i] = (char)json_hex(text + 2 * i, 2);
        }
    }
    key = malloc(*len > 0 ? *len : 1);
    memcpy(key, text, *len);
    free(text);
    return key;
}

/* Decodes an array of strings and returns its length. */
static size_t list_of(const call *of, const char *name, char **texts, size_t room)
{
    const char *list = json_get(of->line, name);
    size_t count = 0;
    for (list++; *list != ']'; list += *list == ',') {
        CHECK(count < room);
        texts[count++] = json_text(list, NULL);
        list = json_end(list);
    }
    return count;
}

static void free_all(char **texts, size_t count)
{
    while (count > 0) {
        free(texts[--count]);
    }
}

static void open_one(call *of)
{
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    const char *tls = json_get(of->line, "tls"), *verify, *requests, *only;
    char *addresses[16], *secret, *token, *domain, *name;
    ticketing_broker broker;
    int status, i;
    options.address_count = list_of(of, "addresses", addresses, 16);
    options.addresses = (const char *const *)addresses;
    secret = text_of(of->line, "secret");
    options.secret = (const uint8_t *)secret;
    options.secret_len = secret == NULL ? 0 : strlen(secret);
    token = text_of(of->line, "token");
    options.token = (const uint8_t *)token;
    options.token_len = token == NULL ? 0 : strlen(token);
    if (tls != NULL) {
        verify = json_get(tls, "verify");
        options.tls = 1;
        options.ca_file = text_of(tls, "ca_file");
        options.ca_pem = (const uint8_t *)text_of(tls, "ca_pem");
        options.ca_pem_len = options.ca_pem == NULL ? 0 : strlen((const char *)options.ca_pem);
        options.server_name = text_of(tls, "server_name");
        options.dangerously_accept_any_certificate = verify != NULL && *verify == 'f';
    }
    domain = text_of(of->line, "expect_domain");
    if (domain != NULL) {
        options.has_expect_domain = 1;
        for (i = 0; i < 16; i++) {
            options.expect_domain[i] = (uint8_t)json_hex(domain + 2 * i, 2);
        }
    }
    requests = json_get(of->line, "max_pending");
    options.max_pending = requests == NULL ? 0 : (size_t)strtoul(requests, NULL, 10);
    only = json_get(of->line, "only_configured");
    options.only_configured = only != NULL && *only == 't';
    name = text_of(of->line, "client_name");
    options.client_name = name;
    status = ticketing_broker_open(&options, &broker);
    free_all(addresses, options.address_count);
    free(token);
    free(domain);
    free(name);
    free((char *)options.ca_file);
    free((uint8_t *)options.ca_pem);
    free((char *)options.server_name);
    if (status != TICKETING_OK) {
        reply_failure(of, status);
        return;
    }
    for (i = 0; brokers[i].name != NULL; i++) {
    }
    CHECK(i < 15);
    brokers[i].name = text_of(of->line, "broker");
    brokers[i].broker = broker;
    reply(of, "done");
}

static void connections(call *of)
{
    char text[16384], *domain, *rest;
    size_t length;
    OK(ticketing_connections(of->broker, text, sizeof text, &length));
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

/* Runs a blocking call on its own thread. */
static void *block(void *argument)
{
    call *of = argument;
    const char *kind = json_get(of->line, "call");
    ticketing_ticket ticket = { 0 };
    ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS_INIT;
    size_t len = 0;
    char *key = json_get(of->line, "key") || json_get(of->line, "key_hex") ? key_of(of, &len) : NULL;
    options.wait = number(of, "wait", 0);
    options.lease = number(of, "lease", 0);
    options.min_remaining = number(of, "min_remaining", 0);
    if (strncmp(kind, "\"acquire_all", 12) == 0) {
        char *keys[MAX_KEYS + 1];
        size_t count = list_of(of, "keys", keys, MAX_KEYS + 1);
        int status = ticketing_acquire_all(of->broker, (const char *const *)keys, NULL, count, &options, &ticket);
        reply_outcome(of, status, ticket, NULL);
        free_all(keys, count);
    } else if (strncmp(kind, "\"acquire", 8) == 0) {
        reply_outcome(of, ticketing_acquire(of->broker, key, len, &options, &ticket), ticket, NULL);
    } else if (strncmp(kind, "\"try", 4) == 0) {
        reply_outcome(of, ticketing_try_acquire(of->broker, key, len, options.lease, &ticket), ticket, NULL);
    } else if (strncmp(kind, "\"release\"", 9) == 0) {
        reply_outcome(of, ticketing_release(of->of->ticket), ticket, "released");
    } else if (strncmp(kind, "\"release_token", 14) == 0) {
        uint64_t token = strtoull(json_get(of->line, "token") + 1, NULL, 10);
        reply_outcome(of, ticketing_release_token(of->broker, key, len, token), ticket, "released");
    } else if (strncmp(kind, "\"renew", 6) == 0) {
        reply_outcome(of, ticketing_renew(of->of->ticket, options.lease), ticket, "renewed");
    } else if (strncmp(kind, "\"lost", 5) == 0) {
        int status;
        while ((status = ticketing_is_lost(of->of->ticket)) == TICKETING_OK) {
            pause_ms(2);
        }
        /* A released ticket's handle is stale. */
        reply_end(of, status == TICKETING_STALE_HANDLE ? TICKETING_OK : status);
    } else if (strncmp(kind, "\"verify", 7) == 0) {
        of->uncertain = of->of->uncertain;
        reply_outcome(of, ticketing_verify(of->of->uncertain, number(of, "timeout", 0), &ticket), ticket, NULL);
    } else if (strncmp(kind, "\"wait_ready", 11) == 0) {
        reply_outcome(of, ticketing_wait_ready(of->broker, number(of, "timeout", 0)), ticket, "ready");
    } else if (strncmp(kind, "\"close", 6) == 0) {
        reply_outcome(of, ticketing_broker_close(of->broker), ticket, "done");
    } else {
        uint32_t place, waiters;
        int status = ticketing_place(of->of->call, &place, &waiters);
        CHECK(strncmp(kind, "\"place", 6) == 0);
        if (status != TICKETING_OK) {
            reply_failure(of, status);
        } else {
            begin(of, "place");
            printf(",\"place\":%u,\"waiters\":%u", place, waiters);
            end();
        }
    }
    free(key);
    return NULL;
}

static void spawn_blocking(call *of)
{
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, block, of) == 0);
    pthread_detach(thread);
}

/* Starts a call asynchronously, preserving input order. Returns 0 if it has no such form. */
static int begin_call(call *of, const char *kind)
{
    ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS_INIT;
    size_t len = 0;
    char *key = json_get(of->line, "key") || json_get(of->line, "key_hex") ? key_of(of, &len) : NULL;
    int status;
    options.wait = number(of, "wait", 0);
    options.lease = number(of, "lease", 0);
    options.min_remaining = number(of, "min_remaining", 0);
    if (strncmp(kind, "\"acquire_all", 12) == 0) {
        char *keys[MAX_KEYS + 1];
        size_t count = list_of(of, "keys", keys, MAX_KEYS + 1);
        status = ticketing_acquire_all_start(of->broker, (const char *const *)keys, NULL, count, &options, granted, of,
                                             &of->call);
        free_all(keys, count);
    } else if (strncmp(kind, "\"acquire", 8) == 0 || strncmp(kind, "\"try", 4) == 0) {
        status = ticketing_acquire_start(of->broker, key, len, &options, granted, of, &of->call);
    } else if (strncmp(kind, "\"release\"", 9) == 0) {
        status = ticketing_release_start(of->of->ticket, released, of, NULL);
    } else if (strncmp(kind, "\"release_token", 14) == 0) {
        uint64_t token = strtoull(json_get(of->line, "token") + 1, NULL, 10);
        status = ticketing_release_token_start(of->broker, key, len, token, released, of, NULL);
    } else if (strncmp(kind, "\"renew", 6) == 0) {
        status = ticketing_renew_start(of->of->ticket, options.lease, renewed, of, NULL);
    } else if (strncmp(kind, "\"verify", 7) == 0) {
        of->uncertain = of->of->uncertain;
        status = ticketing_verify_start(of->uncertain, number(of, "timeout", 0), granted, of, NULL);
    } else {
        free(key);
        return 0;
    }
    free(key);
    if (status != TICKETING_OK) {
        reply_failure(of, status);
    }
    return 1;
}

static void dispatch(call *of)
{
    const char *kind = json_get(of->line, "call");
    char *name = text_of(of->line, "broker");
    ticketing_ticket none = { 0 };
    int i;
    for (i = 0; name != NULL && brokers[i].name != NULL; i++) {
        if (strcmp(name, brokers[i].name) == 0) {
            of->broker = brokers[i].broker;
        }
    }
    free(name);
    if (strncmp(kind, "\"broker\"", 8) == 0) {
        open_one(of);
    } else if (strncmp(kind, "\"connections", 12) == 0) {
        connections(of);
    } else if (strncmp(kind, "\"drop", 5) == 0) {
        ticketing_ticket_free(of->of->ticket);
        reply(of, "done");
    } else if (strncmp(kind, "\"detach", 7) == 0) {
        ticketing_grant grants[MAX_KEYS] = { TICKETING_GRANT_INIT };
        size_t count;
        OK(ticketing_ticket_detach_all(of->of->ticket, grants, MAX_KEYS, &count));
        reply(of, "done");
    } else if (strncmp(kind, "\"remaining", 10) == 0) {
        ticketing_grant grants[MAX_KEYS] = { TICKETING_GRANT_INIT };
        size_t count;
        double left = remaining_ms(of->of->ticket, grants, &count);
        begin(of, "remaining");
        printf(",\"remaining_ms\":%.6f", left);
        end();
    } else if (strncmp(kind, "\"keep", 5) == 0) {
        double up_to = number(of, "up_to", 0);
        reply_outcome(of, ticketing_keep(of->of->ticket, up_to, blocks ? NULL : on_keep_stopped, of->of), none, "done");
    } else if (!blocks && strncmp(kind, "\"lost", 5) == 0) {
        wait_for_end(of);
    } else if (strncmp(kind, "\"cancel", 7) == 0) {
        if (blocks) {
            reply(of, "inexpressible");
        } else {
            ticketing_cancel(of->of->call); /* it may have completed */
            reply(of, "done");
        }
    } else if (blocks && strncmp(kind, "\"place", 6) == 0) {
        reply(of, "inexpressible");
    } else if (blocks || !begin_call(of, kind)) {
        spawn_blocking(of);
    }
}

int main(int argc, char **argv)
{
    char *line = NULL;
    size_t room = 0;
    int i;
    blocks = argc > 1 && strcmp(argv[1], "block") == 0;
    while (getline(&line, &room, stdin) > 0) {
        call *of;
        unsigned long id;
        if (json_get(line, "end") != NULL) {
            fputs(line, stderr);
            break;
        }
        id = strtoul(json_get(line, "id"), NULL, 10);
        CHECK(id < MAX_CALLS);
        of = &calls[id];
        of->id = id;
        of->line = strdup(line);
        of->of = json_get(line, "of") ? &calls[strtoul(json_get(line, "of"), NULL, 10)] : NULL;
        of->start = now();
        dispatch(of);
    }
    for (i = 0; brokers[i].name != NULL; i++) {
        ticketing_broker_free(brokers[i].broker);
    }
    /* Skip cleanup, because threads of abandoned calls may still be using their state. */
    fflush(NULL);
    _exit(0);
}
