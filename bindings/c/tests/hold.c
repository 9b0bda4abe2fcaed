/* The parts of a hold and of from_env that belong to the C layer. Usage: hold ADDRESS */
#include "check.h"

static const ticketing_acquire_options hold_options = TICKETING_HOLD_OPTIONS_INIT;
static ticketing_broker broker;
static char servers[128];

static ticketing_ticket hold(const char *key)
{
    ticketing_ticket ticket;
    OK(ticketing_acquire(broker, key, strlen(key), &hold_options, &ticket));
    return ticket;
}

static void expect_invalid(ticketing_broker_options options, const char *words)
{
    ticketing_broker none;
    EXPECT(TICKETING_INVALID_INPUT, ticketing_broker_open(&options, &none));
    CHECK(strstr(ticketing_last_message(), words) != NULL);
}

static void open_from_the_environment(void)
{
    const char *environment[] = { "", "NO_VALUE", "OTHER=\xff=", NULL, NULL }, *address = "127.0.0.1:1";
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT, changed;
    options.environment = environment;
    expect_invalid(options, "from_env is 0");
    options.from_env = 1;
    expect_invalid(options, "TICKETING_SERVERS is not set");
    environment[3] = servers;
#define REJECTS(change, words) (changed = options, change, expect_invalid(changed, words))
    REJECTS((changed.addresses = &address, changed.address_count = 1), "addresses");
    REJECTS((changed.secret = (const uint8_t *)"s", changed.secret_len = 1), "secret");
    REJECTS(changed.reserved = (const uint8_t *)"s", "in secret and secret_len");
    REJECTS(changed.reserved_len = 1, "in secret and secret_len");
    REJECTS(changed.secret_file = "secret", "secret");
    REJECTS(changed.tls = 1, "TLS");
    REJECTS(changed.has_expect_domain = 1, "domain");
    REJECTS(changed.client_name = "name", "client name");
    REJECTS(changed.drain_timeout = -1, "drain_timeout");
    OK(ticketing_broker_open(&options, &broker));
    OK(ticketing_wait_ready(broker, 20));
    OK(ticketing_broker_free(broker));

    options.environment = NULL;
    OK(ticketing_broker_open(&options, &broker));
}

static void reserved_field_must_be_0(void)
{
    ticketing_acquire_options options = hold_options;
    ticketing_ticket none;
    options.reserved = 1;
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire(broker, "k", 1, &options, &none));
    CHECK(strstr(ticketing_last_message(), "reserved must be 0") != NULL);
}

static void exit_and_release_report_a_loss(void)
{
    int (*const ends[])(ticketing_ticket) = { ticketing_ticket_exit, ticketing_release };
    int i;
    for (i = 0; i < 4; i++) {
        ticketing_grant grant = TICKETING_GRANT_INIT;
        ticketing_error error = TICKETING_ERROR_INIT;
        ticketing_ticket ticket = hold("lost");
        OK(ticketing_is_lost(ticket)); /* only a block is monitored */
        OK(ticketing_ticket_info(ticket, &grant));
        OK(ticketing_release_token(broker, "lost", 4, grant.token));
        if (i >= 2) { /* the client knows of the loss before the end */
            EXPECT(TICKETING_NOT_HELD, ticketing_renew(ticket, 30));
        }
        EXPECT(TICKETING_NOT_HELD, ends[i % 2](ticket));
        OK(ticketing_last_error(&error));
        CHECK(error.loss_reason != NULL);
        EXPECT(TICKETING_STALE_HANDLE, ticketing_ticket_free(ticket));
    }
}

/* The lease outlasts each wait, so only a release lets the next hold start. */
static void every_end_releases(void)
{
    int (*const ends[])(ticketing_ticket) = {
        ticketing_ticket_free, ticketing_ticket_abandon, ticketing_release, ticketing_ticket_exit,
    };
    ticketing_acquire_options options = hold_options;
    ticketing_ticket ticket, none;
    int i;
    options.lease = 250;
    for (i = 0; i < 5; i++) {
        OK(ticketing_acquire(broker, "ends", 4, &options, &ticket));
        /* A nested block leaves the lock to the hold. */
        OK(ticketing_ticket_enter(ticket));
        OK(ticketing_ticket_exit(ticket));
        EXPECT(TICKETING_TIMEOUT, ticketing_try_acquire(broker, "ends", 4, 1, &none));
        OK(ends[i % 4](ticket));
    }
}

static void detach_is_rejected(void)
{
    ticketing_grant grant = TICKETING_GRANT_INIT;
    ticketing_ticket ticket = hold("detach");
    size_t count;
    EXPECT(TICKETING_INVALID_INPUT, ticketing_ticket_detach(ticket, &grant));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_ticket_detach_all(ticket, &grant, 1, &count));
    CHECK(!ticketing_should_stop(ticket) && ticketing_ticket_remaining(ticket) > 0);
    OK(ticketing_ticket_exit(ticket));
    CHECK(ticketing_ticket_remaining(ticket) == 0);
}

/* Returns the status of an operation on slots, and frees its error. */
static int execute(ticketing_request *request, int operation, int mode, ticketing_event *event)
{
    int status;
    request->operation = operation;
    request->mode = mode;
    status = ticketing_execute(request, event);
    OK(ticketing_details_free(event->details));
    return status;
}

static void expect_event(ticketing_queue queue, uint64_t tag, int kind)
{
    ticketing_event event = TICKETING_EVENT_INIT;
    size_t count;
    OK(ticketing_queue_take(queue, 30, &event, 1, &count));
    CHECK(count == 1 && event.tag == tag && event.kind == kind);
}

static void slots_reject_misuse_and_outlast_their_queue(void)
{
    ticketing_request request = TICKETING_REQUEST_INIT;
    ticketing_event event = TICKETING_EVENT_INIT;
    ticketing_grant grant = TICKETING_GRANT_INIT;
    int operation;
    for (operation = TICKETING_OP_SLOTS_OPEN; operation <= TICKETING_OP_SLOT_FREE; operation++) {
        EXPECT(TICKETING_NULL_ARGUMENT, execute(&request, operation, 0, &event));
    }
    OK(ticketing_queue_open(&request.queue));
    OK(execute(&request, TICKETING_OP_SLOTS_OPEN, 0, &event));
    request.slots = event.slots;
    request.broker = broker;
    request.key = "slot";
    request.key_len = 4;
    request.options = &hold_options;
    request.tag = request.target = UINT64_MAX;
    EXPECT(TICKETING_INVALID_INPUT, execute(&request, TICKETING_OP_SLOT_CLAIM, 1, &event));
    request.operation = TICKETING_OP_ACQUIRE;
    EXPECT(TICKETING_INVALID_INPUT, ticketing_submit(request.queue, &request, NULL, NULL));
    OK(execute(&request, TICKETING_OP_ACQUIRE, 0, &event));
    expect_event(request.queue, UINT64_MAX, TICKETING_EVENT_COMPLETED);
    OK(execute(&request, TICKETING_OP_SLOT_CLAIM, 1, &event));
    CHECK(event.lock_count == 1 && event.ticket.id == 0);
    request.grants = &grant;
    EXPECT(TICKETING_BUFFER_TOO_SMALL, execute(&request, TICKETING_OP_SLOT_INFO, 0, &event));
    EXPECT(TICKETING_INVALID_INPUT, execute(&request, TICKETING_OP_SLOT_END, 4, &event));
    OK(execute(&request, TICKETING_OP_SLOT_REQUEST_STOP, 0, &event));
    expect_event(request.queue, UINT64_MAX, TICKETING_EVENT_SIGNAL);

    OK(ticketing_queue_free(request.queue));
    EXPECT(TICKETING_LOST, execute(&request, TICKETING_OP_SLOT_SIGNAL, 0, &event));
    request.tag = 0;
    OK(execute(&request, TICKETING_OP_SLOT_END, TICKETING_END_RETURNED, &event));
    OK(execute(&request, TICKETING_OP_SLOTS_FREE, 0, &event));
    EXPECT(TICKETING_STALE_HANDLE, execute(&request, TICKETING_OP_SLOT_SIGNAL, 0, &event));
    OK(ticketing_ticket_exit(hold("slot")));
}

static void late_grant_is_renewed_before_its_event(void)
{
    ticketing_request request = TICKETING_REQUEST_INIT;
    ticketing_event event = TICKETING_EVENT_INIT;
    ticketing_grant grant = TICKETING_GRANT_INIT;
    ticketing_acquire_options options = hold_options;
    struct timespec stall = { 5, 100000000 };
    ticketing_queue queue;
    size_t count = 0;
    OK(ticketing_queue_open(&queue));
    options.lease = 10;
    request.operation = TICKETING_OP_ACQUIRE;
    request.broker = broker;
    request.key = "late";
    request.key_len = 4;
    request.options = &options;
    request.tag = 7;
    OK(ticketing_submit(queue, &request, NULL, NULL));
    pause_ms(1000);
    options.lease = 100;
    request.key = "next";
    request.tag = 8;
    OK(ticketing_submit(queue, &request, NULL, NULL));
    CHECK(nanosleep(&stall, NULL) == 0);
    /* An edge-triggered reader stops at a count of 0, so the renewal must not hide the event behind it. */
    OK(ticketing_queue_take(queue, 0, &event, 1, &count));
    CHECK(count == 1 && event.tag == 8);
    OK(ticketing_ticket_exit(event.ticket));
    do {
        OK(ticketing_queue_take(queue, 30, &event, 1, &count));
    } while (count == 0);
    CHECK(event.tag == 7 && event.status == TICKETING_OK);
    OK(ticketing_ticket_info(event.ticket, &grant));
    CHECK(grant.remaining > 4);
    OK(ticketing_ticket_exit(event.ticket));
    OK(ticketing_queue_free(queue));
}

int main(int argc, char **argv)
{
    CHECK(argc == 2);
    snprintf(servers, sizeof servers, "TICKETING_SERVERS=%s", argv[1]);
    CHECK(putenv(servers) == 0);
    open_from_the_environment();
    reserved_field_must_be_0();
    exit_and_release_report_a_loss();
    every_end_releases();
    detach_is_rejected();
    slots_reject_misuse_and_outlast_their_queue();
    late_grant_is_renewed_before_its_event();
    OK(ticketing_broker_free(broker));
    return 0;
}
