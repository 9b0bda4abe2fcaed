/* Preloaded into a subject, to cause events that a resource limit cannot: limits on threads do not apply to root, and
 * are fatal to Go's runtime. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <netdb.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

static char shortage_flag[4096];
static int is_lookup_slow;

__attribute__((constructor)) static void configure(void) {
    const char *report = getenv("REPORT"), *name = getenv("CASE");
    if (report) snprintf(shortage_flag, sizeof shortage_flag, "%s.threads", report);
    is_lookup_slow = name && strcmp(name, "fork") == 0;
}

/* Fails in the client's threads while the flag exists. */
int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*start)(void *), void *argument) {
    char name[16] = "";
    prctl(PR_GET_NAME, name);
    if (strncmp(name, "ticketing", 9) == 0 && access(shortage_flag, F_OK) == 0) return EAGAIN;
    __typeof__(pthread_create) *real = dlsym(RTLD_NEXT, "pthread_create");
    return real(thread, attributes, start, argument);
}

/* Holds a mutex like the C library's resolver does, but for longer. A child that inherits it never resolves a name. */
int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **result) {
    static pthread_mutex_t resolver = PTHREAD_MUTEX_INITIALIZER;
    if (is_lookup_slow) {
        pthread_mutex_lock(&resolver);
        usleep(50000);
        pthread_mutex_unlock(&resolver);
    }
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    return real(host, service, hints, result);
}
