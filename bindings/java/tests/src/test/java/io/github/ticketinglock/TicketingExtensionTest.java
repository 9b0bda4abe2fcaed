package io.github.ticketinglock;

import static io.github.ticketinglock.Support.ATTEMPT;
import static io.github.ticketinglock.Support.TIMEOUT;
import static io.github.ticketinglock.Support.assertFails;
import static io.github.ticketinglock.Support.isFree;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.UncheckedIOException;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

class TicketingExtensionTest {
    @RegisterExtension
    static final TicketingExtension TICKETING = new TicketingExtension("--max-hold", "0");

    private static final List<TicketBroker> USED = new CopyOnWriteArrayList<>();

    @RepeatedTest(2)
    void eachTestGetsANewServer(TicketBroker broker) {
        broker.tryAcquire("k", ATTEMPT).orElseThrow().detach();
        USED.add(broker);
    }

    @Test
    void flagsReachTheServer(TicketBroker broker) throws Exception {
        try (Ticket ticket = broker.acquire("k")) {
            assertThrows(TicketException.class, () -> ticket.renew(TIMEOUT));
        }
    }

    @Test
    void startupFailureIncludesTheServerOutput() {
        String message = assertThrows(UncheckedIOException.class, () -> TestServer.start("--unknown-flag"))
                .getMessage();
        assertTrue(message.contains("--unknown-flag"), message);
    }

    @Nested
    class SharedServer {
        private static TicketBroker shared;

        @BeforeAll
        static void start(TicketBroker broker) {
            shared = broker;
            USED.add(broker);
        }

        @RepeatedTest(2)
        void testsShareTheClientOfBeforeAll(TicketBroker broker) {
            assertSame(shared, broker);
            assertTrue(isFree(broker, "k"));
        }
    }

    @AfterAll
    static void clientsWereClosed() {
        USED.forEach(broker -> assertFails(Kind.CLOSED, broker::connections));
    }
}
