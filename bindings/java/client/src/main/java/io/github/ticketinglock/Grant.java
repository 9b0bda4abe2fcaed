package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;
import static java.util.stream.Collectors.joining;

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * A held lock as plain data, which is never released automatically. Its JSON form is the same in every language.
 *
 * @param key the lock key
 * @param token the fencing token
 * @param owner the owner ID of the acquire
 * @param domain the fencing domain, or null if the server reported none
 * @param remaining a lower bound on the remaining lease time when this value was created
 * @param share the share, or null for an exclusive lock
 */
public record Grant(
        String key,
        long token,
        long owner,
        @Nullable String domain,
        Duration remaining,
        @Nullable Share share) {
    /** Checks for null. The methods that use a grant validate its values. */
    public Grant {
        requireNonNull(key, "key");
        requireNonNull(remaining, "remaining");
    }

    /** Creates an exclusive grant. */
    public Grant(String key, long token, long owner, @Nullable String domain, Duration remaining) {
        this(key, token, owner, domain, remaining, null);
    }

    /** Parses the result of {@link #toJson}, or throws {@code INVALID_INPUT}. */
    public static Grant fromJson(String json) {
        return read(Native.call("parse_grant", requireNonNull(json, "json")));
    }

    /** Parses a JSON array of grants or a single grant, or throws {@code INVALID_INPUT}. */
    public static List<Grant> listFromJson(String json) {
        return Native.call("parse_grants", requireNonNull(json, "json")).list(Grant::read);
    }

    /** Returns the grants as a JSON array. */
    public static String listToJson(Collection<Grant> grants) {
        return TicketBroker.copy(grants, "grants").stream().map(Grant::toJson).collect(joining(",", "[", "]"));
    }

    /** Returns the {@linkplain Ticket#generation generation}, which is the token for an exclusive lock. */
    public long generation() {
        return share == null ? token : share.generation();
    }

    /** Returns the {@linkplain Ticket#slot slot}, which is 0 for an exclusive lock. */
    public int slot() {
        return share == null ? 0 : share.slot();
    }

    /** Returns the {@linkplain AcquireOptions#withLimit limit}: 1 for an exclusive lock, and 65,535 for a reader. */
    public int limit() {
        return share == null ? 1 : share.limit();
    }

    /** Returns the JSON form. */
    public String toJson() {
        return Native.call("format_grant", this).text();
    }

    /** Shows the token and the owner as unsigned numbers, as every other client does. */
    @Override
    public String toString() {
        String shared = share == null
                ? ""
                : ", generation=%s, slot=%s, limit=%s".formatted(Long.toUnsignedString(generation()), slot(), limit());
        return "Grant[key=%s, token=%s, owner=%s, domain=%s, remaining=%s%s]"
                .formatted(key, Long.toUnsignedString(token), Long.toUnsignedString(owner), domain, remaining, shared);
    }

    static Grant read(Reply reply) {
        return new Grant(
                reply.text(),
                reply.number(),
                reply.number(),
                reply.optional(Reply::text),
                reply.duration(),
                reply.optional(Share::read));
    }

    @Nullable
    Object[] fields() {
        Object[] shareFields =
                share == null ? null : new Object[] {share.generation(), (long) share.slot(), (long) share.limit()};
        return new @Nullable Object[] {key, token, owner, domain, remaining, shareFields};
    }
}
