// Advances the clock of leases by one second for each byte in the file $CLOCK_OFFSET_FILE. Unlike libfaketime, it
// leaves the clock of network timeouts alone.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    struct stat file;
    int outcome = syscall(SYS_clock_gettime, clock, now);
    if (outcome == 0 && clock == CLOCK_BOOTTIME && stat(getenv("CLOCK_OFFSET_FILE"), &file) == 0) now->tv_sec += file.st_size;
    return outcome;
}
