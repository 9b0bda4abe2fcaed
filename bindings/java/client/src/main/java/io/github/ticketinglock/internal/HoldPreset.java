package io.github.ticketinglock.internal;

import java.util.function.BiFunction;

/** Lets the Kotlin SDK and the ShedLock provider start a hold, which is not a public option of an acquire. */
public enum HoldPreset {
    /** The rules of {@code hold}. */
    HOLD,
    /** The rules of {@code tryHold}. */
    TRY_HOLD;

    private static volatile BiFunction<HoldPreset, Object, Object> selector;

    /** Called by the initializer of {@code AcquireOptions}, so before any options exist. */
    public static void register(BiFunction<HoldPreset, Object, Object> implementation) {
        selector = implementation;
    }

    /** Returns the {@code AcquireOptions} with this preset. */
    public Object apply(Object options) {
        return selector.apply(this, options);
    }
}
