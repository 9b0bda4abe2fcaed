import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.CampaignOptions;
import io.github.ticketinglock.TicketBroker;
import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.locks.LockSupport;

/** The process of a subject: its settings, its report and its host events. */
@SuppressWarnings("restricted")
final class Host {
    static final String CASE = System.getenv("CASE");
    static final String KEY = System.getenv("KEY");

    private static final Duration LEASE = Duration.ofSeconds(Long.parseLong(System.getenv("LEASE")));
    static final AcquireOptions HOLD = AcquireOptions.defaults().withLease(LEASE);
    static final CampaignOptions CAMPAIGN = CampaignOptions.defaults().withLease(LEASE);

    private static final File GO = new File(System.getenv("REPORT") + ".go");
    private static final FileOutputStream REPORT;

    static {
        try {
            REPORT = new FileOutputStream(System.getenv("REPORT"), true);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        if (is("stdio", "privileges")) {
            System.loadLibrary("daemon");
        }
    }

    private Host() {}

    static boolean is(String... cases) {
        return List.of(cases).contains(CASE);
    }

    static TicketBroker connect() {
        if (is("stdio")) {
            closeStandardDescriptors();
        }
        return TicketBroker.builderFromEnv()
                .drainTimeout(Duration.ofSeconds(is("exit", "hang", "subtask") ? 1 : 25))
                .build();
    }

    /** Reports the start of the block or term, and causes the host events that begin there. */
    static void start() {
        report("start");
        switch (CASE) {
            case "stdio" -> redirectStandardDescriptors();
            case "privileges" -> {
                dropPrivileges();
                runChild();
            }
            case "fork" ->
                new Thread(() -> {
                            for (; !isGo(); sleep(300)) {
                                runChild();
                            }
                        })
                        .start();
            default -> {}
        }
    }

    static boolean isGo() {
        return GO.exists();
    }

    static void awaitGo() {
        while (!isGo()) {
            sleep(20);
        }
    }

    static void sleep(long millis) {
        LockSupport.parkNanos(Duration.ofMillis(millis).toNanos());
    }

    static void reportOutcome(String event, Callable<?> call) {
        try {
            call.call();
            report(event + " ok");
        } catch (Exception error) {
            report(event + " error " + error);
        }
    }

    static void report(String event) {
        report(System.currentTimeMillis(), event);
    }

    static void report(long millis, String event) {
        try {
            REPORT.write((millis + " " + event + "\n").getBytes(UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static void runChild() {
        report("fork");
        reportOutcome("child", () -> new ProcessBuilder("true").start().waitFor());
    }

    private static native void closeStandardDescriptors();

    private static native void redirectStandardDescriptors();

    private static native void dropPrivileges();
}
