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
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.junit.TicketingExtension;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The lock of a future stays renewed exactly if code receives it. */
@ExtendWith(TicketingExtension.class)
class GrantFutureTest {

    private static final Duration LEASE = Duration.ofSeconds(6);
    private static final AcquireOptions KEPT = LONG.withLease(LEASE).withKeep(Duration.ofHours(1));

    @Test
    void aChangedJdkDisablesTheInference() {
        assertTrue(CompatReceipt.SUPPORTS_JDK, "CompletableFuture has changed: review CompatReceipt");
        assertFalse(CompatReceipt.supports(() -> new CompletableFuture<>() {
            @Override
            public int getNumberOfDependents() {
                return 0;
            }
        }));
        assertFalse(CompatReceipt.supports(() -> new CompletableFuture<>() {
            @Override
            public CompletableFuture<Void> thenRunAsync(Runnable action, Executor executor) {
                return thenCompose(result -> runAsync(action, executor));
            }
        }));
    }

    /** A new method could read the result without the knowledge of {@link CompatReceipt}. */
    @Test
    void everyMethodOfTheJdkIsOverriddenOrReviewed() {
        String reviewed = String.join(
                "|",
                // These call newIncompleteFuture.
                "handle|runAfterBoth|then(Accept|AcceptBoth|Apply|Combine|Compose|Run)|whenComplete",
                // These do not return the result.
                "completeAsync|defaultExecutor|exceptionNow|getNumberOfDependents|isCancelled",
                "isCompletedExceptionally|obtrudeException|obtrudeValue|state|toString");
        List<Method> unknown = Arrays.stream(GrantFuture.class.getMethods())
                .filter(it -> it.getDeclaringClass().getPackage() == CompletableFuture.class.getPackage())
                .filter(it -> !it.isBridge() && !Modifier.isStatic(it.getModifiers()))
                .filter(it -> !it.getName().matches(reviewed))
                .toList();
        assertEquals(List.of(), unknown);
    }

    /** One test, so that all cases share the wait for a lease. */
    @Test
    void onlyReceivedLocksStayHeld(TicketBroker broker) throws Exception {
        List<String> orphans =
                List.of("stage", "set", "campaign", "get", "limit", "fallback", "chain", "async-chain", "foreign");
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
        timeOutStage(broker.acquireAsync("async-chain", KEPT).thenApplyAsync(ticket -> ticket));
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
    void asyncStageReceivesTheLockOnlyWhenItStarts(TicketBroker broker) throws Exception {
        Queue<Runnable> backlog = new ConcurrentLinkedQueue<>();
        Executor rejecting = task -> {
            throw new RejectedExecutionException();
        };
        List<String> orphans = new ArrayList<>(List.of("campaign", "cancelled"));
        List<String> received = new ArrayList<>(List.of("running"));
        List<CompletableFuture<?>> late = new ArrayList<>();

        // This stage outlasts its first lease, and never touches its ticket.
        CompletableFuture<?> finish = new CompletableFuture<>();
        broker.acquireAsync("running", KEPT).thenRunAsync(finish::join);
        CompletableFuture<?> cancelled = broker.acquireAsync("cancelled", KEPT).thenRunAsync(() -> {}, backlog::add);
        until("the queued task", () -> !backlog.isEmpty());
        cancelled.cancel(false);
        backlog.remove().run();

        // A bounded executor can block the thread that submits the stage.
        Ticket blocker = broker.acquire("blocked", LONG);
        broker.acquireAsync("blocked", KEPT).thenRunAsync(() -> {}, task -> finish.join());
        untilWaiters(broker, "blocked", 1);
        blocker.release();
        orphans.add("blocked");

        // These stages wait for their other input, not for an executor.
        List<CompletableFuture<?>> combined = List.of(
                broker.acquireAsync("combine", KEPT).thenCombineAsync(finish, (ticket, other) -> ticket),
                broker.acquireAsync("accept", KEPT).thenAcceptBothAsync(finish, (ticket, other) -> {}),
                broker.acquireAsync("both", KEPT).copy().runAfterBothAsync(finish, () -> {}));
        received.addAll(List.of("combine", "accept", "both"));
        timeOutStage(broker.acquireAsync("uncombined", KEPT).runAfterBothAsync(finish, () -> {}));
        orphans.add("uncombined");

        for (Method method : CompletableFuture.class.getMethods()) {
            if (method.isBridge() || !method.getName().matches("copy|exceptionally.*")) {
                continue;
            }
            for (boolean isGranted : new boolean[] {false, true}) {
                String key = method.getName() + method.getParameterCount() + isGranted;
                attach(broker, key, isGranted, method, Runnable::run).thenRun(() -> {});
                attach(broker, key + "-read", isGranted, method, Runnable::run).get();
                received.addAll(List.of(key, key + "-read"));
                CompletableFuture<?> relay = attach(broker, key + "-hung", isGranted, method, Runnable::run);
                late.add(relay.copy().orTimeout(1, TimeUnit.HOURS).thenRunAsync(() -> {}, backlog::add));
                orphans.add(key + "-hung");
            }
        }

        for (Method method : CompletionStage.class.getMethods()) {
            if (!method.getName().endsWith("Async") || method.getName().startsWith("exceptionally")) {
                continue;
            }
            for (boolean isGranted : new boolean[] {false, true}) {
                String key = method.getName() + method.getParameterCount() + isGranted;
                attach(broker, key, isGranted, method, Runnable::run).get();
                received.add(key);
                if (List.of(method.getParameterTypes()).contains(Executor.class)) {
                    late.add(attach(broker, key + "-hung", isGranted, method, backlog::add));
                    attach(broker, key + "-rejected", isGranted, method, rejecting);
                    orphans.addAll(List.of(key + "-hung", key + "-rejected"));
                }
            }
        }
        late.add(
                broker.campaignAsync("campaign", "a", CampaignOptions.defaults().withLease(LEASE))
                        .thenAcceptAsync(ticket -> {}, backlog::add));
        until("the queued tasks", () -> backlog.size() == late.size());

        for (String key : orphans) {
            until("the end of " + key, () -> isFree(broker, key));
        }
        received.forEach(key -> assertFalse(isFree(broker, key), key));
        finish.complete(null);
        combined.forEach(CompletableFuture::join);
        backlog.forEach(Runnable::run);
        late.forEach(it -> assertEquals(
                Kind.INSUFFICIENT_LEASE, failure(TicketException.class, it).kind()));
    }

    /** These two methods attach to a future without calling it, and do not attach to a completed one. */
    @Test
    void allOfAndAnyOfKeepTheLock(TicketBroker broker) throws Exception {
        Map<String, UnaryOperator<CompletableFuture<Ticket>>> sources = Map.of(
                "plain", it -> it,
                "copy", CompletableFuture::copy,
                "exceptionally", it -> it.exceptionally(error -> null).copy(),
                "limit", it -> it.orTimeout(1, TimeUnit.HOURS),
                "copied", it -> after(it, it::copy),
                "polled", it -> after(it, it::isDone),
                "cancelled", it -> after(it, () -> it.thenRunAsync(() -> {}).cancel(false)),
                "stalled", it -> after(it, () -> it.thenRunAsync(() -> {}, task -> {})),
                "stalled-copy", it -> after(it, () -> it.copy().thenRunAsync(() -> {}, task -> {})),
                "either",
                        it -> after(it, () -> {
                            CompletableFuture<?> other = new CompletableFuture<>();
                            it.runAfterEither(other, () -> {});
                            it.runAfterEitherAsync(other, () -> {});
                            other.complete(null);
                        }));
        Map<String, CompletableFuture<Ticket>> members = new HashMap<>();
        for (String name : sources.keySet()) {
            for (String order :
                    List.of("grant,derive,all", "derive,grant,all", "derive,all,grant", "derive,grant,any")) {
                String key = name + ":" + order;
                Ticket blocker = broker.acquire(key, LONG);
                AcquireFuture future = broker.acquireAsync(key, KEPT);
                CompletableFuture<?> combined = null;
                for (String step : order.split(",")) {
                    switch (step) {
                        case "derive" -> members.put(key, sources.get(name).apply(future));
                        case "all" -> combined = CompletableFuture.allOf(members.get(key));
                        case "any" -> combined = CompletableFuture.anyOf(members.get(key), new CompletableFuture<>());
                        default -> {
                            blocker.release();
                            future.whenDone().get();
                            assertFalse(future.cancel(false), key);
                        }
                    }
                }
                combined.get();
            }
        }
        broker.acquireAsync("unread", KEPT).whenDone().get();
        System.gc();
        until("the end of the unread lock", () -> isFree(broker, "unread"));
        assertEquals(
                List.of(),
                members.keySet().stream()
                        .filter(key -> isFree(broker, key))
                        .sorted()
                        .toList());
        members.values().forEach(it -> it.join().release());
    }

    @Test
    void aLateAllOfSucceedsOnlyIfItKeepsTheLock(TicketBroker broker) throws Exception {
        AcquireOptions options = KEPT.withLease(Duration.ofSeconds(1));
        List<CompletableFuture<Ticket>> members = new ArrayList<>();
        for (int i = 0; i < 24; i++) {
            AcquireFuture future = broker.acquireAsync("k" + i, options);
            members.add(i % 2 == 0 ? future : future.copy());
        }
        AcquireFuture unread = broker.acquireAsync("unread", options);
        // The attachments span the first lease, the time to read the result, and the release.
        List<CompletableFuture<Boolean>> successes = new ArrayList<>();
        for (CompletableFuture<Ticket> member : members) {
            Thread.sleep(100);
            successes.add(CompletableFuture.allOf(member).handle((result, error) -> error == null));
        }
        until("the end of the unread lock", unread::isCompletedExceptionally);
        for (int i = 0; i < members.size(); i++) {
            if (successes.get(i).get()) {
                members.get(i).get().close();
            }
        }
    }

    @Test
    void asyncStageGetsTheUnwrappedError(TicketBroker broker) throws Exception {
        try (Ticket held = broker.acquire("k", LONG)) {
            AcquireFuture future = broker.acquireAsync(held.key(), KEPT);
            CompletableFuture<Throwable> seen = future.handleAsync((ticket, error) -> error);
            TimeoutException cause = new TimeoutException();
            future.completeExceptionally(cause);
            assertEquals(cause, seen.get());
        }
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

    /** Attaches a stage before or after the grant. Its function only rethrows an error that it is given. */
    private static CompletableFuture<?> attach(
            TicketBroker broker, String key, boolean isGranted, Method method, Executor executor) throws Exception {
        CompletableFuture<?> done = CompletableFuture.completedFuture(null);
        Object[] arguments = Arrays.stream(method.getParameterTypes())
                .map(type -> {
                    if (type == Executor.class) {
                        return executor;
                    } else if (type == CompletionStage.class) {
                        return method.getName().contains("Either") ? new CompletableFuture<>() : done;
                    }
                    return Proxy.newProxyInstance(null, new Class<?>[] {type}, (proxy, function, values) -> {
                        if (values != null && values[values.length - 1] instanceof Throwable error) {
                            throw error;
                        }
                        return done;
                    });
                })
                .toArray();
        try (Ticket blocker = broker.acquire(key, LONG)) {
            AcquireFuture future = broker.acquireAsync(key, KEPT);
            if (isGranted) {
                blocker.release();
                future.whenDone().get();
            }
            return (CompletableFuture<?>) method.invoke(future, arguments);
        }
    }

    private static <T> T after(T result, Runnable action) {
        action.run();
        return result;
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
