/*
 * The elector's thread, the stop signal, and warnings on stderr.
 * Usage: elector ADDRESS
 */
#include <dirent.h>
#include <math.h>

#include "check.h"

static ticketing_broker broker;
static ticketing_elector elector;
static completion started = COMPLETION_INIT, may_return = COMPLETION_INIT;

static void open_elector(void)
{
    ticketing_campaign_options options = TICKETING_CAMPAIGN_OPTIONS_INIT;
    options.lease = 250;
    OK(ticketing_elector_open(broker, "e", 1, "v", 1, &options, &elector));
}

static void expect_rival(int status)
{
    ticketing_ticket ticket;
    EXPECT(status, ticketing_try_acquire(broker, "e", 1, 250, &ticket));
    if (status == TICKETING_OK) {
        OK(ticketing_release(ticket));
    }
}

static void ignore_signals(void *unused, ticketing_ticket ticket)
{
    (void)unused;
    on_complete(&started, TICKETING_OK, ticket);
    wait_for_status(&may_return);
}

static void stop_that_times_out_keeps_the_leadership(void)
{
    open_elector();
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_elector_start(elector, NULL, NULL));
    OK(ticketing_elector_start(elector, ignore_signals, NULL));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_elector_start(elector, ignore_signals, NULL));
    wait_for_status(&started);
    EXPECT(TICKETING_INVALID_INPUT, ticketing_elector_stop(elector, NAN));
    CHECK(!ticketing_should_stop(started.ticket));
    EXPECT(TICKETING_TIMEOUT, ticketing_elector_stop(elector, 0.01));
    CHECK(ticketing_should_stop(started.ticket) && ticketing_elector_token(elector) != 0);
    expect_rival(TICKETING_TIMEOUT);
    on_complete(&may_return, TICKETING_OK, started.ticket);
    OK(ticketing_elector_free(elector));
    expect_rival(TICKETING_OK);
    CHECK(ticketing_elector_token(elector) == 0);
    EXPECT(TICKETING_STALE_HANDLE, ticketing_elector_stop(elector, 0));
}

static void release_then_stop(void *stopped, ticketing_ticket ticket)
{
    static int terms;
    if (++terms == 1) {
        OK(ticketing_release(ticket));
    } else {
        on_complete(stopped, ticketing_elector_stop(elector, 60), ticket);
    }
}

static void function_can_release_its_ticket_and_stop_its_elector(void)
{
    completion stopped = COMPLETION_INIT;
    open_elector();
    OK(ticketing_elector_start(elector, release_then_stop, &stopped));
    OK(wait_for_status(&stopped));
    OK(ticketing_elector_free(elector));
    expect_rival(TICKETING_OK);
}

static void watch_first_term(void *watcher, ticketing_ticket ticket)
{
    static int terms;
    if (++terms == 1) {
        OK(ticketing_wait_lost_start(ticket, on_complete, watcher, NULL));
    }
}

static void end_of_term_is_a_stop_request(void)
{
    completion watcher = COMPLETION_INIT;
    open_elector();
    OK(ticketing_elector_start(elector, watch_first_term, &watcher));
    EXPECT(TICKETING_LOST, wait_for_status(&watcher));
    OK(ticketing_elector_free(elector));
}

static void stop_request_keeps_the_lock(void)
{
    ticketing_ticket ticket;
    OK(ticketing_try_acquire(broker, "e", 1, 250, &ticket));
    OK(ticketing_ticket_enter(ticket));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_wait_stop(ticket, -1));
    EXPECT(TICKETING_TIMEOUT, ticketing_wait_stop(ticket, 0.01));
    OK(ticketing_request_stop(ticket));
    EXPECT(TICKETING_LOST, ticketing_wait_stop(ticket, 0));
    EXPECT(TICKETING_LOST, ticketing_wait_stop(ticket, 1e300));
    OK(ticketing_loss_only(ticket));
    expect_rival(TICKETING_TIMEOUT);
    OK(ticketing_ticket_exit(ticket));
    CHECK(ticketing_should_stop(ticket));
    expect_rival(TICKETING_OK);
}

static void expect_stop_to_warn(const char *words)
{
    char line[512] = "";
    int ends[2], original = dup(STDERR_FILENO), status;
    CHECK(pipe(ends) == 0 && dup2(ends[1], STDERR_FILENO) >= 0);
    status = ticketing_elector_stop(elector, 60);
    CHECK(read(ends[0], line, sizeof line - 1) > 0 && dup2(original, STDERR_FILENO) >= 0);
    CHECK(status == TICKETING_OK && strstr(line, words) != NULL);
}

static void misplaced_stop_is_a_warning(void)
{
    open_elector();
    expect_stop_to_warn("before start");
    expect_stop_to_warn("more than once");
    EXPECT(TICKETING_INVALID_INPUT, ticketing_elector_start(elector, ignore_signals, NULL));
    OK(ticketing_elector_free(elector));
}

static int count_threads(void)
{
    DIR *tasks = opendir("/proc/self/task");
    int count = 0;
    CHECK(tasks != NULL);
    while (readdir(tasks) != NULL) {
        count++;
    }
    closedir(tasks);
    return count;
}

static void warning_does_not_raise_sigpipe(void)
{
    int ends[2], original = dup(STDERR_FILENO), threads = count_threads();
    open_elector();
    CHECK(pipe(ends) == 0 && close(ends[0]) == 0 && dup2(ends[1], STDERR_FILENO) >= 0);
    OK(ticketing_elector_stop(elector, 60));
    /* The thread that writes the warning exits afterwards. */
    while (count_threads() > threads) {
        pause_ms(1);
    }
    CHECK(dup2(original, STDERR_FILENO) >= 0);
    OK(ticketing_elector_free(elector));
}

int main(int argc, char **argv)
{
    alarm(120);
    broker = open_broker(argc - 1, argv + 1);
    warning_does_not_raise_sigpipe();
    misplaced_stop_is_a_warning();
    end_of_term_is_a_stop_request();
    stop_that_times_out_keeps_the_leadership();
    function_can_release_its_ticket_and_stop_its_elector();
    stop_request_keeps_the_lock();
    OK(ticketing_broker_free(broker));
    return 0;
}
