package io.github.ticketinglock;

import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import org.jspecify.annotations.Nullable;

/** Forwards the core's log events while a client is open. It has its own thread, so a slow logger delays no call. */
final class Log {
    static final Logger LOGGER = System.getLogger("io.github.ticketinglock");
    static final Poller READER = new Poller("ticketing-log", () -> false, Log::poll);

    private Log() {}

    static void warn(String message, @Nullable Throwable error) {
        write(Level.WARNING, message, error);
    }

    /** Never throws: a logger that lacks memory or a descriptor must not end an elector or skip a release. */
    static void write(Level level, String message, @Nullable Throwable error) {
        try {
            LOGGER.log(level, message, error);
        } catch (Throwable unreportable) {
            // There is nowhere else to report it.
        }
    }

    private static boolean poll() {
        Reply events = Native.call("logs", LOGGER.isLoggable(Level.DEBUG));
        boolean hasEvents = !events.isEmpty();
        while (!events.isEmpty()) {
            write(Level.valueOf(events.text()), events.text(), null);
        }
        return hasEvents;
    }
}
