/* After fork, an inherited client works and other handles fail fast. Usage: forked ADDRESS... */
#include "check.h"

#include <sys/wait.h>

static ticketing_broker broker;
static ticketing_queue queue;
static ticketing_subscription subscription;
static volatile int stop;

/* Keeps the handle tables busy, so that forks happen while their mutexes are held. */
static void *busy(void *unused)
{
    while (!stop) {
        ticketing_ticket ticket;
        char key[32];
        sprintf(key, "busy:%p", (void *)&ticket);
        OK(ticketing_acquire(broker, key, strlen(key), NULL, &ticket));
        OK(ticketing_release(ticket));
    }
    return unused;
}

static int child(ticketing_ticket held, ticketing_call call, int count, char **addresses)
{
    ticketing_acquire_options once = { .size = sizeof once, .lease = 10 };
    ticketing_broker own;
    ticketing_ticket ticket;
    ticketing_grant grant = TICKETING_GRANT_INIT;
    completion result = COMPLETION_INIT;
    ticketing_record record = TICKETING_RECORD_INIT;
    int fd;
    alarm(30); /* a hang is a failure */
    OK(ticketing_acquire(broker, "k", 1, NULL, &ticket));
    OK(ticketing_release(ticket));
    OK(ticketing_acquire_start(broker, "held", 4, &once, on_complete, &result, NULL));
    EXPECT(TICKETING_TIMEOUT, wait_for_status(&result));
    EXPECT(TICKETING_FORKED, ticketing_subscription_take(subscription, 0, &record));
    OK(ticketing_subscribe(broker, &subscription));
    EXPECT(TICKETING_TIMEOUT, ticketing_try_acquire(broker, "held", 4, 10, &ticket));
    do {
        OK(ticketing_subscription_take(subscription, 0, &record));
    } while (strcmp(record.kind, "connection") == 0);
    CHECK(strcmp(record.outcome, "timeout") == 0);
    EXPECT(TICKETING_FORKED, ticketing_queue_fd(queue, &fd));
    EXPECT(TICKETING_FORKED, ticketing_queue_free(queue));
    EXPECT(TICKETING_FORKED, ticketing_ticket_enter(held));
    EXPECT(TICKETING_FORKED, ticketing_release(held));
    EXPECT(TICKETING_FORKED, ticketing_ticket_info(held, &grant));
    EXPECT(TICKETING_FORKED, ticketing_ticket_check(held));
    EXPECT(TICKETING_FORKED, ticketing_renew(held, 10));
    EXPECT(TICKETING_FORKED, ticketing_renew_start(held, 10, on_complete, NULL, NULL));
    EXPECT(TICKETING_FORKED, ticketing_keep(held, 10, on_complete, NULL));
    EXPECT(TICKETING_FORKED, ticketing_is_lost(held));
    EXPECT(TICKETING_FORKED, ticketing_ticket_free(held));
    EXPECT(TICKETING_FORKED, ticketing_cancel(call));
    OK(ticketing_broker_close(broker));
    OK(ticketing_broker_free(broker));
    own = open_broker(count, addresses);
    EXPECT(TICKETING_TIMEOUT, ticketing_try_acquire(own, "held", 4, 10, &ticket));
    OK(ticketing_acquire(own, "child", 5, NULL, &ticket));
    OK(ticketing_release(ticket));
    EXPECT(TICKETING_FORKED, ticketing_release(held));
    EXPECT(TICKETING_STALE_HANDLE, ticketing_release(ticket));
    OK(ticketing_broker_free(own));
    return 0;
}

static ticketing_ticket held;
static ticketing_call call;
static char **servers;
static int server_count;

static void fork_and_check(void)
{
    int status;
    pid_t pid = fork();
    if (pid == 0) {
        _exit(child(held, call, server_count, servers));
    }
    CHECK(waitpid(pid, &status, 0) == pid);
    CHECK(WIFEXITED(status) && WEXITSTATUS(status) == 0);
}

/* A child forked in a callback may block, because it has no connections to stall. */
static void fork_in_callback(void *user_data, int status, ticketing_ticket ticket)
{
    fork_and_check();
    on_complete(user_data, status, ticket);
}

int main(int argc, char **argv)
{
    enum { THREADS = 4, FORKS = 20 };
    pthread_t threads[THREADS];
    completion result = COMPLETION_INIT;
    completion in_callback = COMPLETION_INIT;
    int i;
    servers = argv + 1;
    server_count = argc - 1;
    broker = open_broker(argc - 1, argv + 1);
    OK(ticketing_queue_open(&queue));
    OK(ticketing_subscribe(broker, &subscription));
    OK(ticketing_acquire(broker, "held", 4, NULL, &held));
    OK(ticketing_keep(held, 3600, NULL, NULL));
    OK(ticketing_acquire_start(broker, "held", 4, NULL, on_complete, &result, &call));
    wait_for_waiters(call, 1);
    for (i = 0; i < THREADS; i++) {
        pthread_create(&threads[i], NULL, busy, NULL);
    }
    for (i = 0; i < FORKS; i++) {
        fork_and_check();
    }
    OK(ticketing_acquire_start(broker, "forks", 5, NULL, fork_in_callback, &in_callback, NULL));
    OK(wait_for_status(&in_callback));
    OK(ticketing_release(in_callback.ticket));
    stop = 1;
    for (i = 0; i < THREADS; i++) {
        pthread_join(threads[i], NULL);
    }
    /* The parent is unaffected. */
    OK(ticketing_is_lost(held));
    OK(ticketing_release(held));
    OK(wait_for_status(&result));
    OK(ticketing_release(result.ticket));
    OK(ticketing_subscription_free(subscription));
    OK(ticketing_queue_free(queue));
    OK(ticketing_broker_free(broker));
    puts("ok");
    return 0;
}
