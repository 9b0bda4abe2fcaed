package io.github.ticketinglock;

import static io.github.ticketinglock.Support.LONG;
import static io.github.ticketinglock.Support.TIMEOUT;
import static io.github.ticketinglock.Support.isFree;
import static io.github.ticketinglock.Support.until;
import static io.github.ticketinglock.Support.untilWaiters;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(TicketingExtension.class)
class LoadTest {
    private static final int CALLS = 10_000;
    private static final int KEYS = 100;

    @Test
    void futuresWaitWithoutAThreadEach(TicketBroker broker) throws Exception {
        List<Ticket> held = new ArrayList<>();
        for (int key = 0; key < KEYS; key++) {
            held.add(broker.acquire("k" + key, LONG));
        }
        int threads = count("task");
        AtomicLongArray lastTokens = new AtomicLongArray(KEYS);
        List<CompletableFuture<Void>> calls = new ArrayList<>();
        for (int i = 0; i < CALLS; i++) {
            int key = i % KEYS;
            calls.add(broker.acquireAsync("k" + key, LONG).thenCompose(ticket -> {
                assertTrue(Long.compareUnsigned(lastTokens.getAndSet(key, ticket.token()), ticket.token()) < 0);
                return ticket.releaseAsync();
            }));
        }
        for (Ticket ticket : held) {
            untilWaiters(broker, ticket.key(), CALLS / KEYS);
        }
        // The executor and the JVM start a few threads per core on demand.
        int limit = threads + 10 + 2 * Runtime.getRuntime().availableProcessors();
        assertTrue(count("task") <= limit);
        held.forEach(Ticket::release);
        calls.forEach(CompletableFuture::join);
        assertTrue(count("task") <= limit);
    }

    @Test
    void cancellationsLeaveNothingBehind(TestServer server, TicketBroker observer) throws Exception {
        until("the connections", () -> observer.connections().stream().allMatch(ConnectionStatus::open));
        int descriptors = count("fd");
        Random random = new Random(1);
        int cancelled = 0;
        int granted = 0;
        try (TicketBroker broker = TicketBroker.connect(server.address())) {
            broker.waitReady(TIMEOUT);
            // Replacing a random slot cancels calls that are unsent, queued, granted and being delivered.
            AcquireFuture[] slots = new AcquireFuture[KEYS];
            for (int i = 0; cancelled < CALLS; i++) {
                assertTrue(i < 10 * CALLS, "too few cancellations");
                int slot = random.nextInt(KEYS);
                if (slots[slot] != null && slots[slot].cancel(true)) {
                    cancelled++;
                } else if (slots[slot] != null) {
                    granted++;
                    slots[slot].get().release();
                }
                slots[slot] = broker.acquireAsync("k" + random.nextInt(KEYS / 4), LONG);
                LockSupport.parkNanos(i % 10 == 0 ? random.nextInt(500_000) : 0);
            }
            for (AcquireFuture acquire : slots) {
                if (!acquire.cancel(true)) {
                    acquire.get().release();
                }
            }
            assertTrue(granted > 0);
            // The client is still open, because closing it would release leaked locks.
            for (int i = 0; i < KEYS / 4; i++) {
                String key = "k" + i;
                until(key + " is free", () -> isFree(observer, key));
                assertEquals(0, observer.waiters(key));
            }
        }
        until("the descriptors are closed", () -> count("fd") <= descriptors);
        until("no call is pending", () -> !Call.hasPending());
    }

    /** Counts the threads ({@code task}) or descriptors ({@code fd}) of this process, including native ones. */
    private static int count(String resource) {
        String[] entries = Path.of("/proc/self", resource).toFile().list();
        assumeTrue(entries != null, "requires /proc");
        return entries.length;
    }
}
