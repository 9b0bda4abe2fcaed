package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.TicketException.Kind;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * The future of an acquire or a campaign. Auto-renewal does not outlast the first lease unless code receives the lock:
 * by reading the result, through a dependent stage that has not timed out or been cancelled, or by using the ticket.
 * Otherwise the lock is released, and the result becomes an {@code INSUFFICIENT_LEASE} error. An asynchronous
 * stage receives the lock only when its executor starts it. The results of {@code copy} and {@code exceptionally}
 * follow the same rules.
 */
public class GrantFuture<T> extends AsyncStages<T> {
    // A dead stage cannot simply cancel the acquire, because a caller may poll with timeouts and read the result later.
    // Nor can the completion wait for a reader, because `allOf` attaches without calling any method of this class.

    /** Null unless the lock is auto-renewed. Any other lock expires without help. */
    private volatile @Nullable Receipt receipt;

    GrantFuture() {}

    /**
     * Returns a future that completes normally after this one, and does not count as receiving the lock. This is for
     * a scheduler that reads the result only when it resumes the waiting task, as the Kotlin SDK does.
     */
    public CompletableFuture<@Nullable Void> whenDone() {
        Receipt tracked = receipt;
        return tracked == null ? handle((result, error) -> null) : tracked.done.copy();
    }

    @Override
    public T get() throws InterruptedException, ExecutionException {
        super.get();
        receive();
        return super.get();
    }

    @Override
    public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        super.get(timeout, unit);
        return get();
    }

    @Override
    public T join() {
        super.join();
        receive();
        return super.join();
    }

    @Override
    public T getNow(T valueIfAbsent) {
        return isDone() ? join() : valueIfAbsent;
    }

    /** Overrides the method of Java 19 and later. */
    public T resultNow() {
        if (!isDone() || isCompletedExceptionally()) {
            throw new IllegalStateException("the future has no result");
        }
        return join();
    }

    @Override
    public CompletableFuture<T> orTimeout(long timeout, TimeUnit unit) {
        return onTimeout(timeout, unit, this::completeExceptionally);
    }

    @Override
    public CompletableFuture<T> completeOnTimeout(T value, long timeout, TimeUnit unit) {
        return onTimeout(timeout, unit, error -> complete(value));
    }

    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        Receipt tracked = receipt;
        return tracked == null ? new CompletableFuture<>() : tracked.newStage();
    }

    /** A stage of another future calls this before it depends on this one. */
    @Override
    public CompletableFuture<T> toCompletableFuture() {
        Receipt tracked = receipt;
        if (tracked != null) {
            tracked.addUnknownStage();
        }
        return this;
    }

    @Override
    public CompletionStage<T> minimalCompletionStage() {
        toCompletableFuture();
        return super.minimalCompletionStage();
    }

    @Override
    <U> CompletableFuture<U> attachAsync(Executor executor, Function<Executor, CompletableFuture<U>> attach) {
        Receipt tracked = receipt;
        // The JDK replaces a common pool that has a single thread, but cannot see it through a wrapper.
        Executor target = executor == ForkJoinPool.commonPool() ? defaultExecutor() : requireNonNull(executor);
        return tracked == null ? attach.apply(target) : tracked.attachAsync(target, attach);
    }

    @Override
    CompletableFuture<T> attachRelay(Supplier<CompletableFuture<T>> attach) {
        Receipt tracked = receipt;
        return tracked == null || isCompletedExceptionally() ? attach.get() : tracked.attachRelay(attach);
    }

    /** Must be called before the future is published. */
    void trackReceipt() {
        receipt = new Receipt(new ReceiptTimeout(), new CompletableFuture<>());
    }

    /** Must be called just before the future completes with this lock. */
    void offer(LockHandle handle) {
        Receipt tracked = receipt;
        if (tracked != null) {
            tracked.offer(handle);
        }
    }

    /** The inherited timeouts cancel their timer in a dependent stage, which would count as receiving the lock. */
    private CompletableFuture<T> onTimeout(long timeout, TimeUnit unit, Consumer<Throwable> action) {
        whenDone().orTimeout(timeout, unit).exceptionally(error -> {
            action.accept(error);
            return null;
        });
        return this;
    }

    private void receive() {
        Receipt tracked = receipt;
        if (tracked != null) {
            tracked.receive(true);
        }
    }

    /** Decides once whether code has received the lock. */
    private final class Receipt {
        final CompletableFuture<@Nullable Void> done = handle((result, error) -> null);
        private final ReceiptTimeout timeout;
        private final CompletableFuture<@Nullable Void> pinned;
        /** The receipts of the futures that pass this result on. They share the two fields above. */
        private final List<Receipt> relays = new ArrayList<>();
        /** The parent of the synchronous stages. */
        private final Stage<?> root = new Stage<>();
        /** The parent of the asynchronous stage or relay that this thread is attaching. */
        private final ThreadLocal<@Nullable Stage<?>> asyncParent = new ThreadLocal<>();

        private int knownDependents = getNumberOfDependents();
        private boolean hasUnknownStage;
        private @Nullable String offeredKey;

        Receipt(ReceiptTimeout timeout, CompletableFuture<@Nullable Void> pinned) {
            this.timeout = timeout;
            this.pinned = pinned;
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

        CompletableFuture<T> attachRelay(Supplier<CompletableFuture<T>> attach) {
            CompletableFuture<T> stage = attachTo(new Stage<>(), attach);
            GrantFuture<T> relay = new GrantFuture<>();
            Receipt tracked = relay.new Receipt(timeout, pinned);
            relay.receipt = tracked;
            tracked.done.thenRun(() -> stage.cancel(false));
            addRelay(tracked);
            stage.handle(
                    (result, error) -> error == null ? relay.complete(result) : relay.completeExceptionally(error));
            return relay;
        }

        private synchronized void addRelay(Receipt relay) {
            relays.removeIf(it -> it.done.isDone());
            relays.add(relay);
            if (offeredKey != null) {
                relay.offerToStages(offeredKey);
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

        synchronized <U> CompletableFuture<U> newStage() {
            knownDependents++;
            Stage<?> parent = asyncParent.get();
            asyncParent.remove();
            if (parent != null) {
                return parent.newIncompleteFuture();
            }
            receive(true);
            return offeredKey == null ? root.newIncompleteFuture() : new CompletableFuture<>();
        }

        synchronized void addUnknownStage() {
            receive(true);
            hasUnknownStage = true;
        }

        synchronized void offer(LockHandle handle) {
            if (!offerToStages(handle.grants().get(0).key())) {
                timeout.start(handle.remaining());
            }
            // A stage that is not awaited may use the ticket or drop it. It stays collectable until its first use.
            handle.onFirstUse(() -> receive(true));
            pinned.thenRun(handle::pin);
            timeout.isReceived.thenAccept(received -> {
                if (!received) {
                    fail();
                    handle.abandon();
                }
            });
        }

        /** Returns whether a synchronous stage of this future or of a relay may get the ticket. */
        private synchronized boolean offerToStages(String key) {
            offeredKey = key;
            if (root.pending().stream().anyMatch(Stage::isAwaited)) {
                receive(true);
            }
            boolean hasStage = !root.pending().isEmpty() || hasUnknownStage;
            relays.removeIf(it -> it.done.isDone());
            for (Receipt relay : relays) {
                hasStage |= relay.offerToStages(key);
            }
            return hasStage || getNumberOfDependents() > knownDependents;
        }

        /** Without {@code pins}, the ticket stays collectable until its first use. */
        synchronized void receive(boolean pins) {
            if (offeredKey == null) {
                return;
            }
            if (!timeout.isReceived.complete(true) && !timeout.isReceived.join()) {
                fail();
            } else if (pins) {
                pinned.complete(null);
            }
        }

        private void fail() {
            String message = "lock \"" + offeredKey + "\": released because no code received it within its lease";
            obtrudeException(new TicketException(Kind.INSUFFICIENT_LEASE, message, offeredKey));
        }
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
