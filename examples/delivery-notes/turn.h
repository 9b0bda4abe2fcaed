/* Locking for a single-threaded program. On any error, these functions print a message and exit. */

#include <libpq-fe.h>

/* Waits for the distributed lock KEY, and holds it until the program exits. */
void turn_begin(const char *key);

/* Call before a read, and first in the writing transaction. Exits if the lease has expired and a newer holder has written. */
void turn_guard(PGconn *db);
