package io.github.ticketinglock;

import static io.github.ticketinglock.Support.assertFails;
import static io.github.ticketinglock.Support.failure;
import static io.github.ticketinglock.Support.until;
import static io.github.ticketinglock.Support.untilWaiters;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.Support.Background;
import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.lang.ref.WeakReference;
import java.time.Duration;
import java.util.Iterator;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** What the Java layer adds to elections: blocking, interruption, garbage collection and the state of a watch. */
@ExtendWith(TicketingExtension.class)
class ElectionTest {
    /** The lease does not expire during a test. */
    private static final CampaignOptions LONG = CampaignOptions.defaults().withLease(Duration.ofSeconds(250));

    @Test
    void interruptedCandidateLeavesTheQueueAndCloseResigns(TicketBroker broker) throws Exception {
        try (Ticket leadership = broker.campaign("e", "é 😀", LONG)) {
            Background<Ticket> candidate = new Background<>(() -> broker.campaign("e", "b", LONG));
            untilWaiters(broker, "e", 1);
            candidate.thread.interrupt();
            failure(InterruptedException.class, candidate);
            untilWaiters(broker, "e", 0);
            Leader leader = broker.leader("e").orElseThrow();
            assertEquals("é 😀", leader.value());
            assertEquals(leadership.token(), leader.token());
        }
        assertEquals(0, broker.status("e").holders());
    }

    @Test
    void leadershipIsNotGarbageCollected(TicketBroker broker) throws Exception {
        WeakReference<Ticket> leadership = new WeakReference<>(broker.campaign("e", "a", LONG));
        WeakReference<Object> garbage = new WeakReference<>(new Object());
        until("a garbage collection", () -> {
            System.gc();
            return garbage.refersTo(null);
        });
        assertFalse(leadership.refersTo(null));
        leadership.get().close();
    }

    @Test
    void cancelledCallDoesNotLoseAChange(TestServer server) throws Exception {
        BlockingQueue<Runnable> deliveries = new LinkedBlockingQueue<>();
        try (TicketBroker broker = TicketBroker.builder(server.address())
                        .executor(deliveries::add)
                        .build();
                LeaderWatch watch = broker.watch("e")) {
            assertEquals(Optional.empty(), watch.next());
            CompletableFuture<Optional<Leader>> cancelled = watch.nextAsync();
            assertThrows(IllegalStateException.class, watch::next);
            try (Ticket leadership = broker.campaign("e", "a", LONG)) {
                Runnable delivery = deliveries.take();
                cancelled.cancel(false);
                delivery.run();
                assertEquals(leadership.token(), watch.next().orElseThrow().token());
            }
            assertEquals(Optional.empty(), watch.next());
        }
    }

    @Test
    void interruptOrCloseEndsTheIteration(TicketBroker broker) throws Exception {
        LeaderWatch watch = broker.watch("e");
        assertEquals(Optional.empty(), watch.iterator().next());

        Background<Boolean> interrupted = waitingForAChange(watch);
        interrupted.thread.interrupt();
        assertTrue(interrupted.get());

        Background<Boolean> closed = waitingForAChange(watch);
        watch.close();
        assertFalse(closed.get());
        assertThrows(CancellationException.class, watch::next);
        assertTrue(watch.nextAsync().isCancelled());
    }

    @Test
    void watchThrowsTheErrorsOfTheClient(TicketBroker broker) throws Exception {
        assertFails(Kind.INVALID_INPUT, broker.watch("a b")::next);
        Iterator<Optional<Leader>> leaders = broker.watch("e").iterator();
        leaders.next();
        broker.close();
        assertFails(Kind.CLOSED, leaders::hasNext);
    }

    /** Returns a task that expects the iteration to end. Its result is the interrupt status. */
    private static Background<Boolean> waitingForAChange(LeaderWatch watch) throws Exception {
        Background<Boolean> task = new Background<>(() -> {
            assertFalse(watch.iterator().hasNext());
            return Thread.interrupted();
        });
        until("the thread waits", () -> task.thread.getState() == Thread.State.WAITING || task.isDone());
        assertFalse(task.isDone());
        return task;
    }
}
