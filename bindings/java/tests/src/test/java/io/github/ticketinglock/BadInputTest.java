package io.github.ticketinglock;

import static io.github.ticketinglock.Support.LONG;
import static io.github.ticketinglock.Support.TIMEOUT;
import static io.github.ticketinglock.Support.assertFails;
import static io.github.ticketinglock.Support.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

@ExtendWith(TicketingExtension.class)
class BadInputTest {
    @Test
    void nullNamesTheArgument(TicketBroker broker) throws Exception {
        try (Ticket ticket = broker.acquire("k")) {
            assertNullRejected("key", () -> broker.acquire(null));
            assertNullRejected("key", () -> broker.acquireAsync(null, LONG));
            assertNullRejected("key", () -> broker.release(null, 1));
            assertNullRejected("key", () -> broker.getLock(null));
            assertNullRejected("options", () -> broker.acquire("k", null));
            assertNullRejected("options", () -> broker.tryAcquire("k", null));
            assertNullRejected("keys", () -> broker.acquireAll(null, LONG));
            assertNullRejected("element of keys", () -> broker.acquireAll(Arrays.asList("a", null), LONG));
            assertNullRejected("name", () -> broker.campaign(null, "v"));
            assertNullRejected("value", () -> broker.campaign("e", null));
            assertNullRejected("options", () -> broker.campaign("e", "v", null));
            assertNullRejected("name", () -> broker.leader(null));
            assertNullRejected("name", () -> broker.watch(null));
            assertNullRejected("key", () -> broker.status(null));
            assertNullRejected("grant", () -> broker.adopt(null, TIMEOUT));
            assertNullRejected("timeout", () -> broker.waitReady(null));
            assertNullRejected("lease", () -> ticket.renew(null));
            assertNullRejected("upTo", () -> ticket.keep(null));
            assertNullRejected("wait", () -> LONG.withWait(null));
            assertNullRejected("name", () -> TicketBroker.keyFor(null));
            assertNullRejected("json", () -> Grant.fromJson(null));
            assertNullRejected("element of addresses", () -> TicketBroker.connect((String) null));
        }
    }

    @ParameterizedTest
    @ValueSource(ints = {0xd800, 0xdc00})
    void unpairedSurrogateIsRejected(int surrogate, TestServer server, TicketBroker broker) {
        String text = "hidden" + (char) surrogate;
        List<Executable> calls = List.of(
                () -> broker.acquire(text),
                () -> broker.acquireAll(List.of("a", text), LONG),
                () -> broker.release(text, 1),
                () -> broker.campaign("e", text),
                () -> broker.getLock(text).lock(),
                () -> TicketBroker.keyFor(text),
                () -> TicketBroker.builder(server.address()).secret(text).build());
        for (Executable call : calls) {
            assertFalse(assertInvalid("unpaired surrogate", call).contains("hidden"));
        }
        assertEquals(
                Kind.INVALID_INPUT,
                failure(TicketException.class, broker.acquireAsync(text, LONG)).kind());
    }

    @Test
    void keyIsMeasuredInStandardUtf8(TicketBroker broker) throws Exception {
        // JNI's modified UTF-8 would need 188 bytes.
        String key = "😀".repeat(31) + "\0é.";
        try (Ticket ticket = broker.acquire(key)) {
            assertEquals(key, ticket.key());
        }
        assertInvalid("128", () -> broker.acquire(key + "."));
        assertInvalid("128", () -> broker.acquire("k".repeat(1 << 20)));
    }

    @Test
    void durationOutOfRangeIsRejected(TicketBroker broker) throws Exception {
        try (Ticket ticket = broker.acquire("held")) {
            for (Duration negative : List.of(Duration.ofNanos(-1), Duration.ofSeconds(Long.MIN_VALUE))) {
                assertInvalid("wait", () -> broker.acquire("k", LONG.withWait(negative)));
                assertInvalid("lease", () -> broker.acquire("k", LONG.withLease(negative)));
                assertInvalid("keep", () -> broker.acquire("held", LONG.withKeep(negative)));
                assertInvalid("timeout", () -> broker.waitReady(negative));
                assertInvalid("lease", () -> ticket.renew(negative));
                assertInvalid("upTo", () -> ticket.keep(negative));
                assertInvalid("deadline", () -> broker.acquire("k", LONG.withDeadline(negative)));
                assertInvalid("timeout", () -> ticket.awaitStop(negative));
            }
            assertInvalid("lease", () -> ticket.renew(Duration.ofSeconds(250, 1)));
            assertInvalid("wait", () -> broker.acquire("k", LONG.withWait(ChronoUnit.FOREVER.getDuration())));
            assertInvalid(
                    "wait",
                    () -> broker.acquire("k", LONG.withWait(Duration.ofHours(24).plusNanos(1))));
            broker.acquire("k", LONG.withWait(Duration.ofHours(24))).close();
            broker.waitReady(ChronoUnit.FOREVER.getDuration());
        }
    }

    @Test
    void invalidSettingIsRejected(TestServer server, TicketBroker broker) {
        assertInvalid("address", TicketBroker::connect);
        assertInvalid(
                "maxPending -1",
                () -> TicketBroker.builder(server.address()).maxPending(-1).build());
        assertInvalid("expectDomain", TicketBroker.builder(server.address()).expectDomain("x")::build);
        assertInvalid("domain", () -> broker.adopt(new Grant("k", 1, 1, "x", TIMEOUT), TIMEOUT));
    }

    @Test
    void secretFileIsValidated(@TempDir Path directory) throws Exception {
        String secret = "a-secret-that-is-long-enough-for-the-server";
        Path file = Files.writeString(directory.resolve("secret"), secret + "\n");
        try (TestServer server = TestServer.start("--client-secret-file", file.toString())) {
            TicketBroker.Builder builder = TicketBroker.builder(server.address());
            assertInvalid("missing", builder.secretFile(directory.resolve("missing"))::build);
            try (TicketBroker broker = builder.secretFile(file).build()) {
                broker.waitReady(TIMEOUT);
            }
            assertInvalid("secretFile", builder.secret(secret)::build);
        }
    }

    @Test
    void closedClientRejectsCalls(TicketBroker broker) throws Exception {
        broker.close();
        assertFails(Kind.CLOSED, () -> broker.acquire("k"));
        assertFails(Kind.CLOSED, () -> broker.getLock("k").lock());
        assertFails(Kind.CLOSED, () -> broker.waitReady(TIMEOUT));
        assertFails(Kind.CLOSED, broker::connections);
        assertEquals(
                Kind.CLOSED,
                failure(TicketException.class, broker.acquireAsync("k", LONG)).kind());
        broker.close();
        broker.closeAsync().get();
    }

    private static void assertNullRejected(String name, Executable call) {
        assertEquals(name, assertThrows(NullPointerException.class, call).getMessage());
    }

    private static String assertInvalid(String expected, Executable call) {
        String message = assertFails(Kind.INVALID_INPUT, call).getMessage();
        assertTrue(message.contains(expected), message);
        return message;
    }
}
