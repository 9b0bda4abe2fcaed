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
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.BiConsumer;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The lock of a future stays renewed exactly if code receives it. */
@ExtendWith(TicketingExtension.class)
class GrantFutureTest {

    private static final Duration LEASE = Duration.ofSeconds(6);
    private static final AcquireOptions KEPT = LONG.withLease(LEASE).withKeep(Duration.ofHours(1));

    /** A new method could read the result without the knowledge of {@link GrantFuture}. */
    @Test
    void everyMethodOfTheJdkIsOverriddenOrReviewed() {
        String reviewed = String.join(
                "|",
                // These call newIncompleteFuture.
                "(handle|runAfterBoth|then(Accept|AcceptBoth|Apply|Combine|Compose|Run)|whenComplete)(Async)?",
                "((accept|applyTo|runAfter)Either|exceptionally(Compose)?)(Async)?|copy",
                // This attaches a dependent.
                "minimalCompletionStage",
                // These do not return the result.
                "cancel|complete(Async|Exceptionally)?|defaultExecutor|exceptionNow|getNumberOfDependents|isCancelled",
                "isCompletedExceptionally|obtrudeException|obtrudeValue|toString");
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
                List.of("stage", "set", "campaign", "get", "limit", "fallback", "foreign", "rejected", "queued");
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
                broker.tryAcquireAsync("unread", KEPT.withWait(Duration.ZERO)));
        timeOutStage(CompletableFuture.completedFuture("foreign").thenCompose(key -> broker.acquireAsync(key, KEPT)));
        broker.acquireAsync("rejected", KEPT).thenAcceptAsync(ticket -> {}, task -> {
            throw new RejectedExecutionException();
        });
        cancelWhenQueued(broker.acquireAsync("queued", KEPT));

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

    /** Cancels a stage after its source has passed it to an executor, which then skips the work. */
    private static void cancelWhenQueued(CompletableFuture<?> source) {
        CompletableFuture<Runnable> queued = new CompletableFuture<>();
        CompletableFuture<?> stage = source.thenRunAsync(() -> {}, queued::complete);
        queued.thenAccept(task -> {
            stage.cancel(false);
            task.run();
        });
    }

    /** No stage touches its ticket, and only the SDK refers to the futures. */
    @Test
    void runningStageKeepsItsLock(TicketBroker broker) throws Exception {
        CompletableFuture<?> finish = new CompletableFuture<>();
        ExecutorService pool = Executors.newCachedThreadPool();
        List<String> keys = new ArrayList<>();
        Map<String, BiConsumer<CompletableFuture<?>, Runnable>> forms = Map.of(
                "sync", (it, work) -> it.thenRun(work),
                "async", (it, work) -> it.thenRunAsync(work, pool),
                "later", (it, work) -> it.thenRun(() -> {}).thenRunAsync(work, pool),
                "copy", (it, work) -> it.copy().thenRunAsync(work, pool),
                "either", (it, work) -> it.runAfterEitherAsync(new CompletableFuture<>(), work, pool));
        try {
            for (String form : forms.keySet()) {
                for (boolean isGranted : new boolean[] {false, true}) {
                    String key = form + ":" + isGranted;
                    CompletableFuture<?> started = new CompletableFuture<>();
                    Ticket blocker = broker.acquire(key, LONG);
                    AcquireFuture future = broker.acquireAsync(key, KEPT);
                    if (isGranted) {
                        blocker.release();
                        future.whenDone().get();
                    }
                    // A synchronous stage can run on the thread that attaches it.
                    Future<?> attached = pool.submit(() -> forms.get(form).accept(future, () -> {
                        started.complete(null);
                        finish.join();
                    }));
                    if (!isGranted) {
                        attached.get();
                        blocker.release();
                    }
                    started.get();
                    keys.add(key);
                }
            }
            outlastTheLease(broker);
            assertEquals(
                    List.of(), keys.stream().filter(key -> isFree(broker, key)).toList());
        } finally {
            finish.complete(null);
            pool.shutdown();
        }
    }

    /** The JDK unlinks such a stage, which hides one other dependent. */
    @Test
    void blockedReaderGetsTheLockAfterAStageWhoseOtherInputWon(TicketBroker broker) throws Exception {
        Ticket blocker = broker.acquire("k", LONG);
        AcquireFuture future = broker.acquireAsync("k", KEPT);
        CompletableFuture<?> other = new CompletableFuture<>();
        future.runAfterEither(other, () -> {});
        other.complete(null);
        Support.Background<Ticket> reader = new Support.Background<>(future::get);
        until("the blocked reader", () -> reader.thread.getState() == Thread.State.WAITING);
        blocker.release();
        reader.get().release();
    }

    @Test
    void pollingTheStateOrTheResultReceivesTheLock(TicketBroker broker) throws Exception {
        AcquireFuture polled = broker.acquireAsync("polled", KEPT);
        until("the grant", () -> polled.state() != Future.State.RUNNING);
        assertEquals(Future.State.SUCCESS, polled.state());
        AcquireFuture read = broker.acquireAsync("read", KEPT);
        read.whenDone().get();
        Ticket ticket = read.resultNow();
        outlastTheLease(broker);
        polled.resultNow().close();
        ticket.close();
    }

    @Test
    void askingForTheErrorDoesNotReceiveTheLock(TicketBroker broker) throws Exception {
        AcquireFuture future = broker.acquireAsync("k", KEPT);
        future.whenDone().get();
        assertThrows(IllegalStateException.class, future::exceptionNow);
        until("the release", () -> isFree(broker, "k"));
        assertEquals(Future.State.FAILED, future.state());
        assertEquals(Kind.INSUFFICIENT_LEASE, ((TicketException) future.exceptionNow()).kind());
        assertThrows(IllegalStateException.class, future::resultNow);
    }

    @Test
    void cancellingAWithheldResultReleasesTheLock(TicketBroker broker) throws Exception {
        AcquireFuture future = broker.acquireAsync("k", LONG.withKeep(Duration.ofHours(1)));
        future.whenDone().get();
        assertTrue(future.cancel(false));
        until("the release", () -> isFree(broker, "k"));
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
                "stalled-copy", it -> after(it, () -> it.copy().thenRunAsync(() -> {}, task -> {})));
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
                        }
                    }
                }
                combined.get();
            }
        }
        outlastTheLease(broker);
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

    /** Waits until every earlier lock would have been released or have expired, if it were unreceived or collected. */
    private static void outlastTheLease(TicketBroker broker) throws Exception {
        System.gc();
        broker.acquireAsync("unread", KEPT).whenDone().get();
        until("the end of the unread lock", () -> isFree(broker, "unread"));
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
