/*
 * A forked child uses its parent's secret if it cannot read the file, as after it has dropped its privileges.
 * Usage: unreadable_secret SECRET_FILE ADDRESS
 */
#include <sys/wait.h>

#include "check.h"

int main(int argc, const char **argv)
{
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_broker broker;
    int status;
    CHECK(argc == 3);
    options.addresses = argv + 2;
    options.address_count = 1;
    options.secret_file = argv[1];
    OK(ticketing_broker_open(&options, &broker));
    /* Changing the user would need root. */
    CHECK(unlink(argv[1]) == 0);
    if (fork() == 0) {
        OK(ticketing_wait_ready(broker, 60));
        _exit(0);
    }
    CHECK(wait(&status) > 0 && status == 0);
    return ticketing_broker_free(broker);
}
