/* getline for the conformance runner, because the C runtime of Windows lacks it. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static long getline(char **line, size_t *room, FILE *from)
{
    if (*line == NULL) {
        *room = 1 << 20;
        *line = malloc(*room);
    }
    return fgets(*line, (int)*room, from) ? (long)strlen(*line) : -1;
}
