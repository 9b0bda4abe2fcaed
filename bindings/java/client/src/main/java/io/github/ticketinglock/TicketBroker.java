package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import io.github.ticketinglock.TicketException.Kind;
import io.github.ticketinglock.internal.HoldPreset;
import io.github.ticketinglock.internal.PendingHold;
import io.github.ticketinglock.internal.TrackedBlock;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executor;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * A thread-safe client. It connects in the background, reconnects and follows leader changes. Use one per program.
 *
 * <pre>{@code
 * try (TicketBroker broker = TicketBroker.fromEnv()) {
 *     Receipt receipt = broker.hold("seat:12", ticket -> sell(ticket.token()));
 * }
 * }</pre>
 *
 * <p>A key is 1 to 128 bytes of UTF-8 without a space, CR or LF; see {@link #keyFor}. An interrupted or cancelled
 * acquire leaves the queue, and a grant that still arrives is released.
 *
 * <p>The client does not keep the JVM alive, and no shutdown hook closes it. If the JVM exits without a {@link #close},
 * locks stay held until their leases expire.
 *
 * <p>An open client keeps working while the process cannot start threads, although futures then complete up to 200 ms
 * later. {@link Builder#build}, {@link #subscribe(Consumer)} and {@link Elector#start} need a thread: they throw {@code
 * CLIENT_CAPACITY}, and can be repeated.
 */
public final class TicketBroker implements AutoCloseable {
    static {
        PendingHold.register((broker, keys, options, preset, block) ->
                ((TicketBroker) broker).submitHold(keys, (AcquireOptions) preset.apply(options), preset, block));
    }

    private final NativeRef client;
    private final Call.Context context;
    private final @Nullable Duration drainTimeout;
    private final List<Subscription> subscriptions = new CopyOnWriteArrayList<>();

    private TicketBroker(long id, Executor executor, @Nullable Duration drainTimeout) {
        Poller.OPEN_CLIENTS.incrementAndGet();
        Runnable free = () -> {
            Native.call("free", id);
            if (Poller.OPEN_CLIENTS.decrementAndGet() == 0) {
                // An exiting JVM waits about 300 ms for threads that are blocked in native code.
                Native.call("wake_readers");
            }
        };
        try {
            Log.start();
            Call.READER.ensureRunning();
            DeliveryPool.RESULTS.standby.ensureRunning();
            DeliveryPool.SIGNALS.standby.ensureRunning();
            ThreadHold.SWEEPER.ensureRunning();
            client = new NativeRef(id, free);
        } catch (RuntimeException | Error error) {
            free.run();
            throw error;
        }
        context = new Call.Context(executor);
        this.drainTimeout = drainTimeout;
    }

    /** Creates a client with the default settings. See {@link #builder}. */
    public static TicketBroker connect(String... addresses) {
        return builder(addresses).build();
    }

    /** Configures a client. Each address is {@code host:port} or a comma-separated list. List all cluster nodes. */
    public static Builder builder(String... addresses) {
        return new Builder(copy(Arrays.asList(requireNonNull(addresses, "addresses")), "addresses"), null);
    }

    /**
     * Creates a client from {@code TICKETING_SERVERS} and the other {@code TICKETING_*} connection variables.
     *
     * @throws TicketException {@code INVALID_INPUT}, which names a missing, empty, invalid or misspelled variable, or
     *     another error of {@link Builder#build}
     */
    public static TicketBroker fromEnv() {
        return builderFromEnv().build();
    }

    /**
     * Like {@link #fromEnv}, for further settings such as the {@linkplain Builder#drainTimeout drain timeout}. A setting
     * takes precedence over its variable. {@link Builder#build} validates both.
     */
    public static Builder builderFromEnv() {
        List<Object[]> variables = System.getenv().entrySet().stream()
                .filter(it -> it.getKey().startsWith("TICKETING_"))
                .map(it -> new Object[] {it.getKey(), it.getValue()})
                .toList();
        return new Builder(List.of(), variables);
    }

    /** Maps any name to a valid key, the same in every language. A valid key is returned unchanged. */
    public static String keyFor(String name) {
        return Native.call("key_for", requireNonNull(name, "name")).text();
    }

    // The options of `hold` and `tryHold` are a trailing array, to which Kotlin cannot pass a trailing lambda.
    // Otherwise these members would shadow the Kotlin SDK's suspending extensions, and block a coroutine's thread.

    /**
     * Runs the block on this thread under the lock, and returns its result unless the lock was lost.
     *
     * <p>By default, the call waits up to 60 s, and the lease is 30 s. The call always
     * {@linkplain AcquireOptions#withResolve resolves} an acquire that gets no response. The lease is renewed while the
     * block runs, so a block that hangs keeps the lock, up to {@link AcquireOptions#withKeep} or the server's maximum
     * hold time, but at least for its first lease. The thread is never interrupted: long work polls
     * {@link Ticket#shouldStop}.
     *
     * <p>The lock is not reentrant, and the block cannot detach it. The block's own exception passes through,
     * after a {@linkplain Ticket#requestStop stop request}. A failed release is only logged, unless it reveals a loss.
     *
     * <p>A Spring transaction must begin inside the block, or the next holder could read before it commits. The call
     * therefore fails inside a read-write transaction, except in that of a test or in an after-commit listener. Spring
     * reports an {@code afterCommit} callback as still inside its transaction: suspend that transaction with {@code
     * NOT_SUPPORTED}. With an open-in-view {@code EntityManager} that is in use, the block can read stale entities, and
     * each such call site logs one warning.
     *
     * @param options optional; an option that is set in several of them has the last value
     * @throws TicketException {@code NOT_HELD} with a {@linkplain TicketException#lossReason reason} if the lock was
     *     lost, although the work may have committed. Before the block starts: {@code UNSUPPORTED} by a server without
     *     renewal, or another {@linkplain Kind acquire error}.
     * @throws IllegalStateException if the block returns a pending future, a stream or a publisher, whose work the lock
     *     would not cover. That work may be running, so the ticket signals a loss and the lease is left to expire.
     *     Use {@link #holdAsync} for a future. Also before the acquire, inside a read-write Spring transaction.
     * @throws InterruptedException if the thread is interrupted before the block starts
     */
    public <T extends @Nullable Object, E extends Exception> T hold(
            String key, Locks.Block<T, E> block, AcquireOptions... options) throws E, InterruptedException {
        try (TrackedBlock tracked = beginHold(block)) {
            return Locks.run(tracked.start(acquire(key, AcquireOptions.forHold(false, options))), block);
        }
    }

    /**
     * Like {@link #hold}, but skips the block if the lock is still held after the wait, which is zero by default. An
     * outage is an error, not a skip. With a {@linkplain AcquireOptions#withHoldAtLeast minimum hold}, a job that several
     * hosts schedule runs once.
     */
    public <T extends @Nullable Object, E extends Exception> Locks.Attempt<T> tryHold(
            String key, Locks.Block<T, E> block, AcquireOptions... options) throws E, InterruptedException {
        try (TrackedBlock tracked = beginHold(block)) {
            Call<Optional<Ticket>> acquire = optionalCall("acquire", key, AcquireOptions.forHold(true, options));
            return Locks.attempt(acquire.await().map(tracked::start), block);
        }
    }

    /**
     * Like {@link #hold}, for 1 to 256 keys, all or nothing and without deadlock. Free keys take one round trip
     * together. Duplicate keys are dropped. The loss of any lock fails the call.
     */
    public <T extends @Nullable Object, E extends Exception> T holdAll(
            Collection<String> keys, Locks.MultiBlock<T, E> block, AcquireOptions... options)
            throws E, InterruptedException {
        try (TrackedBlock tracked = beginHold(block)) {
            Tickets tickets = tracked.start(acquireAll(keys, AcquireOptions.forHold(false, options)));
            return Locks.run(tickets, () -> block.run(tickets));
        }
    }

    /**
     * The asynchronous form of {@link #hold}, with its defaults, renewal and errors. The lock is held until the stage
     * that the block returns has completed, on any thread. The result completes after the release, and fails with
     * {@code NOT_HELD} if the lock was lost. With a wait of zero, it fails with {@code TIMEOUT} if the key is held.
     *
     * <p>The block must return promptly, because it normally starts on the client's
     * {@linkplain Builder#executor executor}. Its stage is never cancelled: long work uses {@link Ticket#shouldStop} or
     * {@link Ticket#onLoss}. A stage that never completes keeps the lock, like a block that hangs.
     *
     * <p>Cancelling the result, also with {@code orTimeout}, leaves the queue. Once the block has started, it only
     * {@linkplain Ticket#requestStop requests a stop}. If the block's own stage fails, times out or is cancelled, the
     * lock is released right after a stop request. So put {@code orTimeout} on the result, and not on that stage.
     *
     * <p>{@code handle} and {@code exceptionally} receive {@code TIMEOUT} inside a {@code CompletionException}, but
     * {@code NOT_HELD} directly, so accept both forms.
     *
     * <p>The block takes no part in the caller's Spring transaction, so the call is allowed inside one.
     *
     * <p>If the value of the stage is itself a pending future, a stream or a publisher, the result fails with
     * {@link IllegalStateException}, and the lease is left to expire.
     */
    public <T extends @Nullable Object> CompletableFuture<T> holdAsync(
            String key, Locks.Block<? extends CompletionStage<T>, ?> block, AcquireOptions... options) {
        requireNonNull(block, "block");
        return this.<Ticket, T>startHold(() -> acquireCall(key, AcquireOptions.forHold(false, options)), block::run);
    }

    /** Like the single-key form, for the keys of {@link #holdAll}. */
    public <T extends @Nullable Object> CompletableFuture<T> holdAsync(
            Collection<String> keys,
            Locks.MultiBlock<? extends CompletionStage<T>, ?> block,
            AcquireOptions... options) {
        requireNonNull(block, "block");
        return this.<Tickets, T>startHold(
                () -> acquireAllCall(keys, AcquireOptions.forHold(false, options)), block::run);
    }

    /**
     * Does not renew by default; prefer {@link #hold}. Acquires a lock with the
     * {@linkplain AcquireOptions#defaults default options}.
     */
    public Ticket acquire(String key) throws InterruptedException {
        return acquire(key, AcquireOptions.defaults());
    }

    /**
     * Does not renew by default; prefer {@link #hold}. Waits in the key's queue until
     * the lock is granted.
     *
     * @throws TicketException {@code TIMEOUT} if the wait elapsed, or another {@linkplain Kind acquire error}
     */
    public Ticket acquire(String key, AcquireOptions options) throws InterruptedException {
        return acquireCall(key, options).await();
    }

    /** The asynchronous form of {@link #acquire(String, AcquireOptions)}. */
    public AcquireFuture acquireAsync(String key, AcquireOptions options) {
        Call<Ticket> call = acquireCall(key, options);
        return call.submitGrant(
                new AcquireFuture(limit -> positionCall(key, call.id(), limit).submit()));
    }

    /**
     * Does not renew by default; prefer {@link #tryHold}. Acquires a lock without
     * queueing, or returns empty if it would have to wait.
     *
     * @throws TicketException {@code INVALID_INPUT} if the options have a positive wait, or another acquire error
     */
    public Optional<Ticket> tryAcquire(String key, AcquireOptions options) {
        return tryAcquireCall(key, options).join();
    }

    /** The asynchronous form of {@link #tryAcquire}. */
    public CompletableFuture<Optional<Ticket>> tryAcquireAsync(String key, AcquireOptions options) {
        try {
            return tryAcquireCall(key, options).submitGrant(new GrantFuture<>());
        } catch (TicketException invalid) {
            return CompletableFuture.failedFuture(invalid);
        }
    }

    /**
     * Does not renew by default; prefer {@link #holdAll}. Acquires 1 to 256 locks, all
     * or nothing and without deadlock. Free keys take one round trip together. Duplicate keys are dropped.
     */
    public Tickets acquireAll(Collection<String> keys, AcquireOptions options) throws InterruptedException {
        return acquireAllCall(keys, options).await();
    }

    /** The asynchronous form of {@link #acquireAll}. */
    public CompletableFuture<Tickets> acquireAllAsync(Collection<String> keys, AcquireOptions options) {
        return acquireAllCall(keys, options).submitGrant(new GrantFuture<>());
    }

    /**
     * Returns a {@linkplain #hold hold} as a reentrant {@code Lock} that one thread locks and unlocks in separate
     * calls. Its lease of 60 s is auto-renewed for up to one day. This does not acquire it.
     */
    public FencedLock getLock(String key) {
        return getLock(key, AcquireOptions.defaults().withKeep(FencedLock.DEFAULT_KEEP))
                .strict();
    }

    /**
     * Returns a {@linkplain #hold hold} as a reentrant {@code Lock} that one thread locks and unlocks in separate
     * calls. It uses these options, except for their wait. A deadline applies only to {@link FencedLock#tryLock()}.
     * Without {@link AcquireOptions#withKeep}, the lock is auto-renewed for up to one day if the server supports that,
     * even if the options set a lease.
     */
    public FencedLock getLock(String key, AcquireOptions options) {
        requireNonNull(key, "key");
        return new FencedLock(this, key, requireNonNull(options, "options"), options.keep() != null);
    }

    /**
     * Returns a {@linkplain #hold hold} as a reentrant {@code ReadWriteLock} that one thread locks and unlocks in
     * separate calls. It is auto-renewed for up to one day.
     */
    public FencedReadWriteLock getReadWriteLock(String key) {
        return getReadWriteLock(key, AcquireOptions.defaults());
    }

    /**
     * Like {@link #getLock(String, AcquireOptions)}, for a read and a write view.
     *
     * @throws TicketException {@code INVALID_INPUT} if the options have a limit
     */
    public FencedReadWriteLock getReadWriteLock(String key, AcquireOptions options) {
        if (requireNonNull(options, "options").hasLimit()) {
            throw new TicketException(Kind.INVALID_INPUT, "a read-write lock has no limit: remove withLimit", key);
        }
        return new FencedReadWriteLock(getLock(key, options.withShared(true)), getLock(key, options.withShared(false)));
    }

    /**
     * Takes over a {@linkplain Ticket#detach detached} lock, and renews it for {@code lease} (1 to 250 s).
     *
     * <p>The ticket has a new fencing token, so a grant has only one adopter. If the response is lost, the call repeats
     * its request until the lease would have ended.
     *
     * @throws TicketException {@code NOT_HELD} if its lease has expired or it was already adopted, or
     *     {@code UNSUPPORTED} by the server
     */
    public Ticket adopt(Grant grant, Duration lease) {
        return adoptCall(grant, lease).join();
    }

    /** The asynchronous form of {@link #adopt}. */
    public CompletableFuture<Ticket> adoptAsync(Grant grant, Duration lease) {
        return adoptCall(grant, lease).submit();
    }

    /**
     * Like {@link #adopt}, for the grants of {@link Tickets#detach}. If the first key in bytewise order fails, nothing
     * changes. If another fails, all locks are released.
     */
    public Tickets adoptAll(Collection<Grant> grants, Duration lease) {
        return adoptAllCall(grants, lease).join();
    }

    /** The asynchronous form of {@link #adoptAll}. */
    public CompletableFuture<Tickets> adoptAllAsync(Collection<Grant> grants, Duration lease) {
        return adoptAllCall(grants, lease).submit();
    }

    /** Releases a detached lock. The errors are those of {@link LockHandle#release}. */
    public void release(String key, long token) {
        releaseCall(key, token).join();
    }

    /** The asynchronous form of {@link #release}. */
    public CompletableFuture<@Nullable Void> releaseAsync(String key, long token) {
        return releaseCall(key, token).submit();
    }

    /** Returns the number of waiters for a key. */
    public long waiters(String key) {
        return positionCall(requireNonNull(key, "key"), 0, null).join().waiters();
    }

    /** Campaigns with the {@linkplain CampaignOptions#defaults default options}, until the election is won. */
    public Ticket campaign(String name, String value) throws InterruptedException {
        return campaign(name, value, CampaignOptions.defaults());
    }

    /**
     * Waits to become the leader of the election {@code name}, and publishes {@code value}: one non-empty line, with at
     * most 160 bytes of UTF-8 together with the name.
     *
     * <p>The ticket is the leadership. It is auto-renewed until it is lost or closed, and closing it resigns, or throws
     * after a loss. Stop the leader's work on a {@linkplain LockHandle#onLoss loss}, and fence its writes with the token.
     *
     * @throws TicketException {@code TIMEOUT} if the wait elapsed, or another {@linkplain Kind acquire error}
     */
    public Ticket campaign(String name, String value, CampaignOptions options) throws InterruptedException {
        return campaignCall(name, value, options).await();
    }

    /** The asynchronous form of {@link #campaign(String, String, CampaignOptions)}. */
    public CompletableFuture<Ticket> campaignAsync(String name, String value, CampaignOptions options) {
        return campaignCall(name, value, options).submitGrant(new GrantFuture<>());
    }

    /** Creates an elector with a lease of 10 s. */
    public Elector elector(String name, String value, Elector.Task task) {
        return elector(name, value, CampaignOptions.defaults(), task);
    }

    /**
     * Creates an elector, which runs {@code task} after each {@linkplain #campaign campaign} once it is started.
     *
     * @throws TicketException {@code INVALID_INPUT}, also if the options have a wait or a deadline
     */
    public Elector elector(String name, String value, CampaignOptions options, Elector.Task task) {
        requireNonNull(task, "task");
        long id =
                Native.call("elector", client, candidate(name, value, options)).number();
        return new Elector(client, id, context, name, task, drainTimeout);
    }

    /** Returns the leader of an election, or empty if there is none. The errors are those of {@link #status}. */
    public Optional<Leader> leader(String name) {
        return status(requireNonNull(name, "name")).leader();
    }

    /** The asynchronous form of {@link #leader}. */
    public CompletableFuture<Optional<Leader>> leaderAsync(String name) {
        return statusCall(requireNonNull(name, "name")).map(KeyStatus::leader).submit();
    }

    /** Follows the leader of an election. Nothing is sent until the first result is requested. */
    public LeaderWatch watch(String name) {
        return new LeaderWatch(client, context.executor(), requireNonNull(name, "name"));
    }

    /**
     * Returns the leader and the number of holders and waiters of any key. The read is linearizable.
     *
     * @throws TicketException {@code NOT_CONNECTED} after 5 s without a response, {@code BUSY} at a server limit,
     *     or {@code UNSUPPORTED} by the server
     */
    public KeyStatus status(String key) {
        return statusCall(key).join();
    }

    /** The asynchronous form of {@link #status}. */
    public CompletableFuture<KeyStatus> statusAsync(String key) {
        return statusCall(key).submit();
    }

    /**
     * Waits for a usable connection. Other calls do so themselves; this one checks the configuration at startup.
     *
     * @throws TicketException {@code NOT_CONNECTED}, {@code AUTH}, {@code TLS} or {@code WRONG_DOMAIN}
     */
    public void waitReady(Duration timeout) throws InterruptedException {
        context.run("wait_ready", client, requireNonNull(timeout, "timeout")).await();
    }

    /** Returns the status of each connection. */
    public List<ConnectionStatus> connections() {
        return Native.call("connections", client).list(ConnectionStatus::read);
    }

    /**
     * Subscribes to telemetry events. A subscriber that throws or blocks affects no lock and no other subscriber.
     *
     * @throws TicketException {@code CLOSED}, or {@code CLIENT_CAPACITY} if its thread cannot be started
     */
    public Subscription subscribe(Consumer<LockEvent> subscriber) {
        return subscribe(subscriber, () -> null);
    }

    /**
     * Like {@link #subscribe(Consumer)}, for a tracer.
     *
     * @param traceParent returns the calling thread's {@link LockEvent#traceParent}, or null; runs before each acquire
     */
    public Subscription subscribe(Consumer<LockEvent> subscriber, Supplier<@Nullable String> traceParent) {
        Subscription subscription = new Subscription(client, subscriber, traceParent);
        // A reference to `this` would keep the client alive.
        List<Subscription> active = subscriptions;
        active.add(subscription);
        subscription.whenDone().thenRun(() -> active.remove(subscription));
        return subscription;
    }

    /**
     * Fails pending acquires, notifies running {@linkplain LockHandle blocks}, and releases all other tickets. A block
     * that outlasts the {@linkplain Builder#drainTimeout drain timeout} gets a loss, and its lease expires. Idempotent.
     */
    @Override
    public void close() {
        closeCall().join();
        subscriptions.forEach(Subscription::close);
    }

    /** The asynchronous form of {@link #close}. */
    public CompletableFuture<@Nullable Void> closeAsync() {
        return closeCall().submit();
    }

    private TrackedBlock beginHold(Object block) {
        SpringHolds.check(requireNonNull(block, "block").getClass());
        return new TrackedBlock(this);
    }

    private <H extends LockHandle, T extends @Nullable Object> CompletableFuture<T> startHold(
            Supplier<Call<H>> call, AsyncBlock.Work<H, T> work) {
        CompletableFuture<H> acquire;
        try {
            acquire = call.get().submit();
        } catch (TicketException error) {
            return CompletableFuture.failedFuture(error);
        }
        TrackedBlock tracked = new TrackedBlock(this);
        return new AsyncBlock<H, T>(locks -> work.start(tracked.start(locks)), tracked::close).runAfter(acquire);
    }

    private PendingHold submitHold(Object keys, AcquireOptions options, HoldPreset preset, Object block) {
        SpringHolds.check(block.getClass());
        if (preset == HoldPreset.TRY_HOLD) {
            return optionalCall("acquire", (String) keys, options).submitUnclaimed();
        }
        Call<?> call = keys instanceof Collection<?> all
                ? acquireAllCall(all.stream().map(String.class::cast).toList(), options)
                : acquireCall((String) keys, options);
        return call.submitUnclaimed();
    }

    private Call<Optional<Ticket>> tryAcquireCall(String key, AcquireOptions options) {
        return optionalCall("acquire", key, requireNonNull(options, "options").forAttempt());
    }

    /** A single attempt, whatever the options' wait. Its result is empty if the lock is held. */
    Call<Optional<Ticket>> attemptCall(String key, AcquireOptions options) {
        return optionalCall("acquire", key, requireNonNull(options, "options").withWait(Duration.ZERO));
    }

    /** Creates an acquire whose result is empty after a timeout. */
    Call<Optional<Ticket>> optionalCall(String request, String key, AcquireOptions options) {
        requireNonNull(key, "key");
        return context.call(Ticket::readOptional, "skip_if_held", traced(request), client, key, values(options));
    }

    Call<Ticket> acquireCall(String key, AcquireOptions options) {
        return context.call(Ticket::new, traced("acquire"), client, requireNonNull(key, "key"), values(options));
    }

    private Call<Tickets> acquireAllCall(Collection<String> keys, AcquireOptions options) {
        return context.call(Tickets::new, traced("acquire_all"), client, copy(keys, "keys"), values(options));
    }

    private Call<Ticket> adoptCall(Grant grant, Duration lease) {
        return context.call(
                Ticket::new, traced("adopt"), client, requireNonNull(grant, "grant"), requireNonNull(lease, "lease"));
    }

    private Call<Tickets> adoptAllCall(Collection<Grant> grants, Duration lease) {
        return context.call(
                Tickets::new, traced("adopt_all"), client, copy(grants, "grants"), requireNonNull(lease, "lease"));
    }

    private Call<@Nullable Void> releaseCall(String key, long token) {
        return context.run("release_token", client, requireNonNull(key, "key"), token);
    }

    private Call<QueuePosition> positionCall(String key, long acquire, @Nullable Long limit) {
        return context.call((reply, unused) -> QueuePosition.read(reply), "position", client, key, acquire, limit);
    }

    private Call<Ticket> campaignCall(String name, String value, CampaignOptions options) {
        return context.call(Ticket::new, traced("campaign"), client, candidate(name, value, options));
    }

    private static Object[] candidate(String name, String value, CampaignOptions options) {
        requireNonNull(options, "options");
        return new Object[] {requireNonNull(name, "name"), requireNonNull(value, "value"), options.values};
    }

    private Call<KeyStatus> statusCall(String key) {
        return context.call((reply, unused) -> new KeyStatus(reply), "status", client, requireNonNull(key, "key"));
    }

    private Call<@Nullable Void> closeCall() {
        Call<@Nullable Void> close = context.run("close", client).map(done -> {
            client.free();
            return done;
        });
        return close.recover(Kind.CLOSED, null);
    }

    /** Prefixes the name of a request with the caller's trace context, if it has one. */
    private Object traced(String request) {
        for (Subscription subscription : subscriptions) {
            String parent = subscription.traceParent();
            if (parent != null) {
                return new Object[] {"with_context", parent, request};
            }
        }
        return request;
    }

    private static OptionValues values(AcquireOptions options) {
        return requireNonNull(options, "options").values;
    }

    static <T> List<T> copy(Collection<T> items, String name) {
        return requireNonNull(items, name).stream()
                .map(item -> requireNonNull(item, () -> "element of " + name))
                .toList();
    }

    /** The settings of a client. {@link #build} validates them. */
    public static final class Builder {
        private final List<String> addresses;
        private final @Nullable List<Object[]> environment;
        private @Nullable String secret;
        private @Nullable String secretFile;
        private boolean tls;
        private @Nullable String caFile;
        private @Nullable String caPem;
        private @Nullable String serverName;
        private @Nullable String certFile;
        private @Nullable String keyFile;
        private boolean acceptAnyCertificate;
        private @Nullable String expectDomain;
        private @Nullable Long maxPending;
        private boolean onlyConfigured;
        private @Nullable String clientName;
        private @Nullable Duration drainTimeout;
        private Executor executor = DeliveryPool.RESULTS;

        private Builder(List<String> addresses, @Nullable List<Object[]> environment) {
            this.addresses = addresses;
            this.environment = environment;
        }

        /** Sets the client secret, which is never sent or logged. Default: none. */
        public Builder secret(String secret) {
            this.secret = requireNonNull(secret, "secret");
            return this;
        }

        /** Reads the client secret from a file, and again on each reconnect. Not together with {@link #secret}. */
        public Builder secretFile(Path file) {
            secretFile = requireNonNull(file, "file").toString();
            return this;
        }

        /** Enables TLS. By default it trusts the operating system's CA certificates, not those of the JVM. */
        public Builder tls() {
            tls = true;
            return this;
        }

        /** Enables TLS, and trusts only the CA certificates in this PEM file, which is read again on each reconnect. */
        public Builder caFile(Path file) {
            caFile = requireNonNull(file, "file").toString();
            return tls();
        }

        /** Enables TLS, and trusts only the CA certificates in this PEM text. */
        public Builder caPem(String pem) {
            caPem = requireNonNull(pem, "pem");
            return tls();
        }

        /** Enables TLS, and sets the name that certificates must match. Default: the host of each address. */
        public Builder serverName(String name) {
            serverName = requireNonNull(name, "name");
            return tls();
        }

        /** Enables TLS, and presents a client certificate. Both PEM files are read again on each reconnect. */
        public Builder clientCertificate(Path certFile, Path keyFile) {
            this.certFile = requireNonNull(certFile, "certFile").toString();
            this.keyFile = requireNonNull(keyFile, "keyFile").toString();
            return tls();
        }

        /** Enables TLS without certificate verification, so any server can impersonate the lock service. */
        public Builder dangerouslyAcceptAnyCertificate() {
            acceptAnyCertificate = true;
            return tls();
        }

        /** Accepts only servers in this fencing domain (32 hexadecimal digits). Default: any domain. */
        public Builder expectDomain(String domain) {
            expectDomain = requireNonNull(domain, "domain");
            return this;
        }

        /** Limits the number of pending acquires and, separately, of pending releases. Default: 16,384. */
        public Builder maxPending(int requests) {
            maxPending = (long) requests;
            return this;
        }

        /** Sets whether to ignore redirects to addresses that are not listed. Default: false. */
        public Builder onlyConfigured(boolean only) {
            onlyConfigured = only;
            return this;
        }

        /** Sets the name that operators see. Default: the program, host and PID. */
        public Builder clientName(String name) {
            clientName = requireNonNull(name, "name");
            return this;
        }

        /**
         * Sets how long {@link TicketBroker#close} waits for running blocks and terms. Must not be negative.
         * Default: 5 s. If it is set, it also limits {@link Elector#stop()} while the JVM shuts down.
         */
        public Builder drainTimeout(Duration timeout) {
            drainTimeout = requireNonNull(timeout, "timeout");
            return this;
        }

        /**
         * Sets the executor that completes futures. Default: a small pool of daemon threads that clients share. The SDK
         * uses its own thread for a task that the executor rejects, and for a signal that it delays by over 100 ms.
         *
         * <p>The default pool runs a stage with the caller's context class loader, and has separate threads for loss
         * notifications. Run slow work on another executor, because it would delay other grants.
         */
        public Builder executor(Executor executor) {
            this.executor = requireNonNull(executor, "executor");
            return this;
        }

        /**
         * Creates the client, without waiting for a connection.
         *
         * @throws TicketException {@code INVALID_INPUT} or {@code TLS} for an invalid setting, or
         *     {@code CLIENT_CAPACITY} if the process is out of threads or descriptors
         * @throws UnsatisfiedLinkError if the native library cannot be loaded
         */
        public TicketBroker build() {
            @Nullable Object[] general = {addresses, secret, expectDomain, maxPending, onlyConfigured, clientName};
            @Nullable Object[] transport = {tls, caFile, caPem, serverName, acceptAnyCertificate, certFile, keyFile};
            long id = Native.call("open", environment, general, secretFile, transport, drainTimeout)
                    .number();
            return new TicketBroker(id, executor, drainTimeout);
        }
    }
}
