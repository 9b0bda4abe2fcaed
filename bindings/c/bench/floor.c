/*
 * Baseline for blocking clients: 64 threads exchange acquire- and release-sized frames with the
 * echo server in `bench/` over one connection, with no lock logic.
 * Usage: floor ADDRESS CYCLES
 *
 * As in the client, one I/O thread reads all responses, wakes their threads in a batch and yields
 * to them, then sends their next requests in one write. Linux only.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <limits.h>
#include <linux/futex.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { THREADS = 64, WORD_BITS = 32, FRAME_BYTES = 26 };

static int server, waker;
static atomic_long next_cycle;
static long cycles;

/* Requests waiting to be written. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static char requests[THREADS * FRAME_BYTES];
static size_t request_bytes;

/* Per-thread response flags, and futex words with one wake bit per thread. */
static atomic_int answered[THREADS];
static atomic_uint words[THREADS / WORD_BITS];

static void check(int ok, const char *what)
{
    if (!ok) {
        perror(what);
        exit(1);
    }
}

static void request(int thread, char op, size_t bytes)
{
    char frame[FRAME_BYTES] = {op, (char)thread};
    atomic_uint *word = &words[thread / WORD_BITS];
    int is_first;
    atomic_store(&answered[thread], 0);
    pthread_mutex_lock(&lock);
    is_first = request_bytes == 0;
    memcpy(requests + request_bytes, frame, bytes);
    request_bytes += bytes;
    pthread_mutex_unlock(&lock);
    if (is_first) {
        check(eventfd_write(waker, 1) == 0, "eventfd");
    }
    for (;;) {
        unsigned wakes = atomic_load(word);
        if (atomic_load(&answered[thread])) {
            return;
        }
        syscall(SYS_futex, word, FUTEX_WAIT_BITSET_PRIVATE, wakes, NULL, NULL, 1u << thread % WORD_BITS);
    }
}

static void *run(void *thread)
{
    while (atomic_fetch_add(&next_cycle, 1) < cycles) {
        request((int)(long)thread, 'A', 20);
        request((int)(long)thread, 'R', 18);
    }
    return NULL;
}

static void read_responses(void)
{
    static char responses[THREADS * FRAME_BYTES];
    static size_t have;
    unsigned bits[THREADS / WORD_BITS] = {0};
    size_t at = 0, bytes, word;
    ssize_t got = recv(server, responses + have, sizeof responses - have, 0);
    check(got > 0, "the echo server");
    have += (size_t)got;
    while (at < have && at + (bytes = responses[at] == 'A' ? 26 : 18) <= have) {
        int thread = responses[at + 1];
        atomic_store(&answered[thread], 1);
        bits[thread / WORD_BITS] |= 1u << thread % WORD_BITS;
        at += bytes;
    }
    have -= at;
    memmove(responses, responses + at, have);
    for (word = 0; word < THREADS / WORD_BITS; word++) {
        if (bits[word] != 0) {
            atomic_fetch_add(&words[word], 1);
            syscall(SYS_futex, &words[word], FUTEX_WAKE_BITSET_PRIVATE, INT_MAX, NULL, NULL, bits[word]);
        }
    }
    sched_yield();
}

static void *serve(void *unused)
{
    struct pollfd ready[] = {{.fd = server, .events = POLLIN}, {.fd = waker, .events = POLLIN}};
    eventfd_t wakeups;
    for (;;) {
        check(poll(ready, 2, -1) > 0, "poll");
        if (ready[0].revents != 0) {
            read_responses();
        }
        if (ready[1].revents != 0) {
            eventfd_read(waker, &wakeups);
        }
        /* So little data never fills the socket buffer, so this does not block. */
        pthread_mutex_lock(&lock);
        check(send(server, requests, request_bytes, 0) == (ssize_t)request_bytes, "send");
        request_bytes = 0;
        pthread_mutex_unlock(&lock);
    }
    return unused;
}

int main(int argc, char **argv)
{
    struct sockaddr_in address = {.sin_family = AF_INET};
    struct timespec start, end;
    pthread_t threads[THREADS], io;
    char host[16];
    unsigned short port;
    long i;
    double secs;
    if (argc != 3 || sscanf(argv[1], "%15[0-9.]:%hu", host, &port) != 2) {
        fprintf(stderr, "usage: %s ADDRESS CYCLES\n", argv[0]);
        return 2;
    }
    cycles = atol(argv[2]);
    address.sin_port = htons(port);
    inet_pton(AF_INET, host, &address.sin_addr);
    server = socket(AF_INET, SOCK_STREAM, 0);
    check(connect(server, (struct sockaddr *)&address, sizeof address) == 0, argv[1]);
    setsockopt(server, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    waker = eventfd(0, EFD_NONBLOCK);

    clock_gettime(CLOCK_MONOTONIC, &start);
    check(pthread_create(&io, NULL, serve, NULL) == 0, "pthread_create");
    for (i = 0; i < THREADS; i++) {
        check(pthread_create(&threads[i], NULL, run, (void *)i) == 0, "pthread_create");
    }
    for (i = 0; i < THREADS; i++) {
        pthread_join(threads[i], NULL);
    }
    clock_gettime(CLOCK_MONOTONIC, &end);
    secs = (double)(end.tv_sec - start.tv_sec) + (double)(end.tv_nsec - start.tv_nsec) / 1e9;
    printf("{\"tasks\":%d,\"cycles\":%ld,\"secs\":%.6f,\"cycles_per_sec\":%.1f}\n", THREADS, cycles, secs,
           (double)cycles / secs);
    return 0;
}
