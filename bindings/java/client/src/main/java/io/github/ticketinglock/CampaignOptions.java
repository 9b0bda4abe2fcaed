package io.github.ticketinglock;

import static java.util.Objects.requireNonNull;

import java.time.Duration;

/** The immutable options of a {@linkplain TicketBroker#campaign campaign}, which validates them. */
public final class CampaignOptions {
    private static final CampaignOptions DEFAULTS = new CampaignOptions(OptionValues.NONE);

    final OptionValues values;

    private CampaignOptions(OptionValues values) {
        this.values = values;
    }

    /** Returns an unlimited wait and a lease of 10 s. */
    public static CampaignOptions defaults() {
        return DEFAULTS;
    }

    /** Limits the time until the election is won, to at most 24 hours. Zero is a single attempt. */
    public CampaignOptions withWait(Duration wait) {
        return with("wait", requireNonNull(wait, "wait"));
    }

    /** Sets the TTL of the auto-renewed lease, 1 to 250 s. A crashed leader is replaced when its lease expires. */
    public CampaignOptions withLease(Duration lease) {
        return with("lease", requireNonNull(lease, "lease"));
    }

    /** Cancels the campaign this long after the call; see {@link AcquireOptions#withDeadline}. */
    public CampaignOptions withDeadline(Duration deadline) {
        return with("deadline", requireNonNull(deadline, "deadline"));
    }

    private CampaignOptions with(String name, Object value) {
        return new CampaignOptions(values.with(name, value));
    }
}
