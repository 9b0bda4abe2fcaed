package io.github.ticketinglock;

import java.util.HashMap;
import java.util.Map;

/**
 * The options that are set, by their names in the core, which supplies the defaults. A value is a {@code Duration}, a
 * {@code Long} or a {@code Boolean}.
 */
record OptionValues(Map<String, Object> byName) {
    static final OptionValues NONE = new OptionValues(Map.of());

    OptionValues with(String name, Object value) {
        Map<String, Object> copy = new HashMap<>(byName);
        copy.put(name, value);
        return new OptionValues(copy);
    }

    OptionValues without(String name) {
        Map<String, Object> copy = new HashMap<>(byName);
        copy.remove(name);
        return new OptionValues(copy);
    }
}
