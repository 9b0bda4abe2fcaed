/* The C subjects; see ../README.md. Usage: subject block|hold|term */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "client.h"

enum { BUSY_WORKERS = 16, NOBODY = 65534 };

static ticketing_broker broker;
static ticketing_elector elector; /* zero for a block */
static ticketing_ticket held;
static int uses_hold;
static int report_fd;
static char go_path[4096];

static long long now(void)
{
    struct timespec time;
    clock_gettime(CLOCK_REALTIME, &time);
    return time.tv_sec * 1000LL + time.tv_nsec / 1000000;
}

static void report_at(long long time, const char *event)
{
    dprintf(report_fd, "%lld %s\n", time, event);
}

static void report(const char *event)
{
    report_at(now(), event);
}

static void report_outcome(const char *event, const char *error)
{
    dprintf(report_fd, "%lld %s %s%s\n", now(), event, error ? "error " : "ok", error ? error : "");
}

static int may_go(void)
{
    return access(go_path, F_OK) == 0;
}

static void wait_for_go(void)
{
    while (!may_go()) {
        usleep(10000);
    }
}

static pthread_t spawn(void *(*run)(void *))
{
    pthread_t thread;
    if (pthread_create(&thread, NULL, run, NULL) != 0) {
        errx(1, "cannot start a thread");
    }
    return thread;
}

/* Holds KEY with a suffix, without any work. Returns the error, or NULL. */
static const char *hold_briefly(const char *suffix)
{
    const ticketing_acquire_options options = TICKETING_HOLD_OPTIONS_INIT;
    ticketing_ticket ticket;
    char key[128];
    snprintf(key, sizeof key, "%s%s", getenv("KEY"), suffix);
    if (ticketing_acquire(broker, key, strlen(key), &options, &ticket) != TICKETING_OK
        || ticketing_ticket_exit(ticket) != TICKETING_OK) {
        return ticketing_last_message();
    }
    return NULL;
}

/* Runs a block on KEY. Returns the error of the function or of the library, or NULL. */
static const char *with_lock(const char *(*function)(ticketing_ticket))
{
    const ticketing_acquire_options plain = TICKETING_ACQUIRE_OPTIONS_INIT, hold = TICKETING_HOLD_OPTIONS_INIT;
    ticketing_acquire_options options = uses_hold ? hold : plain;
    const char *key = getenv("KEY");
    ticketing_ticket ticket;
    options.lease = atof(getenv("LEASE"));
    options.resolve = !uses_hold; /* a hold always resolves */
    if (ticketing_acquire(broker, key, strlen(key), &options, &ticket) != TICKETING_OK) {
        return ticketing_last_message();
    }
    if (!uses_hold
        && (ticketing_keep(ticket, 3600, NULL, NULL) != TICKETING_OK || ticketing_ticket_enter(ticket) != TICKETING_OK)) {
        return ticketing_last_message();
    }
    const char *error = function(ticket);
    if (error) {
        ticketing_request_stop(ticket);
    }
    return ticketing_ticket_exit(ticket) == TICKETING_OK || error ? error : ticketing_last_message();
}

static void fork_child(void)
{
    report("fork");
    pid_t child = fork();
    if (child == 0) {
        char suffix[32];
        if (!ticketing_should_stop(held) || ticketing_loss_only(held) == TICKETING_OK) {
            report("child held");
        }
        snprintf(suffix, sizeof suffix, ".%d", getpid());
        report_outcome("child", hold_briefly(suffix));
        exit(0);
    }
    int status;
    if (waitpid(child, &status, 0) != child || status != 0) {
        report("child crashed");
    }
}

static void *fork_until_go(void *unused)
{
    while (!may_go()) {
        fork_child();
        usleep(100000);
    }
    return unused;
}

/* Calls functions that read, write and close descriptors. */
static void *call_until_cancelled(void *unused)
{
    ticketing_request request = { .size = sizeof request, .operation = TICKETING_OP_WAIT_READY, .broker = broker };
    ticketing_event event = TICKETING_EVENT_INIT;
    ticketing_queue queue;
    size_t count;
    for (;;) {
        require(ticketing_queue_open(&queue));
        require(ticketing_submit(queue, &request, NULL, NULL));
        require(ticketing_queue_take(queue, 60, &event, 1, &count));
        require(ticketing_details_free(event.details));
        require(ticketing_queue_free(queue));
        pthread_testcancel();
    }
    return unused;
}

static void *cancel_callers_until_go(void *unused)
{
    while (!may_go()) {
        pthread_t caller = spawn(call_until_cancelled);
        usleep(1000);
        pthread_cancel(caller);
        pthread_join(caller, NULL);
        usleep(50000);
    }
    return unused;
}

static void *work(void *unused)
{
    int is_background = is_case("failure") || is_case("exit") || is_case("subtask");
    int drains = is_case("cancel") || is_case("sigterm");
    long long signalled_at = 0;
    for (;;) {
        long long time = now();
        int should_stop = ticketing_should_stop(held), is_lost = ticketing_loss_only(held) == TICKETING_LOST;
        report_at(time, is_lost ? "step lost" : should_stop ? "step stop" : "step held");
        if (should_stop && signalled_at == 0) {
            signalled_at = time;
        }
        int is_done = is_background ? should_stop : drains ? should_stop && time > signalled_at + 1000 : may_go();
        if ((is_lost || is_done) && !is_case("hang")) {
            report("done");
            return unused;
        }
        while (now() < time + 50) {
            if (!is_case("busy")) {
                usleep(50000);
            }
        }
    }
}

static void *cancel_after_go(void *unused)
{
    wait_for_go();
    require(elector.id ? ticketing_elector_stop(elector, 60) : ticketing_request_stop(held));
    return unused;
}

static void *end_from_subtask(void *unused)
{
    require(elector.id ? ticketing_request_stop(held) : ticketing_broker_close(broker));
    return unused;
}

/* The function of the block or term. Returns its error, or NULL. */
static const char *run(ticketing_ticket ticket)
{
    pthread_t helpers[BUSY_WORKERS];
    int count = 0;
    held = ticket;
    report("start");
    if (is_case("failure") || is_case("exit") || is_case("subtask")) {
        pthread_detach(spawn(work));
        wait_for_go();
        if (is_case("exit")) {
            exit(3);
        }
        if (is_case("failure")) {
            return "failed";
        }
        pthread_join(spawn(end_from_subtask), NULL);
        return NULL;
    }
    if (is_case("cancel")) {
        pthread_detach(spawn(cancel_after_go));
    } else if (is_case("fork")) {
        helpers[count++] = spawn(fork_until_go);
    } else if (is_case("pthread-cancel")) {
        helpers[count++] = spawn(cancel_callers_until_go);
    } else if (is_case("stdio")) {
        int null = open("/dev/null", O_RDWR);
        for (int fd = 0; fd < 3; fd++) {
            dprintf(dup2(null, fd), "output\n");
        }
    } else if (is_case("privileges")) {
        if (setgid(NOBODY) != 0 || setuid(NOBODY) != 0) {
            err(1, "cannot drop privileges");
        }
        fork_child();
    }
    while (is_case("busy") && count < BUSY_WORKERS) {
        helpers[count++] = spawn(work);
    }
    work(NULL);
    while (count > 0) {
        pthread_join(helpers[--count], NULL);
    }
    return NULL;
}

static void lead(void *unused, ticketing_ticket ticket)
{
    (void)unused;
    if (held.id == 0) {
        run(ticket);
    }
}

static void *run_block(void *unused)
{
    const char *error = with_lock(run);
    if (!is_case("sigterm") && !is_case("hang")) {
        report_outcome("result", error);
        if (is_case("subtask")) {
            broker = open_client();
        }
        report_outcome("again", hold_briefly(".again"));
    }
    return unused;
}

static void close_client(void)
{
    ticketing_broker_free(broker);
}

static ticketing_broker load_plugin(void)
{
    void *plugin = dlopen("plugin.so", RTLD_NOW);
    if (plugin == NULL) {
        errx(1, "%s", dlerror());
    }
    return *(ticketing_broker *)dlsym(plugin, "plugin_broker");
}

int main(int argc, char **argv)
{
    const char *key = getenv("KEY");
    sigset_t signals;
    int received;
    sigemptyset(&signals);
    sigaddset(&signals, SIGTERM);
    pthread_sigmask(SIG_BLOCK, &signals, NULL);
    report_fd = open(getenv("REPORT"), O_WRONLY | O_CREAT | O_APPEND, 0644);
    snprintf(go_path, sizeof go_path, "%s.go", getenv("REPORT"));

    for (int fd = 0; fd < 3 && is_case("stdio"); fd++) {
        close(fd);
    }
    broker = is_case("dlopen") ? load_plugin() : open_client();
    atexit(close_client);
    if (is_case("fork")) {
        fork_child();
    }
    if (argc > 1 && strcmp(argv[1], "term") == 0) {
        ticketing_campaign_options options = TICKETING_CAMPAIGN_OPTIONS_INIT;
        options.lease = atof(getenv("LEASE"));
        require(ticketing_elector_open(broker, key, strlen(key), "c", 1, &options, &elector));
        require(ticketing_elector_start(elector, lead, NULL));
    } else {
        uses_hold = argc > 1 && strcmp(argv[1], "hold") == 0;
        spawn(run_block);
    }
    sigwait(&signals, &received);
    return ticketing_broker_close(broker);
}
