/* A DLL that contains the static library, and closes its client in a destructor. */
#include <winsock2.h>

#include "check.h"

static ticketing_broker broker;
static ticketing_ticket ticket;

__declspec(dllexport) void start(void)
{
    char *address = getenv("TICKETING_SERVERS");
    ticketing_event event = TICKETING_EVENT_INIT;
    ticketing_request request = TICKETING_REQUEST_INIT;
    ticketing_queue queue;
    ticketing_call call;
    ticketing_details details;
    WSAPOLLFD polled = { 0, POLLRDNORM, 0 };
    size_t count = 0;
    int socket;

    broker = open_broker(1, &address);
    OK(ticketing_queue_open(&queue));
    OK(ticketing_queue_fd(queue, &socket));
    polled.fd = (SOCKET)socket;
    CHECK(WSAPoll(&polled, 1, 0) == 0);

    request.operation = TICKETING_OP_ACQUIRE;
    request.broker = broker;
    request.key = strrchr(GetCommandLineA(), ' ') + 1;
    request.key_len = strlen(request.key);
    OK(ticketing_submit(queue, &request, &call, &details));
    CHECK(WSAPoll(&polled, 1, 60000) == 1);
    OK(ticketing_queue_take(queue, 0, &event, 1, &count));
    CHECK(count == 1 && event.status == TICKETING_OK);
    CHECK(WSAPoll(&polled, 1, 0) == 0);
    ticket = event.ticket;
}

/* Runs after ExitProcess has killed the client's thread, so nothing may wait for that thread. */
__attribute__((destructor)) static void stop(void)
{
    EXPECT(TICKETING_FORKED, ticketing_release(ticket));
    EXPECT(TICKETING_FORKED, ticketing_wait_ready(broker, 1000));
    OK(ticketing_broker_free(broker));
    puts("stopped");
    fflush(stdout);
}
