package io.github.ticketinglock;

import java.lang.ref.Reference;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** The only entry to the native library. {@code jni/src/codec.rs} defines the encoding. */
final class Native {
    private Native() {}

    /** Runs an operation: its name, then its arguments. An array stands for its elements. */
    static Reply call(@Nullable Object... request) {
        NativeLibrary.ensureLoaded();
        return callLoaded(request);
    }

    static Reply callLoaded(@Nullable Object... request) {
        ByteBuffer bytes = write(ByteBuffer.allocate(256), request);
        Reply reply = new Reply(invoke(bytes.array(), bytes.position()));
        // The collector must not free a NativeRef while the library looks it up.
        Reference.reachabilityFence(request);
        if (!reply.flag()) {
            throw new TicketException(reply);
        }
        return reply;
    }

    /** Appends a value, and returns the buffer or a larger copy. */
    private static ByteBuffer write(ByteBuffer out, @Nullable Object value) {
        if (value instanceof Object[] values) {
            for (Object element : values) {
                out = write(out, element);
            }
            return out;
        } else if (value instanceof Grant grant) {
            return write(out, grant.fields());
        } else if (value instanceof OptionValues options) {
            out = write(out, (long) options.byName().size());
            for (var option : options.byName().entrySet()) {
                out = write(write(out, option.getKey()), option.getValue());
            }
            return out;
        } else if (value instanceof List<?> list) {
            Object[] elements = list.toArray();
            return write(write(out, (long) elements.length), elements);
        } else if (value instanceof String text) {
            // UTF-16, because encoding to UTF-8 replaces an unpaired surrogate with "?", which would merge keys.
            out = reserve(write(out, (long) text.length()), Math.multiplyExact(text.length(), Character.BYTES));
            for (int i = 0; i < text.length(); i++) {
                out.putChar(text.charAt(i));
            }
            return out;
        } else if (value instanceof Duration time) {
            return write(out, Double.doubleToLongBits(time.getSeconds() + time.getNano() / 1e9));
        } else if (value instanceof Boolean flag) {
            return write(out, flag ? 1L : 0L);
        } else if (value instanceof NativeRef object) {
            return write(out, object.id);
        }
        out = reserve(out, 1 + Long.BYTES);
        return value == null ? out.put((byte) 0) : out.put((byte) 1).putLong((Long) value);
    }

    private static ByteBuffer reserve(ByteBuffer out, int bytes) {
        return out.remaining() >= bytes
                ? out
                : ByteBuffer.allocate(Math.addExact(2 * out.capacity(), bytes)).put(out.flip());
    }

    private static native byte[] invoke(byte[] request, int length);
}
