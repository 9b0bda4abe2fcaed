/*
 * delivery-note CUSTOMER > PRINTER: prints the next delivery note. Note numbers are gapless.
 *
 * A legacy program written for a single host. With a second warehouse, two notes occasionally got the same
 * number. The fix consists of the lines marked "new" and turn.c.
 */

#include <stdio.h>
#include <stdlib.h>

#include <libpq-fe.h>

#include "turn.h" /* new */

static void check(PGconn *db, const PGresult *result)
{
    if (PQresultStatus(result) != PGRES_COMMAND_OK && PQresultStatus(result) != PGRES_TUPLES_OK) {
        fprintf(stderr, "%s", PQerrorMessage(db));
        exit(1); /* uncommitted changes are rolled back */
    }
}

int main(int argc, char **argv)
{
    PGconn *db = PQconnectdb(""); /* configured by PGHOST, PGDATABASE, … */
    PGresult *next;
    const char *note[2];

    if (argc != 2) {
        fprintf(stderr, "usage: delivery-note CUSTOMER > PRINTER\n");
        return 2;
    }

    turn_begin("delivery-notes"); /* new */
    turn_guard(db); /* new: no earlier holder can write after the read below */

    next = PQexec(db, "SELECT coalesce(max(number), 0) + 1 FROM delivery_notes");
    check(db, next);
    note[0] = PQgetvalue(next, 0, 0);
    note[1] = argv[1];

    printf("DELIVERY NOTE %s\nfor %s\n\f", note[0], note[1]);
    if (fflush(stdout) != 0) {
        perror("printer");
        return 1;
    }

    check(db, PQexec(db, "BEGIN"));
    turn_guard(db); /* new */
    check(db, PQexecParams(db, "INSERT INTO delivery_notes VALUES ($1, $2)", 2, NULL, note, NULL, NULL, 0));
    check(db, PQexec(db, "COMMIT"));
    return 0;
}
