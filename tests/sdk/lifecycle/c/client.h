/* Opens the client, for the subject and its plugin. */
#include <err.h>
#include <stdlib.h>
#include <string.h>

#include <ticketing.h>

static int is_case(const char *name)
{
    return strcmp(getenv("CASE"), name) == 0;
}

static void require(int status)
{
    if (status != TICKETING_OK) {
        errx(1, "%s", ticketing_last_message());
    }
}

static ticketing_broker open_client(void)
{
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_broker broker;
    options.from_env = 1;
    options.drain_timeout = is_case("sigterm") ? 25 : 1;
    require(ticketing_broker_open(&options, &broker));
    return broker;
}
