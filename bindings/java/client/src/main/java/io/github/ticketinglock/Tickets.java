package io.github.ticketinglock;

import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Locks that were acquired together. Each has its own fencing token, and every operation applies to all of them. */
public final class Tickets extends LockHandle {
    Tickets(Reply reply, Call.Context context) {
        super(reply, context);
    }

    /** Returns the fencing token of each key, in bytewise key order. */
    public Map<String, Long> tokens() {
        Map<String, Long> tokens = new LinkedHashMap<>();
        grants().forEach(grant -> tokens.put(grant.key(), grant.token()));
        return Collections.unmodifiableMap(tokens);
    }

    /** Like {@link Ticket#detach}, for {@link TicketBroker#adoptAll}. */
    public List<Grant> detach() {
        return detachAll();
    }
}
