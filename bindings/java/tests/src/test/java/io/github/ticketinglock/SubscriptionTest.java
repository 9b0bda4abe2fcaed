package io.github.ticketinglock;

import static io.github.ticketinglock.Support.assertFails;
import static org.junit.jupiter.api.Assertions.assertEquals;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.junit.TicketingExtension;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(TicketingExtension.class)
class SubscriptionTest {
    @Test
    void brokenSubscribersAffectNoLockAndNoOtherSubscriber(TicketBroker broker) throws Exception {
        CompletableFuture<?> unblock = new CompletableFuture<>();
        Queue<LockEvent> events = new ConcurrentLinkedQueue<>();
        broker.subscribe(event -> unblock.join(), () -> {
            throw new IllegalStateException("injected");
        });
        Subscription throwing = broker.subscribe(
                event -> {
                    events.add(event);
                    throw new AssertionError("injected");
                },
                () -> "parent");

        long token = broker.hold("k", Ticket::token);
        broker.closeAsync().get();
        throwing.whenDone().get();
        assertEquals(
                List.of("acquire [k] parent", "release [k] parent"),
                events.stream()
                        .filter(it -> it.token() == token)
                        .map(it -> it.kind() + " " + it.keys() + " " + it.traceParent())
                        .toList());
        broker.close();
        throwing.close();
        unblock.complete(null);
        assertFails(Kind.CLOSED, () -> broker.subscribe(event -> {}));
    }
}
