/* Preloaded into a server to inject faults into its I/O below the directory FAULT_DIR.
 *
 * FAULT_SEED        delay every call by a pseudo-random time
 * FAULT_FAIL_SYNC   fail the sync with this number, counted from 1
 * FAULT_TRACE       append "write|sync|fail OFFSET LENGTH PATH" to this file for each write and sync
 *
 * The file FAULT_CONTROL applies in every directory, and holds "MILLIS PATTERN". A sync of a path that contains
 * PATTERN takes MILLIS longer, or hangs while MILLIS is negative.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Cached, because benchmarks preload this library too. */
#define REAL(name) \
    ({ static void *_Atomic next; (__typeof__(&name))(next ? next : (next = dlsym(RTLD_NEXT, #name))); })

static int is_watched(const char *path) {
    const char *dir = getenv("FAULT_DIR");
    return dir && strncmp(path, dir, strlen(dir)) == 0;
}

static int resolve(int fd, char path[PATH_MAX]) {
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, PATH_MAX - 1);
    path[length < 0 ? 0 : length] = 0;
    return is_watched(path);
}

static void delay(unsigned max_ms) {
    static _Atomic uint64_t calls;
    const char *seed = getenv("FAULT_SEED");
    if (!seed) return;
    uint64_t x = (strtoull(seed, NULL, 10) << 32 | ++calls) * 0x9e3779b97f4a7c15u;
    x = (x ^ x >> 31) * 0xbf58476d1ce4e5b9u;
    usleep((x >> 32) % (max_ms * 1000));
}

static void trace(const char *event, long long offset, size_t length, const char *path) {
    const char *file = getenv("FAULT_TRACE");
    if (!file) return;
    int fd = REAL(open64)(file, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    dprintf(fd, "%s %lld %zu %s\n", event, offset, length, path);
    close(fd);
}

static void before_write(int fd, off64_t offset, size_t length) {
    char path[PATH_MAX];
    if (!getenv("FAULT_DIR") || !resolve(fd, path)) return;
    delay(4);
    trace("write", offset < 0 ? lseek64(fd, 0, SEEK_CUR) : offset, length, path);
}

static void before_access(int fd) {
    char path[PATH_MAX];
    if (getenv("FAULT_DIR") && resolve(fd, path)) delay(4);
}

static int sync_delay_millis(const char *path) {
    char pattern[64];
    int millis;
    FILE *control = fopen(getenv("FAULT_CONTROL"), "r");
    if (!control) return 0;
    int fields = fscanf(control, "%d %63s", &millis, pattern);
    fclose(control);
    return fields == 2 && strstr(path, pattern) ? millis : 0;
}

static int sync_with(int (*real)(int), int fd) {
    static _Atomic long syncs;
    char path[PATH_MAX];
    int is_below_dir = resolve(fd, path), millis;
    while ((millis = sync_delay_millis(path)) < 0) usleep(10000);
    if (millis > 0) usleep(1000 * millis);
    if (!is_below_dir) return real(fd);
    delay(150);
    const char *failing = getenv("FAULT_FAIL_SYNC");
    int fails = failing && ++syncs == atol(failing);
    trace(fails ? "fail" : "sync", 0, 0, path);
    if (!fails) return real(fd);
    errno = EIO;
    return -1;
}

int fsync(int fd) { return sync_with(REAL(fsync), fd); }

int fdatasync(int fd) { return sync_with(REAL(fdatasync), fd); }

ssize_t write(int fd, const void *bytes, size_t length) {
    before_write(fd, -1, length);
    return REAL(write)(fd, bytes, length);
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t offset) {
    before_write(fd, offset, length);
    return REAL(pwrite64)(fd, bytes, length, offset);
}

ssize_t read(int fd, void *bytes, size_t length) {
    before_access(fd);
    return REAL(read)(fd, bytes, length);
}

ssize_t pread64(int fd, void *bytes, size_t length, off64_t offset) {
    before_access(fd);
    return REAL(pread64)(fd, bytes, length, offset);
}

int ftruncate64(int fd, off64_t length) {
    before_access(fd);
    return REAL(ftruncate64)(fd, length);
}

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    mode_t mode = flags & O_CREAT ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    if (is_watched(path) || strcmp(path, "/proc/uptime") == 0) delay(100);
    return REAL(open64)(path, flags, mode);
}

int rename(const char *from, const char *to) {
    if (is_watched(from)) delay(100);
    return REAL(rename)(from, to);
}

int unlink(const char *path) {
    if (is_watched(path)) delay(100);
    return REAL(unlink)(path);
}
