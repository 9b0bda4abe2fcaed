package io.github.ticketinglock;

import static io.github.ticketinglock.Support.LONG;
import static io.github.ticketinglock.Support.assertFails;
import static io.github.ticketinglock.Support.runJava;
import static io.github.ticketinglock.Support.until;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.FileInputStream;
import java.io.FileNotFoundException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.ZoneId;
import java.time.ZonedDateTime;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.extension.ExtendWith;

/** The Java layer in a process that cannot start a thread or open a file. */
@ExtendWith(TicketingExtension.class)
@EnabledOnOs(value = OS.LINUX, disabledReason = "requires prlimit")
class ShortageTest {

    /** Thread limits do not apply to root. Instead, each stack needs 1 GiB of a limited address space. */
    static final class NoThreads {
        public static void main(String[] args) throws Exception {
            TicketBroker.keyFor("loads the library");
            startShortage();
            assertFails(Kind.CLIENT_CAPACITY, () -> TicketBroker.connect(args[0]));
            limit("as", "unlimited");

            try (TicketBroker broker = TicketBroker.connect(args[0])) {
                until("a connection", () -> broker.connections().get(0).open());
                CountDownLatch elected = new CountDownLatch(1);
                Elector elector = broker.elector("e", "a", leadership -> elected.countDown());
                startShortage();
                assertFails(Kind.CLIENT_CAPACITY, elector::start);
                assertFails(Kind.CLIENT_CAPACITY, () -> broker.subscribe(event -> {}));
                useEveryKindOfCall(broker);

                limit("as", "unlimited");
                useEveryKindOfCall(broker);
                until(
                        "a worker of the pool",
                        () -> broker.holdAsync("k", it -> completedFuture(ForkJoinTask.inForkJoinPool()), LONG)
                                .get());
                elector.start();
                elected.await();
                elector.stop();
            }
        }

        private static void useEveryKindOfCall(TicketBroker broker) throws Exception {
            try (Ticket ticket = broker.acquire("k", LONG)) {
                CompletableFuture<TicketException> signal = ticket.onLoss();
                ticket.requestStop();
                signal.get();
            }
            AcquireFuture acquire = broker.acquireAsync("k", LONG.withKeep(Duration.ofHours(1)));
            acquire.whenDone().get();
            acquire.get().closeAsync().get();
        }

        private static void startShortage() throws Exception {
            String size = Files.readAllLines(Path.of("/proc/self/status")).stream()
                    .filter(line -> line.startsWith("VmSize:"))
                    .findFirst()
                    .orElseThrow();
            limit("as", Long.toString((Long.parseLong(size.replaceAll("\\D", "")) << 10) + (768 << 20)));
        }
    }

    @Test
    void anOpenClientNeedsNoNewThreadAndOtherCallsCanBeRepeated(TestServer server) throws Exception {
        runJava(List.of("-Xss1g"), NoThreads.class, server.address());
    }

    /** The JDK's logger loads the time zones for its first message, and a failure to load them is permanent. */
    static final class NoDescriptors {
        public static void main(String[] args) throws Exception {
            try (TicketBroker broker = TicketBroker.connect(args[0])) {
                broker.hold("k", Ticket::token);
                limit("nofile", "100");
                List<FileInputStream> files = new ArrayList<>();
                assertThrows(FileNotFoundException.class, () -> {
                    while (files.add(new FileInputStream("/dev/null"))) {}
                });
                Log.warn("the first warning", null);
                for (FileInputStream file : files) {
                    file.close();
                }
                ZonedDateTime.now().withZoneSameInstant(ZoneId.of("Europe/Paris"));
            }
        }
    }

    @Test
    void aWarningWithoutDescriptorsIsLoggedAndDoesNotBreakTheHost(TestServer server) throws Exception {
        String output = runJava(List.of(), NoDescriptors.class, server.address());
        assertTrue(output.contains("the first warning"), output);
    }

    private static void limit(String resource, String value) throws Exception {
        String pid = Long.toString(ProcessHandle.current().pid());
        Process prlimit = new ProcessBuilder("prlimit", "--pid", pid, "--" + resource + "=" + value + ":").start();
        assertEquals(0, prlimit.waitFor());
    }
}
