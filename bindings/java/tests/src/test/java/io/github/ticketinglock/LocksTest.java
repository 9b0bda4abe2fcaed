package io.github.ticketinglock;

import static io.github.ticketinglock.Support.LONG;
import static io.github.ticketinglock.Support.assertFails;
import static io.github.ticketinglock.Support.failure;
import static io.github.ticketinglock.Support.isFree;
import static io.github.ticketinglock.Support.until;
import static io.github.ticketinglock.Support.untilWaiters;
import static java.util.Objects.requireNonNull;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(TicketingExtension.class)
class LocksTest {
    @Test
    void anAttemptDistinguishesASkipFromANullResult(TicketBroker broker) throws Exception {
        assertNull(broker.tryHold("k", ticket -> null).value());
        try (Ticket held = broker.acquire("held", LONG)) {
            Locks.Attempt<Long> attempt = broker.tryHold(held.key(), Ticket::token);
            assertTrue(attempt.isSkipped());
            assertThrows(IllegalStateException.class, attempt::value);
        }
        assertFails(Kind.INVALID_INPUT, () -> broker.tryHold("a b", Ticket::token));
    }

    @Test
    void aCallThatNeverWaitsRejectsAWait(TicketBroker broker) {
        AcquireOptions waits = AcquireOptions.defaults().withWait(Duration.ofNanos(1));
        String message = assertFails(Kind.INVALID_INPUT, () -> broker.tryAcquire("k", waits))
                .getMessage();
        assertTrue(message.endsWith("use acquire"));
        assertEquals(message, broker.tryAcquireAsync("k", waits).exceptionNow().getMessage());
    }

    @Test
    void workThatOutlivesItsBlockIsSignalledBeforeTheRelease(TestServer server) throws Exception {
        // The signal must not depend on the executor.
        try (TicketBroker broker =
                TicketBroker.builder(server.address()).executor(task -> {}).build()) {
            CompletableFuture<CompletableFuture<TicketException>> signal = new CompletableFuture<>();
            assertThrows(
                    IOException.class,
                    () -> broker.hold("k", ticket -> {
                        signal.complete(ticket.onLoss());
                        throw new IOException();
                    }));
            assertEquals(
                    TicketException.LossReason.CLOSED, signal.get().getNow(null).lossReason());
            assertTrue(isFree(broker, "k"));
            assertThrows(
                    CancellationException.class,
                    broker.hold("k", it -> new AtomicReference<>(it.onLoss())).get()::get);
        }
    }

    @Test
    void aStageThatTimesOutSignalsItsWork(TicketBroker broker) throws Exception {
        CompletableFuture<CompletableFuture<TicketException>> signal = new CompletableFuture<>();
        CompletableFuture<Object> result = broker.holdAsync(
                "k",
                ticket -> {
                    signal.complete(ticket.onLoss());
                    return new CompletableFuture<>().orTimeout(1, TimeUnit.MILLISECONDS);
                },
                LONG);
        failure(TimeoutException.class, result);
        assertEquals(
                TicketException.LossReason.CLOSED, signal.get().getNow(null).lossReason());
    }

    @Test
    void anAsyncBlockCompletesAfterTheRelease(TicketBroker broker) throws Exception {
        assertEquals(
                7,
                broker.holdAsync("k", it -> CompletableFuture.completedStage(7), LONG)
                        .get());
        assertTrue(isFree(broker, "k"));
        List<Locks.Block<CompletionStage<Object>, ?>> failing = List.of(
                it -> null,
                it -> CompletableFuture.failedStage(new NullPointerException()),
                it -> requireNonNull(null));
        for (var block : failing) {
            failure(NullPointerException.class, broker.holdAsync("k", block, LONG));
            assertTrue(isFree(broker, "k"));
        }
    }

    @Test
    void cancellationLeavesTheQueueOrRequestsAStop(TicketBroker broker) throws Exception {
        CompletableFuture<Ticket> started = new CompletableFuture<>();
        CompletableFuture<Object> work = new CompletableFuture<>();
        CompletableFuture<?> running = broker.holdAsync(
                "k",
                ticket -> {
                    started.complete(ticket);
                    return work;
                },
                LONG);
        assertFalse(started.get().shouldStop());
        CompletableFuture<?> waiting = broker.holdAsync("k", it -> new CompletableFuture<>(), LONG);
        untilWaiters(broker, "k", 1);
        waiting.cancel(false);
        untilWaiters(broker, "k", 0);

        running.cancel(false);
        assertTrue(started.get().shouldStop());
        assertFalse(isFree(broker, "k"));
        work.complete(null);
        until("the release", () -> isFree(broker, "k"));
    }
}
