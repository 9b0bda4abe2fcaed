package io.github.ticketinglock.internal;

import java.util.function.BiFunction;

/** Lets the Kotlin SDK select the preset of {@code hold}, which is not a public option of an acquire. */
public final class HoldPreset {
    private static volatile BiFunction<Object, Boolean, Object> selector;

    private HoldPreset() {}

    /** Called by the initializer of {@code AcquireOptions}, so before any options exist. */
    public static void register(BiFunction<Object, Boolean, Object> forHold) {
        selector = forHold;
    }

    /** Returns the {@code AcquireOptions} of a {@code hold} or, with {@code isTry}, of a {@code tryHold}. */
    public static Object apply(Object options, boolean isTry) {
        return selector.apply(options, isTry);
    }
}
