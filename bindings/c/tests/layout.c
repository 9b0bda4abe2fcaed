/*
 * The library stays within the structs of the header that a program was compiled against.
 * Usage: layout ADDRESS
 */
#include "check.h"

enum { FILL = 0xff };

/* Declares structs that are followed by bytes that must be neither used nor overwritten. */
#define GUARDED(type, name, count)       \
    struct {                             \
        type at[count];                  \
        unsigned char guard[64];         \
    } name;                              \
    memset(&name, FILL, sizeof name);    \
    name.at[0].size = sizeof(type)

static int is_intact(const unsigned char *guard)
{
    return guard[0] == FILL && memcmp(guard, guard + 1, 63) == 0;
}

int main(int argc, char **argv)
{
    const ticketing_acquire_options defaults = TICKETING_ACQUIRE_OPTIONS_INIT;
    const char *keys[] = { "layout:1", "layout:2" };
    ticketing_broker broker = open_broker(argc - 1, argv + 1);
    ticketing_ticket ticket;
    size_t count, i;
    GUARDED(ticketing_acquire_options, options, 1);
    GUARDED(ticketing_grant, grants, 2);
    GUARDED(ticketing_error, error, 1);

    /* The guard bytes would be read as NaN, which is rejected. */
    options.at[0] = defaults;
    OK(ticketing_acquire_all(broker, keys, NULL, 2, options.at, &ticket));
    OK(ticketing_ticket_detach_all(ticket, grants.at, 2, &count));
    CHECK(count == 2 && is_intact(grants.guard));
    for (i = 0; i < count; i++) {
        const ticketing_grant *grant = &grants.at[i];
        CHECK(grant->size == sizeof *grant && strcmp(grant->key, keys[i]) == 0 && grant->has_domain == 1);
        CHECK(grant->remaining > 0 && grant->remaining <= 60);
        OK(ticketing_release_token(broker, keys[i], 8, grant->token));
    }

    EXPECT(TICKETING_NOT_HELD, ticketing_release_token(broker, keys[0], 8, grants.at[0].token));
    OK(ticketing_last_error(error.at));
    CHECK(is_intact(error.guard) && error.at->status == TICKETING_NOT_HELD && error.at->others == 0);
    CHECK(error.at->has_token && error.at->token == grants.at[0].token && strcmp(error.at->key, keys[0]) == 0);
    OK(ticketing_broker_free(broker));
    return 0;
}
