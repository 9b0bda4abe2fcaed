/*
 * A thread with a pending cancellation passes through every kind of call, and is cancelled afterwards.
 * Usage: cancelled ADDRESS
 */
#include <sys/wait.h>

#include "check.h"

static const char *address;
static int has_finished;

/* Cancels the library's thread, and reaches a cancellation point on it. */
static void cancel_own_thread(void *returned, ticketing_ticket ticket)
{
    pthread_cancel(pthread_self());
    pause_ms(1);
    if (((completion *)returned)->calls == 0) {
        on_complete(returned, TICKETING_OK, ticket);
    }
}

static void cancel_in_callback(void *returned, int status, ticketing_ticket ticket)
{
    CHECK(status == TICKETING_OK);
    cancel_own_thread(returned, ticket);
}

static void library_threads_ignore_cancellation(void)
{
    completion callback = COMPLETION_INIT, term = COMPLETION_INIT;
    ticketing_broker broker = open_broker(1, (char **)&address);
    ticketing_elector elector;
    OK(ticketing_acquire_start(broker, "c", 1, NULL, cancel_in_callback, &callback, NULL));
    wait_for_status(&callback);
    OK(ticketing_release(callback.ticket));
    OK(ticketing_elector_open(broker, "c", 1, "v", 1, NULL, &elector));
    OK(ticketing_elector_start(elector, cancel_own_thread, &term));
    wait_for_status(&term);
    OK(ticketing_elector_free(elector));
    OK(ticketing_broker_free(broker));
}

static void use_queue(ticketing_broker broker)
{
    ticketing_request request = TICKETING_REQUEST_INIT;
    ticketing_event event = TICKETING_EVENT_INIT;
    ticketing_queue queue;
    ticketing_call call;
    size_t count;
    request.operation = TICKETING_OP_ACQUIRE;
    request.broker = broker;
    request.key = "q";
    request.key_len = 1;
    OK(ticketing_queue_open(&queue));
    OK(ticketing_queue_batch(queue, 1));
    OK(ticketing_submit(queue, &request, NULL, NULL));
    OK(ticketing_queue_batch(queue, 0));
    OK(ticketing_queue_take(queue, 60, &event, 1, &count));
    OK(ticketing_submit(queue, &request, &call, NULL));
    OK(ticketing_cancel(call));
    OK(ticketing_ticket_free(event.ticket));
    OK(ticketing_queue_free(queue));
}

/* The child inherits the pending cancellation, and the library closes its sockets there. */
static void fork_child(void)
{
    int status, state;
    pid_t child = fork();
    if (child == 0) {
        _exit(0);
    }
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &state);
    CHECK(waitpid(child, &status, 0) == child && status == 0);
    pthread_setcancelstate(state, &state);
}

static void wait_for_stop(void *unused, ticketing_ticket ticket)
{
    (void)unused;
    ticketing_wait_stop(ticket, 60);
}

static void *call_while_cancelled(void *unused)
{
    ticketing_broker broker;
    ticketing_ticket ticket;
    ticketing_elector elector;
    ticketing_subscription subscription;
    int state;
    pthread_cancel(pthread_self());
    broker = open_broker(1, (char **)&address);
    OK(ticketing_subscribe(broker, &subscription));
    OK(ticketing_acquire(broker, "c", 1, NULL, &ticket));
    OK(ticketing_keep(ticket, 60, NULL, NULL));
    OK(ticketing_ticket_enter(ticket));
    OK(ticketing_renew(ticket, 60));
    EXPECT(TICKETING_TIMEOUT, ticketing_wait_stop(ticket, 0.01));
    OK(ticketing_request_stop(ticket));
    CHECK(ticketing_should_stop(ticket));
    OK(ticketing_ticket_exit(ticket));
    use_queue(broker);
    fork_child();
    OK(ticketing_elector_open(broker, "c", 1, "v", 1, NULL, &elector));
    OK(ticketing_elector_start(elector, wait_for_stop, NULL));
    OK(ticketing_elector_stop(elector, 60));
    OK(ticketing_elector_free(elector));
    OK(ticketing_subscription_free(subscription));

    /* A call restores the caller's state, whichever it is. */
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &state);
    OK(ticketing_wait_ready(broker, 60));
    pthread_setcancelstate(state, &state);
    CHECK(state == PTHREAD_CANCEL_DISABLE);

    OK(ticketing_broker_free(broker));
    has_finished = 1;
    pthread_testcancel();
    return unused;
}

int main(int argc, char **argv)
{
    pthread_t thread;
    void *result;
    CHECK(argc == 2);
    alarm(120);
    address = argv[1];
    CHECK(pthread_create(&thread, NULL, call_while_cancelled, NULL) == 0 && pthread_join(thread, &result) == 0);
    CHECK(has_finished && result == PTHREAD_CANCELED);
    library_threads_ignore_cancellation();
    return 0;
}
