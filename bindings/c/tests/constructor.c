/*
 * A request in a plugin's constructor fails instead of hanging, and its client works after dlopen has returned.
 * With -DPLUGIN, this file is the plugin.
 * Usage: constructor PLUGIN ADDRESS
 */
#include <dlfcn.h>

#include "check.h"

#ifdef PLUGIN
ticketing_broker plugin_broker;

/* glibc passes the arguments of the program. */
__attribute__((constructor)) static void load(int argc, const char **argv)
{
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    options.addresses = argv + argc - 1;
    options.address_count = 1;
    OK(ticketing_broker_open(&options, &plugin_broker));
    EXPECT(TICKETING_CLIENT_CAPACITY, ticketing_wait_ready(plugin_broker, 600));
    CHECK(strstr(ticketing_last_message(), "constructor"));
}
#else
int main(int argc, char **argv)
{
    ticketing_ticket ticket;
    CHECK(argc == 3);
    alarm(300);
    void *plugin = dlopen(argv[1], RTLD_NOW);
    CHECK(plugin);
    ticketing_broker broker = *(ticketing_broker *)dlsym(plugin, "plugin_broker");
    OK(ticketing_acquire(broker, "k", 1, NULL, &ticket));
    OK(ticketing_release(ticket));
    return ticketing_broker_free(broker);
}
#endif
