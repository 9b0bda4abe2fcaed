/* Preloaded into a server: delays fsync and fdatasync as the file named by FAULTY_DISK says.
 *
 * The file holds "MILLIS PATTERN". A sync of a path that contains PATTERN takes MILLIS longer, or hangs
 * while MILLIS is negative. Without the file, nothing is delayed. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int delay_millis(int fd) {
    char link[64], path[4096] = "", pattern[64] = "";
    int millis = 0;
    FILE *control = fopen(getenv("FAULTY_DISK"), "r");
    if (!control) return 0;
    int fields = fscanf(control, "%d %63s", &millis, pattern);
    fclose(control);
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (fields != 2 || readlink(link, path, sizeof path - 1) < 0) return 0;
    return strstr(path, pattern) ? millis : 0;
}

static int delayed(long call, int fd) {
    int millis;
    while ((millis = delay_millis(fd)) < 0) usleep(10000);
    if (millis > 0) usleep(1000 * millis);
    return syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }
int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }
