/* Cleans up in an atexit handler, as legacy programs do. Usage: exits ADDRESS */
#include "check.h"

static ticketing_broker broker, disconnected;
static ticketing_ticket ticket;

static void cleanup(void)
{
    ticketing_error error = TICKETING_ERROR_INIT;
    ticketing_ticket next;
    CHECK(strstr(ticketing_last_message(), "invalid timeout") != NULL);
    OK(ticketing_release(ticket));
    OK(ticketing_acquire(broker, "exits", 5, NULL, &next));
    OK(ticketing_ticket_free(next));
    /* This client never connects, so the call waits for its full timeout. */
    EXPECT(TICKETING_NOT_CONNECTED, ticketing_wait_ready(disconnected, 0.1));
    OK(ticketing_last_error(&error));
    CHECK(error.status == TICKETING_NOT_CONNECTED && *ticketing_last_message() != 0);
    OK(ticketing_broker_free(disconnected));
    OK(ticketing_broker_free(broker));
    puts("released");
}

int main(int argc, char **argv)
{
    static const char *dead_address[] = { "127.0.0.1:1" };
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    options.addresses = dead_address;
    options.address_count = 1;
    OK(ticketing_broker_open(&options, &disconnected));
    broker = open_broker(argc - 1, argv + 1);
    OK(ticketing_acquire(broker, "exits", 5, NULL, &ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_wait_ready(broker, -1));
    atexit(cleanup);
    exit(0);
}
