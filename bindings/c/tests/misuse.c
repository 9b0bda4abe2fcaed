/* Every misuse of the API returns an error status. Usage: misuse ADDRESS */
#include "check.h"

#include <glob.h>
#include <math.h>
#include <limits.h>

/* These calls are rejected before anything is sent. */
static void null_and_zero(ticketing_broker broker)
{
    ticketing_broker no_broker = { 0 };
    ticketing_ticket no_ticket = { 0 }, ticket;
    ticketing_call no_call = { 0 };
    ticketing_uncertain no_uncertain = { 0 };
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_grant grant = TICKETING_GRANT_INIT;
    const char *null_address[1] = { NULL };
    uint32_t number;
    size_t length;
    completion result = COMPLETION_INIT;

    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_broker_open(NULL, &broker));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_broker_open(&options, NULL));
    options.address_count = 1;
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_broker_open(&options, &no_broker));
    options.addresses = null_address;
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_broker_open(&options, &no_broker));
    options.address_count = (size_t)-1;
    EXPECT(TICKETING_INVALID_INPUT, ticketing_broker_open(&options, &no_broker));
    options.address_count = 0;
    options.secret_len = 20;
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_broker_open(&options, &no_broker));
    CHECK(no_broker.id == 0);

    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_acquire(no_broker, "k", 1, NULL, &ticket));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_acquire(broker, NULL, 0, NULL, &ticket));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_acquire(broker, NULL, 1, NULL, &ticket));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_acquire(broker, "k", 1, NULL, NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_try_acquire(no_broker, "k", 1, 1, &ticket));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_try_acquire(broker, "k", 1, 1, NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_acquire_start(no_broker, "k", 1, NULL, on_complete, &result, NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_acquire_start(broker, "k", 1, NULL, NULL, &result, NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_release(no_ticket));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_release_start(no_ticket, on_complete, &result, NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_release_token(broker, NULL, 3, 1));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_release_token_start(broker, "k", 1, 1, NULL, &result, NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_ticket_info(no_ticket, &grant));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_ticket_check(no_ticket));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_renew(no_ticket, 10));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_renew_start(no_ticket, 10, on_complete, &result, NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_keep(no_ticket, 10, on_complete, &result));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_is_lost(no_ticket));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_ticket_detach(no_ticket, &grant));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_cancel(no_call));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_place(no_call, &number, &number));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_verify(no_uncertain, 1, &ticket));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_verify_start(no_uncertain, 1, on_complete, &result, NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_uncertain_keep(NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_last_error(NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_wait_ready(no_broker, 1));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_broker_close(no_broker));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_connections(broker, NULL, 0, NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_connections(broker, NULL, 4096, &length));
    OK(ticketing_broker_free(no_broker));
    OK(ticketing_ticket_free(no_ticket));
    OK(ticketing_uncertain_free(no_uncertain));
    CHECK(result.calls == 0);
}

static void stale(int count, char **addresses)
{
    ticketing_broker broker = open_broker(count, addresses);
    ticketing_ticket ticket, bogus = { 0xdeadbeefdeadbeefULL };
    ticketing_broker bogus_broker = { UINT64_MAX };
    ticketing_call bogus_call = { INT64_MAX };
    ticketing_uncertain bogus_uncertain = { UINT64_MAX - 1 };
    ticketing_grant grant = TICKETING_GRANT_INIT;
    completion result = COMPLETION_INIT;

    OK(ticketing_acquire(broker, "stale", 5, NULL, &ticket));
    OK(ticketing_release(ticket));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_release(ticket));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_ticket_free(ticket));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_ticket_info(ticket, &grant));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_ticket_check(ticket));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_ticket_detach(ticket, &grant));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_release_start(ticket, on_complete, &result, NULL));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_renew(ticket, 10));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_renew_start(ticket, 10, on_complete, &result, NULL));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_keep(ticket, 10, on_complete, &result));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_is_lost(ticket));
    OK(ticketing_acquire(broker, "stale", 5, NULL, &ticket));
    OK(ticketing_ticket_free(ticket));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_ticket_free(ticket));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_release(bogus));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_cancel(bogus_call));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_uncertain_free(bogus_uncertain));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_broker_free(bogus_broker));

    /* A handle of another kind. */
    ticket.id = broker.id;
    EXPECT(TICKETING_STALE_HANDLE, ticketing_release(ticket));

    /* A ticket handle outlives its client, but its lock is released. */
    OK(ticketing_acquire(broker, "outlives", 8, NULL, &ticket));
    OK(ticketing_broker_close(broker));
    OK(ticketing_broker_close(broker));
    EXPECT(TICKETING_CLOSED, ticketing_acquire(broker, "k", 1, NULL, &bogus));
    EXPECT(TICKETING_CLOSED, ticketing_acquire_start(broker, "k", 1, NULL, on_complete, &result, NULL));
    OK(ticketing_broker_free(broker));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_broker_free(broker));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_broker_close(broker));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_acquire(broker, "k", 1, NULL, &bogus));
    OK(ticketing_ticket_info(ticket, &grant));
    CHECK(grant.remaining == 0 && strcmp(grant.key, "outlives") == 0);
    EXPECT(TICKETING_CLOSED, ticketing_renew(ticket, 10));
    EXPECT(TICKETING_CLOSED, ticketing_renew_start(ticket, 10, on_complete, &result, NULL));
    EXPECT(TICKETING_CLOSED, ticketing_keep(ticket, 10, on_complete, &result));
    EXPECT(TICKETING_CLOSED, ticketing_keep(ticket, 10, NULL, NULL));
    EXPECT(TICKETING_CLOSED, ticketing_release(ticket));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_release(ticket));
    CHECK(result.calls == 0);
}

static void keys(ticketing_broker broker)
{
    ticketing_ticket ticket;
    char *exact = malloc(3);
    char long_key[129];
    memcpy(exact, "abc", 3); /* no NUL, so an over-read is detected */
    OK(ticketing_acquire(broker, exact, 3, NULL, &ticket));
    OK(ticketing_release(ticket));
    free(exact);
    memset(long_key, 'k', sizeof long_key);
    OK(ticketing_acquire(broker, long_key, 128, NULL, &ticket));
    {
        ticketing_grant grant = TICKETING_GRANT_INIT;
        OK(ticketing_ticket_info(ticket, &grant));
        CHECK(strlen(grant.key) == 128);
    }
    OK(ticketing_release(ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, long_key, 129, NULL, &ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, "", 0, NULL, &ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, "k", (size_t)-1, NULL, &ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, "two words", 9, NULL, &ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, "line\n", 5, NULL, &ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, "\xff", 1, NULL, &ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_release_token(broker, "\xc0\xaf", 2, 1));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_release_token(broker, "k", 129, 1));
    CHECK(ticket.id == 0);
}

static void times(ticketing_broker broker)
{
    static const double invalid[] = { -1, -0.001, 1e300, 86401 };
    const double leases[] = { 0, 250.1, 251, 1e300, -1, (double)NAN, (double)INFINITY };
    completion result = COMPLETION_INIT;
    ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS_INIT;
    ticketing_ticket ticket;
    size_t i;
    for (i = 0; i < 6; i++) {
        double bad = i < 4 ? invalid[i] : i == 4 ? (double)NAN : (double)INFINITY;
        ticketing_acquire_options wait = options, lease = options, least = options;
        wait.wait = lease.lease = least.min_remaining = bad;
        EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, "k", 1, &wait, &ticket));
        EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, "k", 1, &lease, &ticket));
        EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, "k", 1, &least, &ticket));
        EXPECT(TICKETING_INVALID_INPUT, ticketing_try_acquire(broker, "k", 1, bad, &ticket));
    }
    EXPECT(TICKETING_INVALID_INPUT, ticketing_try_acquire(broker, "k", 1, 0, &ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_try_acquire(broker, "k", 1, 251, &ticket));
    OK(ticketing_acquire(broker, "k", 1, NULL, &ticket));
    for (i = 0; i < sizeof leases / sizeof leases[0]; i++) {
        EXPECT(TICKETING_INVALID_INPUT, ticketing_renew(ticket, leases[i]));
        CHECK(strstr(ticketing_last_message(), "lease") != NULL);
    }
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_renew_start(ticket, 10, NULL, &result, NULL));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_is_lost(ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_keep(ticket, (double)NAN, on_complete, &result));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_keep(ticket, -1, on_complete, &result));
    OK(ticketing_keep(ticket, 1e300, NULL, NULL));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_keep(ticket, 10, on_complete, &result));
    CHECK(strstr(ticketing_last_message(), "already has a time limit") != NULL);
    OK(ticketing_release(ticket));
    CHECK(result.calls == 0);
    EXPECT(TICKETING_INVALID_INPUT, ticketing_wait_ready(broker, (double)NAN));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_wait_ready(broker, -1));
}

/* A client is ready after its first connection, but the status JSON changes until all are up. */
static void wait_until_all_lead(ticketing_broker broker)
{
    char text[4096];
    size_t length;
    double until = now() + 20;
    do {
        CHECK(now() < until);
        pause_ms(1);
        OK(ticketing_connections(broker, text, sizeof text, &length));
    } while (strstr(text, "\"leads\":null") != NULL);
}

static void sizes(ticketing_broker broker, char *address)
{
    /* A struct from a hypothetical later header version. */
    struct larger {
        ticketing_acquire_options known;
        double more;
    } larger = { TICKETING_ACQUIRE_OPTIONS_INIT, 0 };
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_acquire_options small = TICKETING_ACQUIRE_OPTIONS_INIT;
    ticketing_grant grant = TICKETING_GRANT_INIT;
    ticketing_error error = TICKETING_ERROR_INIT;
    ticketing_broker other;
    ticketing_ticket ticket;
    char *addresses[1];
    size_t i, length, bad[] = { 0, 1, 8, 31, SIZE_MAX, 1 << 20 };
    char buffer[1];

    for (i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        small.size = bad[i];
        EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, "k", 1, &small, &ticket));
        options.size = bad[i];
        EXPECT(TICKETING_INVALID_INPUT, ticketing_broker_open(&options, &other));
        error.size = bad[i];
        EXPECT(TICKETING_INVALID_INPUT, ticketing_last_error(&error));
    }
    addresses[0] = address;
    options.size = sizeof options;
    options.addresses = (const char *const *)addresses;
    options.address_count = 1;
    options.abi_version = TICKETING_ABI_VERSION + 1;
    EXPECT(TICKETING_INVALID_INPUT, ticketing_broker_open(&options, &other));
    options.abi_version = TICKETING_ABI_VERSION;
    options.ca_file = "/nowhere/ca.pem";
    EXPECT(TICKETING_INVALID_INPUT, ticketing_broker_open(&options, &other));
    options.tls = 1;
    EXPECT(TICKETING_TLS, ticketing_broker_open(&options, &other));
    CHECK(other.id == 0);

    larger.known.size = sizeof larger;
    OK(ticketing_acquire(broker, "larger", 6, &larger.known, &ticket));
    grant.size = 8;
    EXPECT(TICKETING_INVALID_INPUT, ticketing_ticket_info(ticket, &grant));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_ticket_detach(ticket, &grant));
    OK(ticketing_release(ticket));
    larger.more = 1;
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, "larger", 6, &larger.known, &ticket));

    wait_until_all_lead(broker);
    EXPECT(TICKETING_BUFFER_TOO_SMALL, ticketing_connections(broker, NULL, 0, &length));
    buffer[0] = 'x';
    EXPECT(TICKETING_BUFFER_TOO_SMALL, ticketing_connections(broker, buffer, 1, &length));
    CHECK(buffer[0] == 'x');
    {
        char *exact = malloc(length + 1);
        OK(ticketing_connections(broker, exact, length + 1, &length));
        CHECK(strlen(exact) == length && exact[0] == '[' && strstr(exact, address) != NULL);
        EXPECT(TICKETING_BUFFER_TOO_SMALL, ticketing_connections(broker, exact, length, &length));
        free(exact);
    }
    CHECK(ticketing_abi_version() == TICKETING_ABI_VERSION);
    CHECK(strcmp(ticketing_version(), TICKETING_VERSION) == 0);
}

/* Which functions are allowed in a callback. */
typedef struct callback_context {
    ticketing_broker broker;
    completion done;
    completion second;
} callback_context;

static void call_api_in_callback(void *user_data, int status, ticketing_ticket ticket)
{
    callback_context *in = user_data;
    ticketing_grant grant = TICKETING_GRANT_INIT;
    ticketing_ticket other;
    ticketing_uncertain uncertain;
    size_t length;
    OK(status);
    OK(ticketing_ticket_info(ticket, &grant));
    OK(ticketing_ticket_check(ticket));
    EXPECT(TICKETING_WOULD_DEADLOCK, ticketing_acquire(in->broker, "in", 2, NULL, &other));
    EXPECT(TICKETING_WOULD_DEADLOCK, ticketing_try_acquire(in->broker, "in", 2, 1, &other));
    EXPECT(TICKETING_WOULD_DEADLOCK, ticketing_wait_ready(in->broker, 1));
    EXPECT(TICKETING_WOULD_DEADLOCK, ticketing_release_token(in->broker, "in", 2, grant.token));
    EXPECT(TICKETING_WOULD_DEADLOCK, ticketing_release(ticket));
    EXPECT(TICKETING_WOULD_DEADLOCK, ticketing_renew(ticket, 10));
    OK(ticketing_keep(ticket, 10, NULL, NULL));
    OK(ticketing_is_lost(ticket));
    EXPECT(TICKETING_BUFFER_TOO_SMALL, ticketing_connections(in->broker, NULL, 0, &length));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_uncertain_keep(&uncertain));
    /* The ticket is still valid, and non-blocking calls are allowed. */
    OK(ticketing_acquire_start(in->broker, "second", 6, NULL, on_complete, &in->second, NULL));
    OK(ticketing_release_start(ticket, on_complete, &in->done, NULL));
}

static void close_in_callback(void *user_data, int status, ticketing_ticket ticket)
{
    callback_context *in = user_data;
    OK(status);
    OK(ticketing_ticket_free(ticket));
    OK(ticketing_broker_close(in->broker));
    OK(ticketing_broker_free(in->broker));
    on_complete(&in->done, status, ticket);
}

static void callbacks(int count, char **addresses)
{
    callback_context in = { { 0 }, COMPLETION_INIT, COMPLETION_INIT };
    callback_context last = { { 0 }, COMPLETION_INIT, COMPLETION_INIT };
    in.broker = open_broker(count, addresses);
    OK(ticketing_acquire_start(in.broker, "first", 5, NULL, call_api_in_callback, &in, NULL));
    OK(wait_for_status(&in.done));
    OK(wait_for_status(&in.second));
    OK(ticketing_release(in.second.ticket));
    last.broker = in.broker;
    OK(ticketing_acquire_start(in.broker, "first", 5, NULL, close_in_callback, &last, NULL));
    OK(wait_for_status(&last.done));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_broker_free(in.broker));
}

static void errors(ticketing_broker broker)
{
    ticketing_error error = TICKETING_ERROR_INIT;
    int status;
    EXPECT(TICKETING_NOT_HELD, ticketing_release_token(broker, "nobody", 6, UINT64_MAX));
    OK(ticketing_last_error(&error));
    CHECK(error.status == TICKETING_NOT_HELD && error.has_token && error.token == UINT64_MAX);
    CHECK(!error.has_owner && !error.may_have_released);
    CHECK(strcmp(error.key, "nobody") == 0 && strstr(error.message, "not held") != NULL);
    EXPECT(TICKETING_NOT_HELD, ticketing_release_token(broker, "nobody", 6, 9007199254740993ULL));
    OK(ticketing_last_error(&error));
    CHECK(error.token == 9007199254740993ULL);
    for (status = -1000; status < 1000; status++) {
        CHECK(strlen(ticketing_strerror(status)) > 0 && strlen(ticketing_status_name(status)) > 0);
    }
    CHECK(ticketing_strerror(INT_MIN) != NULL && ticketing_strerror(INT_MAX) != NULL);
}

static void *no_failure_yet(void *unused)
{
    ticketing_error error = TICKETING_ERROR_INIT;
    ticketing_uncertain uncertain;
    CHECK(strcmp(ticketing_last_message(), "") == 0);
    OK(ticketing_last_error(&error));
    CHECK(error.status == TICKETING_OK && error.key == NULL && error.message[0] == '\0');
    EXPECT(TICKETING_INVALID_INPUT, ticketing_uncertain_keep(&uncertain));
    return unused;
}

/* A client closed from a callback releases its lock and memory in the background. */
static void wait_for_background_threads(void)
{
    glob_t threads;
    size_t count;
    double until = now() + 20;
    do {
        CHECK(now() < until);
        pause_ms(1);
        CHECK(glob("/proc/self/task/*", 0, NULL, &threads) == 0);
        count = threads.gl_pathc;
        globfree(&threads);
    } while (count > 1);
}

int main(int argc, char **argv)
{
    ticketing_broker broker = open_broker(argc - 1, argv + 1);
    pthread_t thread;
    null_and_zero(broker);
    stale(argc - 1, argv + 1);
    keys(broker);
    times(broker);
    sizes(broker, argv[1]);
    callbacks(argc - 1, argv + 1);
    errors(broker);
    pthread_create(&thread, NULL, no_failure_yet, NULL);
    pthread_join(thread, NULL);
    OK(ticketing_broker_free(broker));
    wait_for_background_threads();
    puts("ok");
    return 0;
}
