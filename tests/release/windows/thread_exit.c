/* Releases a lock and frees its client while a thread exits: thread_exit own|main, the thread that opens the client.
 * The callback runs where C++ runs thread_local destructors: under the loader lock, and after Rust's own. */
#include <windows.h>

#include "check.h"

static ticketing_broker broker;
static ticketing_ticket ticket;
static DWORD worker;

static void NTAPI on_thread_event(PVOID module, DWORD reason, PVOID reserved)
{
    if (reason == DLL_THREAD_DETACH && GetCurrentThreadId() == worker) {
        OK(ticketing_release(ticket));
        OK(ticketing_broker_free(broker));
        puts("stopped");
        fflush(stdout);
    }
}

__attribute__((section(".CRT$XLF"), used)) static const PIMAGE_TLS_CALLBACK callback = on_thread_event;

static void acquire(void)
{
    char *address = getenv("TICKETING_SERVERS");
    broker = open_broker(1, &address);
    OK(ticketing_acquire(broker, "thread", 6, NULL, &ticket));
}

static DWORD WINAPI work(void *is_own)
{
    worker = GetCurrentThreadId();
    if (is_own != NULL) {
        acquire();
    }
    return 0;
}

int main(int argc, char **argv)
{
    void *is_own = argc == 2 && strcmp(argv[1], "own") == 0 ? argv : NULL;
    if (is_own == NULL) {
        acquire();
    }
    if (WaitForSingleObject(CreateThread(NULL, 0, work, is_own, 0, NULL), 60000) != WAIT_OBJECT_0) {
        /* A normal exit would wait for the loader lock. */
        TerminateProcess(GetCurrentProcess(), 1);
    }
    return 0;
}
