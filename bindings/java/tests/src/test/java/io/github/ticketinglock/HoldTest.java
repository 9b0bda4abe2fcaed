package io.github.ticketinglock;

import static io.github.ticketinglock.Support.LONG;
import static io.github.ticketinglock.Support.assertFails;
import static io.github.ticketinglock.Support.failure;
import static io.github.ticketinglock.Support.isFree;
import static java.util.concurrent.CompletableFuture.completedFuture;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.TicketException.LossReason;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.IOException;
import java.lang.ref.WeakReference;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.SubmissionPublisher;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;

/** What the Java layer adds to {@code hold} and {@code fromEnv}. The conformance scenarios cover the preset. */
@ExtendWith(TicketingExtension.class)
class HoldTest {
    @Test
    void deferredWorkIsRejectedAndItsLeaseIsLeftToExpire(TicketBroker broker) throws Exception {
        CompletableFuture<Object> pending = new CompletableFuture<>();
        for (Object deferred : List.of(
                pending, Stream.of(1), new SubmissionPublisher<>(), List.of(pending), Optional.of(Stream.of(1)))) {
            CompletableFuture<CompletableFuture<TicketException>> signal = new CompletableFuture<>();
            AtomicLong token = new AtomicLong();
            Locks.Block<Object, RuntimeException> block = ticket -> {
                token.set(ticket.token());
                signal.complete(ticket.onLoss());
                return deferred;
            };
            Exception error = assertThrows(IllegalStateException.class, () -> broker.hold("k", block, LONG));
            assertFalse(isFree(broker, "k"));
            assertTrue(error.getMessage().contains("would not cover"), error.getMessage());
            assertEquals(0, error.getSuppressed().length);
            assertEquals(LossReason.LEASE_EXPIRING, signal.get().get().lossReason());
            broker.release("k", token.get());
        }
        assertEquals(7, broker.hold("k", it -> completedFuture(7)).get());
    }

    @Test
    void theBlockCannotCloseOrDetachItsTicket(TicketBroker broker) throws Exception {
        boolean wasFree = broker.hold("k", ticket -> {
            ticket.close();
            ticket.abandon();
            ticket.closeAfter(Duration.ofNanos(1));
            assertFails(Kind.INVALID_INPUT, ticket::detach);
            return isFree(broker, "k");
        });
        assertFalse(wasFree);
        assertTrue(isFree(broker, "k"));
    }

    @Test
    void theBlockCanReleaseItsLockButNotHideALoss(TicketBroker broker) throws Exception {
        boolean wasFree = broker.hold("k", ticket -> {
            ticket.release();
            assertFails(Kind.NOT_HELD, ticket::release);
            assertFails(Kind.NOT_HELD, ticket::detach);
            return ticket.shouldStop() && isFree(broker, "k");
        });
        assertTrue(wasFree);
        Locks.Block<Object, RuntimeException> ignoring = ticket -> {
            broker.release("k", ticket.token());
            return ticket.releaseAsync().isDone();
        };
        assertFails(Kind.NOT_HELD, () -> broker.hold("k", ignoring));
    }

    @Test
    void theExceptionOfTheBlockPassesThrough(TicketBroker broker) throws Exception {
        IOException own = new IOException();
        Locks.Block<Object, IOException> losing = ticket -> {
            broker.release("k", ticket.token());
            throw own;
        };
        assertSame(own, assertThrows(IOException.class, () -> broker.hold("k", losing)));
        AcquireOptions once = LONG.withWait(Duration.ZERO);
        assertFails(Kind.TIMEOUT, () -> broker.tryHold("k", it -> broker.hold("k", Ticket::token, once)));
    }

    @Test
    void aBlockThatOutlastsTheDrainTimeoutFails(TestServer server) {
        TicketBroker broker = TicketBroker.builder(server.address())
                .drainTimeout(Duration.ZERO)
                .build();
        Locks.Block<Object, RuntimeException> block = ticket -> {
            broker.close();
            assertFails(Kind.NOT_HELD, ticket::checkHeld);
            return null;
        };
        assertEquals(
                LossReason.CLOSED,
                assertFails(Kind.NOT_HELD, () -> broker.hold("k", block)).lossReason());
    }

    @Test
    void anAsyncHoldReportsEveryOutcomeThroughItsFuture(TicketBroker broker) throws Exception {
        assertEquals(
                2,
                broker.holdAsync(
                                List.of("j", "k"),
                                it -> completedFuture(it.grants().size()))
                        .get());
        Locks.Block<CompletableFuture<Object>, RuntimeException> losing = ticket -> {
            broker.release("k", ticket.token());
            return completedFuture(7);
        };
        assertEquals(
                LossReason.NOT_HELD,
                failure(TicketException.class, broker.holdAsync("k", losing)).lossReason());
        failure(IOException.class, broker.holdAsync("k", ticket -> {
            losing.run(ticket);
            throw new IOException();
        }));
        assertEquals(
                Kind.INVALID_INPUT,
                failure(TicketException.class, broker.holdAsync("k", losing, LONG.withResolve(false)))
                        .kind());
        String message =
                failure(TicketException.class, broker.holdAsync("a b", losing)).getMessage();
        assertTrue(message.contains("keyFor"), message);
        failure(
                IllegalStateException.class,
                broker.holdAsync("k", it -> completedFuture(new CompletableFuture<>()), LONG));
        assertFalse(isFree(broker, "k"));
    }

    @Test
    void aCollectedHoldStaysRenewed(TicketBroker broker) throws Exception {
        AcquireOptions options = LONG.withLease(Duration.ofSeconds(4));
        CompletableFuture<WeakReference<Ticket>> started = new CompletableFuture<>();
        broker.holdAsync(
                "k",
                ticket -> {
                    started.complete(new WeakReference<>(ticket));
                    return new CompletableFuture<>();
                },
                options);
        WeakReference<Ticket> running = started.get();
        Support.until("a collection", () -> {
            System.gc();
            return running.get() == null;
        });
        // Each of these waits for the expiry of the one before.
        for (int lease = 0; lease < 3; lease++) {
            broker.acquire("plain", options).detach();
        }
        assertFalse(isFree(broker, "k"));
    }

    @Test
    void aWithdrawnSignalDoesNotRetainItsTicket(TicketBroker broker) throws Exception {
        WeakReference<Ticket> ended = broker.hold("k", ticket -> {
            ticket.onLoss().cancel(false);
            return new WeakReference<>(ticket);
        });
        Support.until("a collection", () -> {
            System.gc();
            return ended.get() == null;
        });
    }

    @Test
    void onlyTheOptionsThatAreSetReachTheCore(TicketBroker broker) {
        AcquireOptions none = AcquireOptions.defaults();
        assertEquals(
                Map.of("hold", true), AcquireOptions.forHold(false, none).values.byName());
        assertEquals(
                Map.of("hold", true, "wait", Duration.ofSeconds(1), "lease", Duration.ofSeconds(250)),
                AcquireOptions.forHold(true, LONG, none.withWait(Duration.ofSeconds(1)))
                        .values
                        .byName());
        assertFails(Kind.INVALID_INPUT, () -> broker.hold("k", Ticket::token, none.withResolve(false)));
        assertThrows(NullPointerException.class, () -> broker.hold("k", null));
        assertTrue(isFree(broker, "k"));
    }

    @Test
    void aSettingTakesPrecedenceOverItsVariable(TestServer server) throws Exception {
        Map<String, String> variables =
                Map.of("TICKETING_SERVERS", server.address(), "TICKETING_EXPECT_DOMAIN", "1".repeat(32));
        Support.runJava(List.of(), variables, FromEnv.class.getName());
    }

    @Test
    void aSettingAlsoReplacesTheVariableOfItsOtherForm(@TempDir Path directory) throws Exception {
        String secret = "a-secret-that-is-long-enough-for-the-server";
        String file = Files.writeString(directory.resolve("secret"), secret).toString();
        try (TestServer server = TestServer.start("--client-secret-file", file)) {
            for (String name : List.of("TICKETING_CLIENT_SECRET", "TICKETING_CLIENT_SECRET_FILE")) {
                Map<String, String> variables = Map.of("TICKETING_SERVERS", server.address(), name, "k3Jt9xQ2mZ7wP4vL");
                Support.runJava(List.of(), variables, Secrets.class.getName(), secret, file);
            }
            Map<String, String> variables =
                    Map.of("TICKETING_SERVERS", server.address(), "TICKETING_TLS_CA", file + ".wrong");
            Support.runJava(List.of(), variables, CaPem.class.getName());
        }
    }

    static final class Secrets {
        public static void main(String[] args) throws InterruptedException {
            try (TicketBroker text =
                            TicketBroker.builderFromEnv().secret(args[0]).build();
                    TicketBroker file = TicketBroker.builderFromEnv()
                            .secretFile(Path.of(args[1]))
                            .build()) {
                text.hold("k", Ticket::token);
                file.hold("k", Ticket::token);
            }
        }
    }

    static final class CaPem {
        public static void main(String[] args) {
            // The core reads a CA file first, so the error shows whether it would also trust that of the variable.
            String message = assertFails(Kind.TLS, TicketBroker.builderFromEnv().caPem("")::build)
                    .getMessage();
            assertFalse(message.contains(".wrong"), message);
        }
    }

    static final class FromEnv {
        public static void main(String[] args) throws InterruptedException {
            try (TicketBroker wrong = TicketBroker.fromEnv();
                    TicketBroker plain = TicketBroker.connect(System.getenv("TICKETING_SERVERS"))) {
                assertFails(Kind.WRONG_DOMAIN, () -> wrong.hold("k", Ticket::token));
                String domain = plain.hold("k", Ticket::domain);
                try (TicketBroker right =
                        TicketBroker.builderFromEnv().expectDomain(domain).build()) {
                    right.hold("k", Ticket::token);
                }
            }
        }
    }
}
