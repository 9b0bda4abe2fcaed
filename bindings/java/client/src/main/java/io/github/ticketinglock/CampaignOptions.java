package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import org.jspecify.annotations.Nullable;

/** The immutable options of a {@linkplain TicketBroker#campaign campaign}, which validates them. */
public final class CampaignOptions {
    private static final CampaignOptions DEFAULTS = new CampaignOptions(null, null);

    // Null selects the default of the core.
    private final @Nullable Duration wait;
    private final @Nullable Duration lease;

    private CampaignOptions(@Nullable Duration wait, @Nullable Duration lease) {
        this.wait = wait;
        this.lease = lease;
    }

    /** Returns an unlimited wait and a lease of 10 s. */
    public static CampaignOptions defaults() {
        return DEFAULTS;
    }

    /** Limits the time until the election is won, to at most 24 hours. Zero is a single attempt. */
    public CampaignOptions withWait(Duration wait) {
        return new CampaignOptions(requireNonNull(wait, "wait"), lease);
    }

    /** Sets the TTL of the auto-renewed lease, 1 to 250 s. A crashed leader is replaced when its lease expires. */
    public CampaignOptions withLease(Duration lease) {
        return new CampaignOptions(wait, requireNonNull(lease, "lease"));
    }

    @Nullable
    Object[] fields() {
        return new @Nullable Object[] {wait, lease};
    }
}
