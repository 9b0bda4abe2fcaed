package io.github.ticketinglock;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/** Reads the result of a native operation. {@code jni/src/codec.rs} defines the encoding. */
final class Reply {
    private final ByteBuffer bytes;

    Reply(byte[] bytes) {
        this.bytes = ByteBuffer.wrap(bytes);
    }

    boolean isEmpty() {
        return !bytes.hasRemaining();
    }

    boolean flag() {
        return bytes.get() != 0;
    }

    long number() {
        return bytes.getLong();
    }

    Duration duration() {
        return Duration.ofNanos(number());
    }

    String text() {
        byte[] text = new byte[Math.toIntExact(number())];
        bytes.get(text);
        return new String(text, StandardCharsets.UTF_8);
    }

    <T> @Nullable T optional(Function<Reply, T> read) {
        return flag() ? read.apply(this) : null;
    }

    <T> List<T> list(Function<Reply, T> read) {
        List<T> items = new ArrayList<>();
        for (long left = number(); left > 0; left--) {
            items.add(read.apply(this));
        }
        return List.copyOf(items);
    }
}
