package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import org.jspecify.annotations.Nullable;

/** The immutable options of a {@linkplain TicketBroker#campaign campaign}, which validates them. */
public final class CampaignOptions {
    private static final CampaignOptions DEFAULTS = new CampaignOptions(null, null, null);

    // Null selects the default of the core.
    private final @Nullable Duration wait;
    private final @Nullable Duration lease;
    private final @Nullable Duration deadline;

    private CampaignOptions(@Nullable Duration wait, @Nullable Duration lease, @Nullable Duration deadline) {
        this.wait = wait;
        this.lease = lease;
        this.deadline = deadline;
    }

    /** Returns an unlimited wait and a lease of 10 s. */
    public static CampaignOptions defaults() {
        return DEFAULTS;
    }

    /** Limits the time until the election is won, to at most 24 hours. Zero is a single attempt. */
    public CampaignOptions withWait(Duration wait) {
        return new CampaignOptions(requireNonNull(wait, "wait"), lease, deadline);
    }

    /** Sets the TTL of the auto-renewed lease, 1 to 250 s. A crashed leader is replaced when its lease expires. */
    public CampaignOptions withLease(Duration lease) {
        return new CampaignOptions(wait, requireNonNull(lease, "lease"), deadline);
    }

    /** Cancels the campaign exactly this long after the call; see {@link AcquireOptions#withDeadline}. */
    public CampaignOptions withDeadline(Duration deadline) {
        return new CampaignOptions(wait, lease, requireNonNull(deadline, "deadline"));
    }

    @Nullable
    Object[] fields() {
        return new @Nullable Object[] {wait, lease, deadline};
    }
}
