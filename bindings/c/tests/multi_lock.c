/* Multi-lock acquire. Usage: multi_lock ADDRESS... */
#include "check.h"

enum { MAX_KEYS = 256 };

static ticketing_broker broker;

static int is_free(const char *key)
{
    ticketing_ticket ticket;
    int status = ticketing_try_acquire(broker, key, strlen(key), 10, &ticket);
    if (status == TICKETING_OK) {
        OK(ticketing_release(ticket));
    }
    return status == TICKETING_OK;
}

static void wait_until_free(const char *key)
{
    double until = now() + 20;
    while (!is_free(key)) {
        CHECK(now() < until);
        pause_ms(5);
    }
}

/* The maximum number of keys is acquired in byte order, whatever the argument order. */
static void max_keys_in_byte_order(void)
{
    char names[MAX_KEYS][16];
    const char *keys[MAX_KEYS];
    ticketing_grant grants[MAX_KEYS + 1] = { TICKETING_GRANT_INIT }, grant = TICKETING_GRANT_INIT;
    ticketing_ticket ticket;
    size_t count, i;
    for (i = 0; i < MAX_KEYS; i++) {
        sprintf(names[i], "all:%03d", MAX_KEYS - 1 - (int)i);
        keys[i] = names[i];
    }
    OK(ticketing_acquire_all(broker, keys, NULL, MAX_KEYS, NULL, &ticket));
    CHECK(!is_free("all:000") && !is_free("all:255"));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_ticket_info(ticket, &grant));
    CHECK(strstr(ticketing_last_message(), "256 locks") != NULL);
    EXPECT(TICKETING_INVALID_INPUT, ticketing_ticket_detach(ticket, &grant));
    EXPECT(TICKETING_BUFFER_TOO_SMALL, ticketing_ticket_info_all(ticket, grants, MAX_KEYS - 1, &count));
    CHECK(count == MAX_KEYS && grants[0].token == 0);
    EXPECT(TICKETING_BUFFER_TOO_SMALL, ticketing_ticket_info_all(ticket, NULL, 0, &count));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_ticket_info_all(ticket, NULL, MAX_KEYS, &count));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_ticket_info_all(ticket, grants, MAX_KEYS, NULL));
    OK(ticketing_renew(ticket, 120));
    OK(ticketing_ticket_check(ticket));
    OK(ticketing_ticket_info_all(ticket, grants, MAX_KEYS + 1, &count));
    CHECK(count == MAX_KEYS && grants[MAX_KEYS].token == 0);
    for (i = 0; i < MAX_KEYS; i++) {
        CHECK(strcmp(grants[i].key, names[MAX_KEYS - 1 - i]) == 0);
        CHECK(grants[i].remaining > 100 && grants[i].has_domain && grants[i].size == sizeof grant);
        CHECK(i == 0 || grants[i].token > grants[i - 1].token);
    }
    OK(ticketing_release(ticket));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_release(ticket));
    CHECK(is_free("all:000") && is_free("all:255"));
}

/* The functions for a single lock accept a set of one. */
static void set_of_one(void)
{
    const char *keys[] = { "one" };
    ticketing_grant grants[1] = { TICKETING_GRANT_INIT };
    ticketing_ticket ticket;
    OK(ticketing_acquire_all(broker, keys, NULL, 1, NULL, &ticket));
    OK(ticketing_ticket_info(ticket, grants));
    OK(ticketing_release(ticket));
}

/* Explicit key lengths, auto-renewal and detach. */
static void keep_and_detach(void)
{
    const char *keys[] = { "data:2 and more", "data:1" };
    size_t lens[] = { 6, 6 }, count;
    ticketing_grant grants[2] = { TICKETING_GRANT_INIT };
    ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS_INIT;
    ticketing_ticket ticket;
    completion lost = COMPLETION_INIT;
    OK(ticketing_acquire_all(broker, keys, lens, 2, &options, &ticket));
    OK(ticketing_keep(ticket, 60, on_complete, &lost));
    OK(ticketing_is_lost(ticket));
    OK(ticketing_ticket_detach_all(ticket, grants, 2, &count));
    OK(wait_for_status(&lost));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_ticket_detach_all(ticket, grants, 2, &count));
    OK(ticketing_release_token(broker, "data:1", 6, grants[0].token));
    OK(ticketing_release_token(broker, "data:2", 6, grants[1].token));
}

/* A started acquire has no queue position, and can be cancelled. */
static void callbacks(void)
{
    const char *keys[] = { "none:1", "none:2", "none:3" };
    ticketing_ticket held;
    ticketing_call call;
    completion done = COMPLETION_INIT, second = COMPLETION_INIT;
    uint32_t place, waiters;
    OK(ticketing_acquire(broker, keys[2], 6, NULL, &held));
    OK(ticketing_acquire_all_start(broker, keys, NULL, 3, NULL, on_complete, &done, &call));
    while (is_free(keys[1])) {
        pause_ms(1);
    }
    EXPECT(TICKETING_INVALID_INPUT, ticketing_place(call, &place, &waiters));
    OK(ticketing_cancel(call));
    EXPECT(TICKETING_CANCELLED, wait_for_status(&done));
    wait_until_free(keys[0]);
    wait_until_free(keys[1]);

    OK(ticketing_acquire_all_start(broker, keys, NULL, 3, NULL, on_complete, &second, NULL));
    OK(ticketing_release(held));
    OK(wait_for_status(&second));
    OK(ticketing_ticket_free(second.ticket));
    wait_until_free(keys[0]);
    wait_until_free(keys[2]);
}

/* A release reports every lock that was no longer held. */
static void not_held(void)
{
    const char *keys[] = { "not:1", "not:2", "not:3" };
    ticketing_grant grants[3] = { TICKETING_GRANT_INIT };
    ticketing_error error = TICKETING_ERROR_INIT;
    ticketing_ticket ticket;
    size_t count;
    OK(ticketing_acquire_all(broker, keys, NULL, 3, NULL, &ticket));
    OK(ticketing_ticket_info_all(ticket, grants, 3, &count));
    OK(ticketing_release_token(broker, keys[1], 5, grants[1].token));
    OK(ticketing_release_token(broker, keys[2], 5, grants[2].token));
    EXPECT(TICKETING_NOT_HELD, ticketing_release(ticket));
    CHECK(strstr(ticketing_last_message(), keys[2]) != NULL);
    OK(ticketing_last_error(&error));
    CHECK(error.others == 1 && error.token == grants[1].token && strcmp(error.key, keys[1]) == 0);
    OK(ticketing_last_other(0, &error));
    CHECK(error.status == TICKETING_NOT_HELD && error.others == 0);
    CHECK(error.token == grants[2].token && strcmp(error.key, keys[2]) == 0);
    CHECK(is_free(keys[0]));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_last_other(1, &error));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_last_other(SIZE_MAX, &error));
}

/* Invalid arguments are rejected without out-of-bounds reads. */
static void invalid_arguments(void)
{
    const char *twice[] = { "a", "b", "a" }, *missing[] = { "a", NULL }, *empty[] = { "a", "" };
    const char *broken[] = { "a", "\xff" };
    size_t huge[] = { 1, SIZE_MAX };
    ticketing_ticket ticket;
    completion done = COMPLETION_INIT;
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire_all(broker, NULL, NULL, 0, NULL, &ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire_all(broker, twice, NULL, SIZE_MAX, NULL, &ticket));
    CHECK(strstr(ticketing_last_message(), "keys") != NULL);
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire_all(broker, empty, NULL, 2, NULL, &ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire_all(broker, broken, NULL, 2, NULL, &ticket));
    CHECK(strstr(ticketing_last_message(), "keys[1]") != NULL);
    EXPECT(TICKETING_INVALID_INPUT, ticketing_acquire_all(broker, broken, huge, 2, NULL, &ticket));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_acquire_all(broker, NULL, NULL, 2, NULL, &ticket));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_acquire_all(broker, missing, NULL, 2, NULL, &ticket));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_acquire_all(broker, twice, NULL, 2, NULL, NULL));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_acquire_all_start(broker, twice, NULL, 2, NULL, NULL, NULL, NULL));
    OK(ticketing_acquire_all_start(broker, empty, NULL, 2, NULL, on_complete, &done, NULL));
    EXPECT(TICKETING_INVALID_INPUT, wait_for_status(&done));
    CHECK(is_free("a") && is_free("b"));
}

int main(int argc, char **argv)
{
    broker = open_broker(argc - 1, argv + 1);
    max_keys_in_byte_order();
    set_of_one();
    keep_and_detach();
    callbacks();
    not_held();
    invalid_arguments();
    OK(ticketing_broker_free(broker));
    return 0;
}
