package io.github.ticketinglock;

import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import java.util.concurrent.atomic.AtomicInteger;

/** Forwards the core's log events while a client is open. It has its own thread, so a slow logger delays no call. */
final class Log {
    static final Logger LOGGER = System.getLogger("io.github.ticketinglock");

    private static final AtomicInteger CLIENTS = new AtomicInteger();
    private static final Poller READER = new Poller("ticketing-log", () -> CLIENTS.get() > 0, Log::poll);

    private Log() {}

    static void subscribe() {
        CLIENTS.incrementAndGet();
        READER.ensureRunning();
    }

    static void unsubscribe() {
        CLIENTS.decrementAndGet();
    }

    private static boolean poll() {
        Reply events = Native.call("logs", LOGGER.isLoggable(Level.DEBUG));
        boolean hasEvents = !events.isEmpty();
        while (!events.isEmpty()) {
            LOGGER.log(Level.valueOf(events.text()), events.text());
        }
        return hasEvents;
    }
}
