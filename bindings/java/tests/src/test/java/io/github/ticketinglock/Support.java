package io.github.ticketinglock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.ticketinglock.TicketException.Kind;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.function.Executable;

/** Shared test helpers: polling, threads and child JVMs. */
final class Support {
    /** Generous, because the machine may be under load. */
    static final Duration TIMEOUT = Duration.ofSeconds(120);

    /** Neither the wait nor the lease elapses during a test. */
    static final AcquireOptions LONG =
            AcquireOptions.defaults().withWait(Duration.ofSeconds(255)).withLease(Duration.ofSeconds(250));

    /** Like {@link #LONG}, for the calls that never wait. */
    static final AcquireOptions ATTEMPT = LONG.withWait(Duration.ZERO);

    static final Path JAVA_HOME = Path.of(System.getProperty("java.home"));

    /** With this option, {@link #runJava} does not enable native access. */
    static final String DENY_NATIVE_ACCESS = "--illegal-native-access=deny";

    private Support() {}

    /** Returns a path in the clone. */
    static Path inRepository(String path) {
        return Path.of(System.getProperty("ticketing.root"), path).normalize();
    }

    static void until(String description, Callable<Boolean> condition) throws Exception {
        long start = System.nanoTime();
        while (!condition.call()) {
            assertTrue(System.nanoTime() - start < TIMEOUT.toNanos(), "timed out waiting for: " + description);
            Thread.sleep(10);
        }
    }

    static void untilWaiters(TicketBroker broker, String key, long count) throws Exception {
        until(count + " waiters for " + key, () -> broker.waiters(key) == count);
    }

    static boolean isFree(TicketBroker broker, String key) {
        Optional<Ticket> ticket = broker.tryAcquire(key, ATTEMPT);
        ticket.ifPresent(Ticket::release);
        return ticket.isPresent();
    }

    static TicketException assertFails(Kind kind, Executable call) {
        TicketException error = assertThrows(TicketException.class, call);
        assertEquals(kind, error.kind(), error.getMessage());
        assertEquals(error.isTransient(), new TicketException(kind, "", null).isTransient());
        return error;
    }

    static <E extends Throwable> E failure(Class<E> type, Future<?> future) {
        return assertInstanceOf(
                type, assertThrows(ExecutionException.class, future::get).getCause());
    }

    /** A task on its own thread. */
    static final class Background<T> extends FutureTask<T> {
        final Thread thread = new Thread(this);

        Background(Callable<T> task) {
            super(task);
            thread.start();
        }
    }

    /** Runs a main class in a child JVM, expects a successful exit, and returns its output. */
    static String runJava(List<String> options, Class<?> main, String... args) throws Exception {
        return runJava(options, Map.of(), main.getName(), args);
    }

    /** Like the other form, with further environment variables. */
    static String runJava(List<String> options, Map<String, String> variables, String main, String... args)
            throws Exception {
        List<String> command =
                new ArrayList<>(List.of(JAVA_HOME.resolve("bin/java").toString(), "-Xcheck:jni"));
        command.addAll(List.of("-XX:ActiveProcessorCount=8", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"));
        command.addAll(List.of("-cp", System.getProperty("java.class.path")));
        if (!options.contains(DENY_NATIVE_ACCESS)) {
            command.add("--enable-native-access=ALL-UNNAMED");
        }
        command.addAll(options);
        command.add(main);
        command.addAll(List.of(args));
        Path log = Files.createTempFile("ticketing-test", ".log");
        ProcessBuilder builder = new ProcessBuilder(command);
        builder.environment().putAll(variables);
        Process process =
                builder.redirectErrorStream(true).redirectOutput(log.toFile()).start();
        try {
            boolean hasExited = process.waitFor(TIMEOUT.toSeconds(), TimeUnit.SECONDS);
            String output = Files.readString(log);
            assertTrue(hasExited, "the JVM did not exit:\n" + output);
            assertEquals(0, process.exitValue(), output);
            return output;
        } finally {
            process.destroyForcibly();
            Files.delete(log);
        }
    }
}
