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
 */
public record Grant(
        String key, long token, long owner, @Nullable String domain, Duration remaining) {
    /** Checks for null. The methods that use a grant validate its values. */
    public Grant {
        requireNonNull(key, "key");
        requireNonNull(remaining, "remaining");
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

    /** Returns the JSON form. */
    public String toJson() {
        return Native.call("format_grant", this).text();
    }

    /** Shows the token and the owner as unsigned numbers, as every other client does. */
    @Override
    public String toString() {
        return "Grant[key=%s, token=%s, owner=%s, domain=%s, remaining=%s]"
                .formatted(key, Long.toUnsignedString(token), Long.toUnsignedString(owner), domain, remaining);
    }

    static Grant read(Reply reply) {
        return new Grant(reply.text(), reply.number(), reply.number(), reply.optional(Reply::text), reply.duration());
    }
}
