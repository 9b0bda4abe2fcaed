package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.Locale;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/** The failure of a call, or the loss of a lock. Its {@link #kind} determines how to handle it. */
public final class TicketException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** The category of an error. Later versions may add constants. */
    public enum Kind {
        /** The wait elapsed. The lock was not acquired. */
        TIMEOUT(true),
        /** The server is at a limit or lost leadership. The lock was not acquired or not renewed. */
        BUSY(true),
        /**
         * No leader was reachable in time. An acquire may have been sent, but is safe to retry: a late grant is
         * released or expires. A renewal is unconfirmed.
         */
        NOT_CONNECTED(true),
        /** The outcome of the acquire is unknown. Do not start the work; see {@link TicketException#verify}. */
        INDETERMINATE(true),
        /** The grant had too little lease time left, and was released. */
        INSUFFICIENT_LEASE(true),
        /** The lock is lost, its lease has expired, or it was already released. */
        NOT_HELD(false),
        /** The outcome of the release is unknown. At worst, the lease expires. */
        RELEASE_UNCONFIRMED(true),
        /** The server rejected the credential, or denied access to the key. */
        AUTH(false),
        /** TLS setup failed, or the certificate is untrusted. */
        TLS(false),
        /** The server's fencing domain differs from the expected one. */
        WRONG_DOMAIN(false),
        /** An argument is invalid. Nothing was sent. */
        INVALID_INPUT(false),
        /** The client has too many pending requests, or is out of threads or descriptors. Nothing was sent. */
        CLIENT_CAPACITY(true),
        /** The client is closed. */
        CLOSED(false),
        /** The server lacks a required protocol extension, or its cluster needs an upgrade. */
        UNSUPPORTED(false),
        /** A bug in this library. The outcome of the call is unknown. */
        INTERNAL(false);

        /** For the public constructors of the exception, which must work without the native library. */
        private final boolean isTransient;

        Kind(boolean isTransient) {
            this.isTransient = isTransient;
        }
    }

    /** Why a lock was lost. Later versions may add constants. */
    public enum LossReason {
        /** The time that was passed to {@link LockHandle#keep} has elapsed. */
        TIME_LIMIT,
        /** The server declined to extend the lease, usually because of its {@code --max-hold}. */
        RENEWAL_REJECTED,
        /** No server confirmed a renewal in time, or this process was paused. */
        RENEWAL_UNCONFIRMED,
        /** The server no longer has the grant, for example because another client released it. */
        NOT_HELD,
        /** The client was closed, or a stop was requested. */
        CLOSED,
        /** The lease is about to expire, and is not auto-renewed. */
        LEASE_EXPIRING,
        /** An operator released the lock by force. */
        REVOKED;

        static LossReason read(Reply reply) {
            return valueOf(reply.text().toUpperCase(Locale.ROOT));
        }
    }

    private final Kind kind;
    private final boolean isTransient;
    private final @Nullable String key;
    private final @Nullable Long owner;
    private final @Nullable Long token;
    private final @Nullable LossReason lossReason;
    private final transient @Nullable NativeRef unresolved;

    /** The context of the failed call, which {@link #verify} continues. */
    transient Call.@Nullable Context context;

    TicketException(Reply reply) {
        super(reply.text());
        kind = Kind.valueOf(reply.text().toUpperCase(Locale.ROOT));
        isTransient = reply.flag();
        key = reply.optional(Reply::text);
        owner = reply.optional(Reply::number);
        token = reply.optional(Reply::number);
        lossReason = reply.optional(LossReason::read);
        Long id = reply.optional(Reply::number);
        unresolved = id == null ? null : new NativeRef(id, () -> Native.call("free", id));
        reply.list(TicketException::new).forEach(this::addSuppressed);
    }

    /** Creates an error, for example in a unit test. It cannot be {@linkplain #verify verified}. */
    public TicketException(Kind kind, String message, @Nullable String key) {
        this(kind, message, key, null);
    }

    /** Creates an error that can report a loss, for example in a unit test. */
    public TicketException(Kind kind, String message, @Nullable String key, @Nullable LossReason lossReason) {
        super(requireNonNull(message, "message"));
        this.kind = requireNonNull(kind, "kind");
        this.key = key;
        isTransient = kind.isTransient;
        owner = null;
        token = null;
        this.lossReason = lossReason;
        unresolved = null;
    }

    /** Converts the timeout of a wait in Java to nanoseconds, with saturation. */
    static long checkTimeout(Duration timeout) {
        if (requireNonNull(timeout, "timeout").isNegative()) {
            throw new TicketException(
                    Kind.INVALID_INPUT, "invalid timeout " + timeout + ": must not be negative", null);
        }
        return TimeUnit.NANOSECONDS.convert(timeout);
    }

    /** Returns the category of the error. */
    public Kind kind() {
        return kind;
    }

    /** Returns whether the same call may succeed later. Retry only such errors. */
    public boolean isTransient() {
        return isTransient;
    }

    /** Returns the lock key, or null if it is unknown. */
    public @Nullable String key() {
        return key;
    }

    /** Returns the owner ID of the acquire, or null if it is unknown. */
    public @Nullable Long owner() {
        return owner;
    }

    /** Returns the fencing token, or null if it is unknown. */
    public @Nullable Long token() {
        return token;
    }

    /** Returns why the lock was lost, or null if this exception does not report a loss. */
    public @Nullable LossReason lossReason() {
        return lossReason;
    }

    /**
     * Resolves an {@code INDETERMINATE} acquire. Returns its ticket, or empty if it was not granted and never will be.
     *
     * @throws TicketException {@code INDETERMINATE} if the outcome is still unknown after {@code timeout}, or
     *     {@code INVALID_INPUT} if this exception has another kind or was deserialized
     */
    public Optional<Ticket> verify(Duration timeout) throws InterruptedException {
        return verifyCall(timeout).await();
    }

    /** The asynchronous form of {@link #verify}. */
    public CompletableFuture<Optional<Ticket>> verifyAsync(Duration timeout) {
        return verifyCall(timeout).submitGrant(new GrantFuture<>());
    }

    private Call<Optional<Ticket>> verifyCall(Duration timeout) {
        Call.Context origin = context != null ? context : new Call.Context(DeliveryPool.RESULTS);
        return origin.call(Ticket::readOptional, "verify", unresolved, requireNonNull(timeout, "timeout"));
    }
}
