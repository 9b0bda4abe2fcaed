/* Acquires a lock under a client name and leaves it held. Usage: named ADDRESS NAME */
#include "check.h"

int main(int argc, char **argv)
{
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_grant grant = TICKETING_GRANT_INIT;
    ticketing_broker broker;
    ticketing_ticket ticket;
    CHECK(argc == 3);
    options.addresses = (const char *const *)argv + 1;
    options.address_count = 1;
    options.client_name = "\xff";
    EXPECT(TICKETING_INVALID_INPUT, ticketing_broker_open(&options, &broker));
    options.client_name = argv[2];
    OK(ticketing_broker_open(&options, &broker));
    OK(ticketing_acquire(broker, "named", 5, NULL, &ticket));
    OK(ticketing_ticket_detach(ticket, &grant));
    OK(ticketing_broker_free(broker));
    return 0;
}
