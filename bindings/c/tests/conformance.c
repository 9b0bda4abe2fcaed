/*
 * Conformance runner for one case. Reads calls from stdin, writes outcomes to stdout and the
 * verdict to stderr. The scripted server holds the scenarios and checks the results.
 *
 * conformance start: asynchronous calls with callbacks.
 * conformance block: blocking calls, one thread each.
 * conformance queue: ticketing_submit, with one reader thread.
 */
#include "check.h"
#include "json.h"

enum { MAX_CALLS = 4096, MAX_KEYS = 32, MAX_LIST = 256 };

/* One call, indexed by its ID. */
typedef struct call {
    unsigned long id;
    char *line;
    double start;
    ticketing_request request;
    ticketing_acquire_options options;
    /* The outcome kind if the call succeeds. */
    const char *success;
    ticketing_ticket ticket;
    ticketing_call call;
    ticketing_uncertain uncertain;
    /* The error, if it came through the queue. */
    ticketing_details details;
    struct call *of;
    /* For an auto-renewed ticket: whether renewal stopped, why, and the call waiting for it. */
    int is_kept, keep_stopped;
    char *loss_reason;
    struct call *waiter;
} call;

static call calls[MAX_CALLS];
static enum { CALLBACKS, BLOCKING, QUEUE } form;
static ticketing_queue queue;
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

static int is_set(const call *of)
{
    return strcmp(of->success, "tickets") == 0;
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

static int flag(const call *of, const char *name)
{
    const char *value = json_get(of->line, name);
    return value != NULL && *value == 't';
}

/* Reports the outcome of a call. Also the callback of the _start functions. */
static void complete(void *user_data, int status, ticketing_ticket ticket)
{
    call *of = user_data;
    CHECK((ticket.id != 0) == (status == TICKETING_OK && strncmp(of->success, "ticket", 6) == 0));
    if (ticket.id != 0 && flag(of, "block")) {
        status = ticketing_ticket_enter(ticket);
    }
    if (status == TICKETING_INDETERMINATE && form != QUEUE && of->uncertain.id == 0) {
        OK(ticketing_uncertain_keep(&of->uncertain));
    }
    if (status != TICKETING_OK) {
        reply_failure(of, status);
    } else if (ticket.id != 0) {
        of->ticket = ticket;
        reply_ticket(of);
    } else {
        reply(of, of->success);
    }
}

static void reply_place(call *of, uint32_t place, uint32_t waiters)
{
    begin(of, "place");
    printf(",\"place\":%u,\"waiters\":%u", place, waiters);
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

static void on_keep_stopped(void *user_data, int status, ticketing_ticket ticket)
{
    call *keep = user_data, *of = keep->of, *waiter;
    pthread_mutex_lock(&keep_lock);
    CHECK(!of->keep_stopped && ticket.id == 0);
    of->keep_stopped = 1;
    of->loss_reason = loss_reason(keep, status);
    waiter = of->waiter;
    pthread_mutex_unlock(&keep_lock);
    if (waiter != NULL) {
        reply_loss(waiter, of->loss_reason);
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
        reply_loss(of, of->of->loss_reason);
    }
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

/* Returns the key, if any, without a NUL, so that memory checkers detect an over-read. */
static char *key_of(const call *of, size_t *len)
{
    const char *hex = json_get(of->line, "key_hex"), *value = hex != NULL ? hex : json_get(of->line, "key");
    char *text, *key;
    size_t i;
    if (value == NULL) {
        return NULL;
    }
    text = json_text(value, len);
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
    const char *tls = json_get(of->line, "tls"), *verify, *requests;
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
    options.only_configured = flag(of, "only_configured");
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

static int is_call(const call *of, const char *name)
{
    const char *kind = json_get(of->line, "call") + 1;
    return strncmp(kind, name, strlen(name)) == 0 && kind[strlen(name)] == '"';
}

/* Decodes the arguments of a call. They are never freed, because the process runs only one case. */
static void parse(call *of)
{
    static const struct {
        const char *name;
        int operation;
        const char *seconds, *success;
    } kinds[] = {
        { "acquire", TICKETING_OP_ACQUIRE, "", "ticket" },
        { "try_acquire", TICKETING_OP_ACQUIRE, "", "ticket" },
        { "acquire_all", TICKETING_OP_ACQUIRE_ALL, "", "tickets" },
        { "adopt", TICKETING_OP_ADOPT, "lease", "ticket" },
        { "release", TICKETING_OP_RELEASE, "", "released" },
        { "release_token", TICKETING_OP_RELEASE_TOKEN, "", "released" },
        { "exit", TICKETING_OP_EXIT, "", "released" },
        { "renew", TICKETING_OP_RENEW, "lease", "renewed" },
        { "keep", TICKETING_OP_KEEP, "up_to", "done" },
        { "lost", TICKETING_OP_WAIT_LOST, "", "lost" },
        { "verify", TICKETING_OP_VERIFY, "timeout", "ticket" },
        { "place", TICKETING_OP_PLACE, "", "place" },
        { "wait_ready", TICKETING_OP_WAIT_READY, "timeout", "ready" },
        { "close", TICKETING_OP_CLOSE, "", "done" },
    };
    ticketing_request *request = &of->request;
    char *broker = text_of(of->line, "broker");
    size_t i;
    request->size = sizeof *request;
    request->tag = of->id;
    for (i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        if (is_call(of, kinds[i].name)) {
            request->operation = kinds[i].operation;
            request->seconds = number(of, kinds[i].seconds, 0);
            of->success = kinds[i].success;
        }
    }
    for (i = 0; broker != NULL && brokers[i].name != NULL; i++) {
        if (strcmp(broker, brokers[i].name) == 0) {
            request->broker = brokers[i].broker;
        }
    }
    if (of->of != NULL) {
        request->ticket = of->of->ticket;
        request->call = of->of->call;
        request->details = of->of->details;
        of->uncertain = of->of->uncertain;
    }
    request->key = key_of(of, &request->key_len);
    if (json_get(of->line, "keys") != NULL) {
        char **keys = calloc(MAX_LIST, sizeof *keys);
        request->key_count = list_of(of, "keys", keys, MAX_LIST);
        request->keys = (const char *const *)keys;
    }
    if (json_get(of->line, "grant") != NULL) {
        request->json = json_text(json_get(of->line, "grant"), &request->json_len);
        of->success = request->json[strspn(request->json, " \r\n\t")] == '[' ? "tickets" : "ticket";
    }
    if (request->operation == TICKETING_OP_RELEASE_TOKEN) {
        request->token = strtoull(json_get(of->line, "token") + 1, NULL, 10);
    }
    of->options.size = sizeof of->options;
    of->options.wait = number(of, "wait", 0);
    of->options.lease = number(of, "lease", 0);
    of->options.min_remaining = number(of, "min_remaining", 0);
    of->options.hold_at_least = number(of, "hold_at_least", 0);
    request->options = &of->options;
}

/* The thread of a blocking call. */
static void *run_blocking(void *argument)
{
    call *of = argument;
    const ticketing_request *r = &of->request;
    ticketing_ticket ticket = { 0 };
    uint32_t place, waiters;
    int status;
    switch (r->operation) {
    case TICKETING_OP_ACQUIRE:
        status = is_call(of, "acquire") ? ticketing_acquire(r->broker, r->key, r->key_len, r->options, &ticket)
                                        : ticketing_try_acquire(r->broker, r->key, r->key_len, of->options.lease, &ticket);
        break;
    case TICKETING_OP_ACQUIRE_ALL:
        status = ticketing_acquire_all(r->broker, r->keys, NULL, r->key_count, r->options, &ticket);
        break;
    case TICKETING_OP_ADOPT: status = ticketing_adopt(r->broker, r->json, r->json_len, r->seconds, &ticket); break;
    case TICKETING_OP_RELEASE: status = ticketing_release(r->ticket); break;
    case TICKETING_OP_RELEASE_TOKEN: status = ticketing_release_token(r->broker, r->key, r->key_len, r->token); break;
    case TICKETING_OP_EXIT: status = ticketing_ticket_exit(r->ticket); break;
    case TICKETING_OP_RENEW: status = ticketing_renew(r->ticket, r->seconds); break;
    case TICKETING_OP_VERIFY: status = ticketing_verify(of->uncertain, r->seconds, &ticket); break;
    case TICKETING_OP_WAIT_READY: status = ticketing_wait_ready(r->broker, r->seconds); break;
    case TICKETING_OP_CLOSE: status = ticketing_broker_close(r->broker); break;
    case TICKETING_OP_WAIT_LOST:
        while ((status = ticketing_is_lost(r->ticket)) == TICKETING_OK) {
            pause_ms(2);
        }
        /* A released ticket's handle is stale. */
        reply_loss(of, loss_reason(of, status == TICKETING_STALE_HANDLE ? TICKETING_OK : status));
        return NULL;
    default:
        CHECK(r->operation == TICKETING_OP_PLACE);
        if ((status = ticketing_place(r->call, &place, &waiters)) == TICKETING_OK) {
            reply_place(of, place, waiters);
            return NULL;
        }
    }
    complete(of, status, ticket);
    return NULL;
}

static void spawn(void *(*run)(void *), call *of)
{
    pthread_t thread;
    CHECK(pthread_create(&thread, NULL, run, of) == 0);
    pthread_detach(thread);
}

/* Starts a call with a callback, or on a thread if it has no such form. */
static int start(call *of)
{
    const ticketing_request *r = &of->request;
    switch (r->operation) {
    case TICKETING_OP_ACQUIRE:
        return ticketing_acquire_start(r->broker, r->key, r->key_len, r->options, complete, of, &of->call);
    case TICKETING_OP_ACQUIRE_ALL:
        return ticketing_acquire_all_start(r->broker, r->keys, NULL, r->key_count, r->options, complete, of, &of->call);
    case TICKETING_OP_RELEASE: return ticketing_release_start(r->ticket, complete, of, NULL);
    case TICKETING_OP_RELEASE_TOKEN:
        return ticketing_release_token_start(r->broker, r->key, r->key_len, r->token, complete, of, NULL);
    case TICKETING_OP_RENEW: return ticketing_renew_start(r->ticket, r->seconds, complete, of, NULL);
    case TICKETING_OP_VERIFY: return ticketing_verify_start(of->uncertain, r->seconds, complete, of, NULL);
    default: spawn(run_blocking, of); return TICKETING_OK;
    }
}

static int submit(call *of)
{
    ticketing_details details;
    int status = ticketing_submit(queue, &of->request, &of->call, &details);
    /* After a success, the reader may already be using the field. */
    if (status != TICKETING_OK) {
        of->details = details;
    }
    return status;
}

static void *read_queue(void *unused)
{
    for (;;) {
        ticketing_event event = TICKETING_EVENT_INIT;
        size_t count;
        call *of;
        OK(ticketing_queue_take(queue, 60, &event, 1, &count));
        if (count == 0) {
            continue;
        }
        of = &calls[event.tag];
        of->details = event.details;
        if (of->request.operation == TICKETING_OP_KEEP) {
            on_keep_stopped(of, event.status, event.ticket);
        } else if (of->request.operation == TICKETING_OP_WAIT_LOST) {
            reply_loss(of, loss_reason(of, event.status));
        } else if (of->request.operation == TICKETING_OP_PLACE && event.status == TICKETING_OK) {
            reply_place(of, event.place, event.waiters);
        } else {
            complete(of, event.status, event.ticket);
        }
    }
    return unused;
}

static void dispatch(call *of)
{
    const ticketing_request *r = &of->request;
    ticketing_grant grants[MAX_KEYS] = { TICKETING_GRANT_INIT };
    ticketing_ticket none = { 0 };
    char text[1024 * MAX_KEYS];
    size_t count, length;
    int status;
    if (is_call(of, "broker")) {
        open_one(of);
    } else if (is_call(of, "connections")) {
        connections(of);
    } else if (is_call(of, "drop")) {
        ticketing_ticket_free(r->ticket);
        reply(of, "done");
    } else if (is_call(of, "detach")) {
        OK(ticketing_ticket_detach_all(r->ticket, grants, MAX_KEYS, &count));
        OK(is_set(of->of) ? ticketing_grants_to_json(grants, count, text, sizeof text, &length)
                          : ticketing_grant_to_json(grants, text, sizeof text, &length));
        reply_text(of, "done", "json", text);
    } else if (is_call(of, "key_for")) {
        char *name = json_text(json_get(of->line, "name"), &count);
        OK(ticketing_key_for(name, count, text, sizeof text, &length));
        reply_text(of, "key", "key", text);
    } else if (is_call(of, "remaining")) {
        double left = remaining_ms(r->ticket, grants, &count);
        begin(of, "remaining");
        printf(",\"remaining_ms\":%.6f", left);
        end();
    } else if (is_call(of, "keep")) {
        status = form == QUEUE ? submit(of)
                               : ticketing_keep(r->ticket, r->seconds, form == CALLBACKS ? on_keep_stopped : NULL, of);
        of->of->is_kept |= status == TICKETING_OK;
        complete(of, status, none);
    } else if (form == BLOCKING && (is_call(of, "cancel") || is_call(of, "place"))) {
        reply(of, "inexpressible");
    } else if (form == BLOCKING) {
        spawn(run_blocking, of);
    } else if (is_call(of, "lost") && of->of->is_kept) {
        wait_for_end(of);
    } else if (is_call(of, "cancel")) {
        ticketing_cancel(r->call); /* it may have completed */
        reply(of, "done");
    } else if ((status = form == QUEUE ? submit(of) : start(of)) != TICKETING_OK) {
        if (is_call(of, "lost") && status == TICKETING_STALE_HANDLE) {
            reply_loss(of, NULL);
        } else {
            reply_failure(of, status);
        }
    }
}

int main(int argc, char **argv)
{
    char *line = NULL;
    size_t room = 0;
    int i;
    CHECK(argc == 2);
    form = strcmp(argv[1], "block") == 0 ? BLOCKING : strcmp(argv[1], "queue") == 0 ? QUEUE : CALLBACKS;
    if (form == QUEUE) {
        OK(ticketing_queue_open(&queue));
        spawn(read_queue, NULL);
    }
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
        parse(of);
        of->start = now();
        dispatch(of);
    }
    for (i = 0; i < MAX_CALLS; i++) {
        if (calls[i].line != NULL && flag(&calls[i], "block")) {
            ticketing_ticket_free(calls[i].ticket);
        }
    }
    for (i = 0; brokers[i].name != NULL; i++) {
        ticketing_broker_free(brokers[i].broker);
    }
    /* Skip cleanup, because threads of abandoned calls may still be using their state. */
    fflush(NULL);
    _exit(0);
}
