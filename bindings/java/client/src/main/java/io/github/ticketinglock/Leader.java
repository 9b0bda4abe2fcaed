package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import org.jspecify.annotations.Nullable;

/** The winner of an {@linkplain TicketBroker#campaign election}. */
public final class Leader {
    private final String value;
    private final long token;

    /** Creates a leader, for a unit test. */
    public Leader(String value, long token) {
        this.value = requireNonNull(value, "value");
        this.token = token;
    }

    Leader(Reply reply) {
        this(reply.text(), reply.number());
    }

    /** Returns the value that the leader published, such as its address. */
    public String value() {
        return value;
    }

    /** Returns the leader's fencing token, which is greater than that of every earlier leader. */
    public long token() {
        return token;
    }

    @Override
    public boolean equals(@Nullable Object other) {
        return other instanceof Leader leader && token == leader.token && value.equals(leader.value);
    }

    @Override
    public int hashCode() {
        return Long.hashCode(token);
    }

    @Override
    public String toString() {
        return "Leader[value=%s, token=%s]".formatted(value, Long.toUnsignedString(token));
    }
}
