package io.github.ticketinglock;

import io.github.ticketinglock.TicketException.Kind;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * Decides once whether code has received the lock of a {@link GrantFuture}. Reading the result or using the ticket is
 * proof. Everything else is inferred from the future's dependents.
 *
 * <p>Frozen: released programs rely on the inference, and new code must not.
 */
final class CompatReceipt<T> {
    // A dead stage cannot simply cancel the acquire, because a caller may poll with timeouts and read the result later.
    //
    // `allOf` and `anyOf` call no method of the future, and leave no trace on a completed future. So a result that
    // nothing awaits is withheld from the future until a method needs it, or a poll finds a new dependent. If
    // neither happens, the future fails without ever having succeeded.

    /** If false, nothing is inferred, so a lock stays held until it is closed or its auto-renewal ends. */
    static final boolean SUPPORTS_JDK = supports(CompletableFuture::new);

    private static final long MAX_POLL_MILLIS = 16;

    /** The time after the first lease during which the result can still be read. */
    private static final Duration READ_TIME = Duration.ofSeconds(1);

    final CompletableFuture<@Nullable Void> done;
    /** Like {@code done}, but also completes for a withheld result. */
    final CompletableFuture<@Nullable Void> decided;
    /** The result, even while it is withheld. Cancelled if the future completes in another way. */
    final CompletableFuture<T> grant = new CompletableFuture<>();

    /** Also the one monitor of a future and all its relays, which call each other in both directions. */
    final CompatReceiptTimeout timeout;

    private final CompletableFuture<@Nullable Void> pinned;
    /** The receipts of the futures that pass this result on. They share the two fields above. */
    private final List<CompatReceipt<T>> relays = new ArrayList<>();
    /** The parent of the synchronous stages. */
    private final Stage<?> root = new Stage<>();
    /** The parent of the asynchronous stage or relay that this thread is attaching. */
    private final ThreadLocal<@Nullable Stage<?>> asyncParent = new ThreadLocal<>();

    private final GrantFuture<T> future;
    private int knownDependents;
    private boolean hasUnknownStage;
    private @Nullable String offeredKey;

    CompatReceipt(GrantFuture<T> future, CompatReceiptTimeout timeout, CompletableFuture<@Nullable Void> pinned) {
        this.future = future;
        this.timeout = timeout;
        this.pinned = pinned;
        done = future.handle((result, error) -> null);
        decided = done.copy();
        knownDependents = future.getNumberOfDependents();
    }

    /** Checks the two undocumented behaviours without which a lock could be released while code relies on it. */
    static boolean supports(Supplier<CompletableFuture<Object>> newFuture) {
        CompletableFuture<Object> all = newFuture.get();
        CompletableFuture<Object> any = newFuture.get();
        CompletableFuture.allOf(all);
        CompletableFuture.anyOf(any, new CompletableFuture<>());
        boolean countsDependents = all.getNumberOfDependents() > 0 && any.getNumberOfDependents() > 0;

        CompletableFuture<Object> source = newFuture.get();
        List<Runnable> tasks = new ArrayList<>();
        CompletableFuture<?> early = source.thenRunAsync(() -> {}, tasks::add);
        source.complete("ticket");
        CompletableFuture<?> late = source.thenRunAsync(() -> {}, tasks::add);
        source.obtrudeException(new IllegalStateException());
        List.copyOf(tasks).forEach(Runnable::run);
        boolean rereadsResult = early.isCompletedExceptionally() && late.isCompletedExceptionally();
        return countsDependents && rereadsResult;
    }

    boolean isWithheld() {
        return grant.isDone() && !grant.isCancelled() && !future.isPublished();
    }

    <U> CompletableFuture<U> attachAsync(Executor executor, Function<Executor, CompletableFuture<U>> attach) {
        Stage<?> parent = new Stage<>();
        BooleanSupplier isAwaited = parent::isAwaited;
        Executor wrapper = task -> {
            timeout.resume(isAwaited);
            executor.execute(() -> {
                if (!parent.pending().isEmpty()) {
                    receive(parent.isAwaited());
                }
                // The task reads the result again, so a late one gets the error and not a released ticket.
                task.run();
            });
        };
        timeout.pauseWhile(isAwaited);
        try {
            return attachTo(parent, () -> attach.apply(wrapper));
        } catch (RuntimeException error) {
            timeout.resume(isAwaited);
            throw error;
        }
    }

    GrantFuture<T> attachRelay(GrantFuture<T> relay, Supplier<CompletableFuture<T>> attach) {
        CompletableFuture<T> stage = attachTo(new Stage<>(), attach);
        CompatReceipt<T> tracked = new CompatReceipt<>(relay, timeout, pinned);
        relay.receipt = tracked;
        tracked.done.thenRun(() -> stage.cancel(false));
        addRelay(tracked);
        grant.thenAccept(tracked.grant::complete);
        if (relay.isPrivate) {
            tracked.grant.runAfterBoth(timeout.armed, relay::publish);
        }
        decided.thenRun(tracked::reportWithheld);
        stage.handle((result, error) -> {
            if (error != null) {
                return relay.completeExceptionally(error);
            }
            tracked.grant.complete(result);
            relay.publish();
            return true;
        });
        return relay;
    }

    private void addRelay(CompatReceipt<T> relay) {
        synchronized (timeout) {
            relays.removeIf(it -> it.done.isDone());
            relays.add(relay);
            if (offeredKey != null) {
                relay.offerToStages(offeredKey);
            }
        }
    }

    private <U> CompletableFuture<U> attachTo(Stage<?> parent, Supplier<CompletableFuture<U>> attach) {
        asyncParent.set(parent);
        try {
            return attach.get();
        } finally {
            asyncParent.remove();
        }
    }

    <U> CompletableFuture<U> newStage() {
        synchronized (timeout) {
            knownDependents++;
            Stage<?> parent = asyncParent.get();
            asyncParent.remove();
            if (parent != null) {
                return parent.newIncompleteFuture();
            }
            receive(true);
            return offeredKey == null ? root.newIncompleteFuture() : new CompletableFuture<>();
        }
    }

    void addUnknownStage() {
        synchronized (timeout) {
            receive(true);
            hasUnknownStage = true;
        }
    }

    /** Completes with a result that contains this lock. Returns false if the future is already complete. */
    boolean offer(T result, LockHandle handle, Executor executor) {
        Duration lease = handle.remaining();
        boolean hasStage = track(handle);
        if (future.isPublished() || !grant.complete(result)) {
            return false;
        }
        if (hasStage) {
            future.publish();
        } else {
            withhold(lease, executor);
        }
        timeout.armed.complete(null);
        reportWithheld();
        return true;
    }

    private void withhold(Duration lease, Executor executor) {
        try {
            timeout.start(lease.plus(READ_TIME));
            poll(1, executor);
        } catch (OutOfMemoryError noTimerThread) {
            // Nothing can be inferred without the JDK's timer.
            receive(false);
            future.publish();
        }
    }

    private void reportWithheld() {
        if (isWithheld()) {
            decided.complete(null);
        }
    }

    private void poll(long delayMillis, Executor executor) {
        CompletableFuture.delayedExecutor(delayMillis, TimeUnit.MILLISECONDS, Runnable::run)
                .execute(() -> {
                    if (!isWithheld()) {
                        return;
                    }
                    if (hasUnknownDependent() || timeout.isReceived.isDone()) {
                        receive(false);
                        executor.execute(future::publish);
                    } else {
                        poll(Math.min(2 * delayMillis, MAX_POLL_MILLIS), executor);
                    }
                });
    }

    private boolean hasUnknownDependent() {
        synchronized (timeout) {
            return future.getNumberOfDependents() > knownDependents
                    || relays.stream().anyMatch(CompatReceipt::hasUnknownDependent);
        }
    }

    /** Returns whether a synchronous or unknown stage may get the ticket. */
    private boolean track(LockHandle handle) {
        synchronized (timeout) {
            boolean hasStage = offerToStages(handle.grants().get(0).key()) || hasUnknownDependent();
            // A stage that is not awaited may use the ticket or drop it. It stays collectable until its first use.
            handle.onFirstUse(() -> receive(true));
            pinned.thenRun(handle::pin);
            timeout.isReceived.thenAccept(received -> {
                if (!received) {
                    fail();
                    handle.abandon();
                }
            });
            return hasStage;
        }
    }

    /** Returns whether a synchronous stage of this future or of a relay may get the ticket. */
    private boolean offerToStages(String key) {
        synchronized (timeout) {
            offeredKey = key;
            if (root.pending().stream().anyMatch(Stage::isAwaited)) {
                receive(true);
            }
            boolean hasStage = !root.pending().isEmpty() || hasUnknownStage;
            relays.removeIf(it -> it.done.isDone());
            for (CompatReceipt<T> relay : relays) {
                hasStage |= relay.offerToStages(key);
            }
            return hasStage;
        }
    }

    /** Without {@code pins}, the ticket stays collectable until its first use. */
    void receive(boolean pins) {
        synchronized (timeout) {
            if (offeredKey == null) {
                return;
            }
            if (!timeout.isReceived.complete(true) && !timeout.isReceived.join()) {
                fail();
            } else if (pins) {
                pinned.complete(null);
            }
        }
    }

    /** The relays fail first, so that none passes the result on. */
    private void fail() {
        List<CompatReceipt<T>> pending;
        synchronized (timeout) {
            pending = List.copyOf(relays);
        }
        pending.forEach(CompatReceipt::fail);
        String message = "lock \"" + offeredKey + "\": released because no code received it within its lease";
        future.obtrudeException(new TicketException(Kind.INSUFFICIENT_LEASE, message, offeredKey));
    }

    /** A dependent stage that knows its own dependents. */
    private static final class Stage<U> extends CompletableFuture<U> {
        private final List<Stage<?>> dependents = new ArrayList<>();

        @Override
        public <V> CompletableFuture<V> newIncompleteFuture() {
            Stage<V> stage = new Stage<>();
            synchronized (dependents) {
                dependents.removeIf(Stage::isDone);
                dependents.add(stage);
            }
            return stage;
        }

        List<Stage<?>> pending() {
            synchronized (dependents) {
                return dependents.stream().filter(stage -> !stage.isDone()).toList();
            }
        }

        /** Returns whether a chain from this pending stage is pending up to its last stage. */
        boolean isAwaited() {
            synchronized (dependents) {
                return dependents.isEmpty() || pending().stream().anyMatch(Stage::isAwaited);
            }
        }
    }
}
