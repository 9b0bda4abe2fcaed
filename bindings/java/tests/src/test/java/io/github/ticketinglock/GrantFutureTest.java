package io.github.ticketinglock;

import static io.github.ticketinglock.Support.LONG;
import static io.github.ticketinglock.Support.failure;
import static io.github.ticketinglock.Support.isFree;
import static io.github.ticketinglock.Support.until;
import static io.github.ticketinglock.Support.untilWaiters;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.junit.TicketingExtension;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The lock of a future stays renewed exactly if code receives it. */
@ExtendWith(TicketingExtension.class)
class GrantFutureTest {

    private static final Duration LEASE = Duration.ofSeconds(6);
    private static final AcquireOptions KEPT = LONG.withLease(LEASE).withKeep(Duration.ofHours(1));

    /** One test, so that all cases share the wait for a lease. */
    @Test
    void onlyReceivedLocksStayHeld(TicketBroker broker) throws Exception {
        List<String> orphans = List.of("stage", "set", "campaign", "get", "limit", "fallback", "chain", "foreign");
        List<String> received = List.of("polled", "callback", "sibling", "used", "all");
        Tickets first = broker.acquireAll(received, LONG);
        Tickets second = broker.acquireAll(orphans, LONG);

        // These futures stay reachable, so the collector cannot end their locks.
        List<CompletableFuture<?>> retained = List.of(
                timeOutStage(broker.acquireAsync("stage", KEPT)),
                timeOutStage(broker.acquireAllAsync(List.of("set"), KEPT)),
                timeOutStage(broker.campaignAsync(
                        "campaign", "a", CampaignOptions.defaults().withLease(LEASE))),
                timeOutGet(broker.acquireAsync("get", KEPT)),
                broker.acquireAsync("limit", KEPT).orTimeout(1, TimeUnit.HOURS),
                broker.acquireAsync("fallback", KEPT).completeOnTimeout(null, 1, TimeUnit.HOURS),
                broker.tryAcquireAsync("unread", KEPT));
        timeOutStage(broker.acquireAsync("chain", KEPT).thenApply(ticket -> ticket));
        timeOutStage(CompletableFuture.completedFuture("foreign").thenCompose(key -> broker.acquireAsync(key, KEPT)));

        CompletableFuture<?> polled = timeOutGet(broker.acquireAsync("polled", KEPT));
        broker.acquireAsync("callback", KEPT).thenAccept(ticket -> {});
        timeOutStage(broker.acquireAsync("sibling", KEPT)).thenAccept(ticket -> {});
        timeOutStage(broker.acquireAsync("used", KEPT).thenApply(Ticket::token));
        AcquireFuture member = broker.acquireAsync("all", KEPT);
        CompletableFuture<?> all = CompletableFuture.allOf(member);

        for (String key : orphans) {
            untilWaiters(broker, key, 1);
        }
        first.close();
        until("the grants", () -> polled.isDone() && all.isDone());
        polled.get();
        second.close();
        for (String key : orphans) {
            until("the end of " + key, () -> {
                System.gc();
                Thread.sleep(100);
                return isFree(broker, key);
            });
        }
        until("the end of the unread lock", () -> isFree(broker, "unread"));
        retained.forEach(it -> assertEquals(
                Kind.INSUFFICIENT_LEASE, failure(TicketException.class, it).kind()));
        received.forEach(key -> assertFalse(isFree(broker, key), key));
        member.get().release();
    }

    @Test
    void timeoutOfTheFutureLeavesTheQueue(TicketBroker broker) throws Exception {
        try (Ticket held = broker.acquire("k", LONG)) {
            AcquireFuture failing = broker.acquireAsync("k", KEPT);
            AcquireFuture empty = broker.acquireAsync("k", KEPT);
            untilWaiters(broker, held.key(), 2);
            failure(TimeoutException.class, failing.orTimeout(1, TimeUnit.MILLISECONDS));
            assertNull(empty.completeOnTimeout(null, 1, TimeUnit.MILLISECONDS).get());
            untilWaiters(broker, held.key(), 0);
        }
    }

    private static CompletableFuture<?> timeOutStage(CompletableFuture<?> future) {
        failure(TimeoutException.class, future.thenAccept(ticket -> {}).orTimeout(1, TimeUnit.MILLISECONDS));
        return future;
    }

    private static CompletableFuture<?> timeOutGet(CompletableFuture<?> future) {
        assertThrows(TimeoutException.class, () -> future.get(1, TimeUnit.MILLISECONDS));
        return future;
    }
}
