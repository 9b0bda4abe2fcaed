/* Opens a client while dlopen holds the loader's lock. */
#include "client.h"

ticketing_broker plugin_broker;

__attribute__((constructor)) static void load(void)
{
    plugin_broker = open_client();
}
