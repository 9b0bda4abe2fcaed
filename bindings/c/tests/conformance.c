/*
 * Conformance runner for one case. Reads calls from stdin, writes outcomes to stdout and the
 * verdict to stderr. The scripted server holds the scenarios and checks the results.
 *
 * conformance start: asynchronous calls with callbacks.
 * conformance block: blocking calls, one thread each.
 * conformance queue: ticketing_submit, with one reader thread.
 */
#include "call.h"
#include "replies.h"

enum { MAX_CALLS = 4096, MAX_LIST = 512 };

static call calls[MAX_CALLS];
static enum { CALLBACKS, BLOCKING, QUEUE } form;
static ticketing_queue queue;
static pthread_mutex_t keep_lock = PTHREAD_MUTEX_INITIALIZER;

static struct {
    char *name;
    ticketing_broker broker;
} brokers[16];

/* Reports the outcome of a call. Also the callback of the _start functions. */
static void complete(void *user_data, int status, ticketing_ticket ticket)
{
    call *of = user_data;
    CHECK((ticket.id != 0) == (status == TICKETING_OK && strncmp(of->success, "ticket", 6) == 0));
    /* A leadership is monitored even outside a block. */
    CHECK(ticket.id == 0 || !is_call(of, "campaign") || ticketing_is_lost(ticket) != TICKETING_INVALID_INPUT);
    if (ticket.id != 0 && is_block(of) && !flag(of, "hold")) {
        status = ticketing_ticket_enter(ticket);
    }
    if (status == TICKETING_INDETERMINATE && form != QUEUE && of->uncertain.id == 0) {
        OK(ticketing_uncertain_keep(&of->uncertain));
    }
    if (status == TICKETING_TIMEOUT && flag(of, "try")) {
        reply(of, "skipped");
    } else if (status != TICKETING_OK) {
        reply_failure(of, status);
    } else if (ticket.id != 0) {
        of->ticket = ticket;
        reply_ticket(of);
    } else {
        reply(of, of->success);
    }
}

/* Like complete, for a status query or a step of a watch. */
static void complete_query(void *user_data, int status, const ticketing_key_status *key_status)
{
    call *of = user_data;
    if (status != TICKETING_OK) {
        reply_failure(of, status);
        return;
    }
    if (is_call(of, "next")) {
        of->of->has_seen = 1;
        of->of->seen = key_status->token;
    }
    reply_key_status(of, key_status);
}

static void on_lost(void *user_data, int status, ticketing_ticket ticket)
{
    CHECK(ticket.id == 0);
    reply_loss(user_data, loss_reason(user_data, status));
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

static void open_one(call *of)
{
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    const char *tls = json_get(of->line, "tls"), *verify, *requests;
    char *addresses[16], *secret, *domain, *name;
    ticketing_broker broker;
    int status, i;
    options.address_count = list_of(of, "addresses", addresses, 16);
    options.addresses = (const char *const *)addresses;
    secret = text_of(of->line, "secret");
    options.secret = (const uint8_t *)secret;
    options.secret_len = secret == NULL ? 0 : strlen(secret);
    if (tls != NULL) {
        verify = json_get(tls, "verify");
        options.tls = 1;
        options.ca_file = text_of(tls, "ca_file");
        options.ca_pem = (const uint8_t *)text_of(tls, "ca_pem");
        options.ca_pem_len = options.ca_pem == NULL ? 0 : strlen((const char *)options.ca_pem);
        options.cert_file = text_of(tls, "cert_file");
        options.key_file = text_of(tls, "key_file");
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
    options.drain_timeout = number(of, "drain_timeout", 0);
    options.has_drain_timeout = json_get(of->line, "drain_timeout") != NULL;
    name = text_of(of->line, "client_name");
    options.client_name = name;
    status = ticketing_broker_open(&options, &broker);
    free_all(addresses, options.address_count);
    free(domain);
    free(name);
    free((char *)options.ca_file);
    free((char *)options.cert_file);
    free((char *)options.key_file);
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

static void parse_options(call *of)
{
    const ticketing_campaign_options defaults = TICKETING_CAMPAIGN_OPTIONS_INIT;
    const ticketing_acquire_options hold = TICKETING_HOLD_OPTIONS_INIT;
    const char *limit = json_get(of->line, "limit");
    if (flag(of, "hold")) {
        of->options = hold;
    }
    of->options.size = sizeof of->options;
    of->options.wait = number(of, "wait", flag(of, "try") ? 0 : of->options.wait);
    of->options.lease = number(of, "lease", of->options.lease);
    of->options.min_remaining = number(of, "min_remaining", 0);
    of->options.hold_at_least = number(of, "hold_at_least", 0);
    of->options.limit = of->request.limit = limit == NULL ? 0 : strtoll(limit, NULL, 10);
    of->options.has_limit = limit != NULL;
    of->options.shared = flag(of, "shared");
    of->options.resolve = flag(of, "resolve");
    of->options.deadline = number(of, "deadline", 0);
    of->options.has_deadline = json_get(of->line, "deadline") != NULL;
    of->options.keep = number(of, "keep", 0);
    of->options.has_keep = json_get(of->line, "keep") != NULL;
    of->request.options = &of->options;
    of->campaign_options = defaults;
    of->campaign_options.wait = of->options.wait;
    of->campaign_options.has_wait = json_get(of->line, "wait") != NULL;
    of->campaign_options.lease = number(of, "lease", defaults.lease);
    of->campaign_options.deadline = of->options.deadline;
    of->campaign_options.has_deadline = of->options.has_deadline;
    of->request.campaign_options = &of->campaign_options;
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
        { "set_limit", TICKETING_OP_SET_LIMIT, "", "place" },
        { "campaign", TICKETING_OP_CAMPAIGN, "", "ticket" },
        { "elector", 0, "", "done" },
        { "term", 0, "", "ticket" },
        { "status", TICKETING_OP_STATUS, "", "status" },
        { "leader", TICKETING_OP_STATUS, "", "leader" },
        { "next", TICKETING_OP_WATCH, "", "leader" },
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
    if (request->operation == TICKETING_OP_WATCH) {
        request->operation = of->of->has_seen ? TICKETING_OP_WATCH : TICKETING_OP_STATUS;
        request->broker = of->of->request.broker;
        request->key = key_of(of->of, &request->key_len);
        request->token = of->of->seen;
    }
    if (flag(of, "loss_only")) {
        request->operation = TICKETING_OP_WAIT_LOSS_ONLY;
    }
    if (json_get(of->line, "value") != NULL) {
        request->value = json_text(json_get(of->line, "value"), &request->value_len);
    }
    parse_options(of);
}

/* The thread of a blocking call. */
static void *run_blocking(void *argument)
{
    call *of = argument;
    const ticketing_request *r = &of->request;
    ticketing_ticket ticket = { 0 };
    ticketing_key_status key_status = TICKETING_KEY_STATUS_INIT;
    uint32_t place, waiters;
    int status;
    switch (r->operation) {
    case TICKETING_OP_ACQUIRE:
        status = is_call(of, "acquire") || of->options.has_limit || of->options.shared
                     ? ticketing_acquire(r->broker, r->key, r->key_len, r->options, &ticket)
                     : ticketing_try_acquire(r->broker, r->key, r->key_len, of->options.lease, &ticket);
        break;
    case TICKETING_OP_CAMPAIGN:
        status = ticketing_campaign(r->broker, r->key, r->key_len, r->value, r->value_len, r->campaign_options, &ticket);
        break;
    case TICKETING_OP_STATUS:
        complete_query(of, ticketing_status(r->broker, r->key, r->key_len, &key_status), &key_status);
        return NULL;
    case TICKETING_OP_WATCH:
        complete_query(of, ticketing_watch(r->broker, r->key, r->key_len, r->token, &key_status), &key_status);
        return NULL;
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
    case TICKETING_OP_WAIT_LOSS_ONLY:
        status = ticketing_wait_loss_only(r->ticket);
        reply_loss(of, loss_reason(of, status == TICKETING_STALE_HANDLE ? TICKETING_OK : status));
        return NULL;
    default:
        CHECK(is_position(of));
        status = is_call(of, "place") ? ticketing_place(r->call, &place, &waiters)
                                      : ticketing_set_limit(r->call, r->limit, &place, &waiters);
        if (status == TICKETING_OK) {
            reply_place(of, place, waiters);
            return NULL;
        }
    }
    complete(of, status, ticket);
    return NULL;
}

static void lead(void *user_data, ticketing_ticket ticket)
{
    call *elector = user_data;
    elector->ticket = ticket;
    sem_post(&elector->term_started);
    sem_wait(&elector->may_return);
}

static int start_elector(call *of)
{
    const ticketing_request *r = &of->request;
    int status =
        ticketing_elector_open(r->broker, r->key, r->key_len, r->value, r->value_len, r->campaign_options, &of->elector);
    sem_init(&of->term_started, 0, 0);
    sem_init(&of->may_return, 0, 0);
    return status == TICKETING_OK ? ticketing_elector_start(of->elector, lead, of) : status;
}

/* The thread of a term or stop call. */
static void *wait_for_elector(void *argument)
{
    call *of = argument;
    if (is_call(of, "term")) {
        sem_wait(&of->of->term_started);
        of->ticket = of->of->ticket;
        reply_ticket(of);
    } else {
        OK(ticketing_elector_stop(of->of->elector, 600));
        reply(of, "done");
    }
    return NULL;
}

static void spawn(void *(*run)(void *), call *of)
{
    pthread_t thread;
    /* Not detached: with MinGW's pthreads, detaching a thread as it exits can corrupt the next one. */
    CHECK(pthread_create(&thread, NULL, run, of) == 0);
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
    case TICKETING_OP_CAMPAIGN:
        return ticketing_campaign_start(r->broker, r->key, r->key_len, r->value, r->value_len, r->campaign_options,
                                        complete, of, &of->call);
    case TICKETING_OP_STATUS: return ticketing_status_start(r->broker, r->key, r->key_len, complete_query, of, &of->call);
    case TICKETING_OP_WATCH:
        return ticketing_watch_start(r->broker, r->key, r->key_len, r->token, complete_query, of, &of->call);
    case TICKETING_OP_WAIT_LOST: return ticketing_wait_lost_start(r->ticket, on_lost, of, NULL);
    case TICKETING_OP_WAIT_LOSS_ONLY: return ticketing_wait_loss_only_start(r->ticket, on_lost, of, NULL);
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
        } else if (is_call(of, "lost")) {
            on_lost(of, event.status, event.ticket);
        } else if (of->request.operation == TICKETING_OP_STATUS || of->request.operation == TICKETING_OP_WATCH) {
            ticketing_key_status status = { sizeof status, event.holders, event.waiters, event.token, "", event.value_len };
            memcpy(status.value, event.value, sizeof status.value);
            complete_query(of, event.status, &status);
        } else if (is_position(of) && event.status == TICKETING_OK) {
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
        reply_connections(of);
    } else if (is_call(of, "watch")) {
        reply(of, "done");
    } else if (is_call(of, "elector")) {
        complete(of, start_elector(of), none);
    } else if (is_call(of, "term") || is_call(of, "stop")) {
        spawn(wait_for_elector, of);
    } else if (is_call(of, "exit") && is_call(of->of, "term")) {
        sem_post(&of->of->of->may_return);
        reply(of, "done");
    } else if (is_call(of, "fail")) {
        reply(of, "inexpressible"); /* the library runs no block, so it cannot see one fail */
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
        reply_remaining(of);
    } else if (is_call(of, "keep")) {
        status = form == QUEUE ? submit(of)
                               : ticketing_keep(r->ticket, r->seconds, form == CALLBACKS ? on_keep_stopped : NULL, of);
        of->of->is_kept |= status == TICKETING_OK;
        complete(of, status, none);
    } else if (form == BLOCKING && (is_call(of, "cancel") || is_position(of))) {
        reply(of, "inexpressible");
    } else if (r->operation == TICKETING_OP_RELEASE && flag(of->of, "hold")) {
        reply(of, "inexpressible"); /* a release frees the handle, and so ends the block */
    } else if (form == BLOCKING) {
        spawn(run_blocking, of);
    } else if (r->operation == TICKETING_OP_WAIT_LOST && of->of->is_kept) {
        wait_for_end(of);
    } else if (is_call(of, "cancel")) {
        ticketing_cancel(r->call); /* it may have completed */
        reply(of, "done");
    } else if ((status = form == QUEUE ? submit(of) : start(of)) != TICKETING_OK) {
        if (is_call(of, "lost") && status == TICKETING_STALE_HANDLE) {
            reply_loss(of, NULL);
        } else if (is_call(of, "lost") && form == CALLBACKS && status == TICKETING_CLOSED) {
            /* A closed client has no thread to run a callback. */
            reply_loss(of, loss_reason(of, (flag(of, "loss_only") ? ticketing_loss_only : ticketing_is_lost)(r->ticket)));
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
    ticketing_queue logs;
    CHECK(argc == 2);
    /* Keeps warnings out of the verdict. */
    OK(ticketing_queue_open(&logs));
    OK(ticketing_queue_subscribe_logs(logs, TICKETING_LOG_ERROR));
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
        if (calls[i].line != NULL && is_block(&calls[i])) {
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
