package io.github.ticketinglock.junit;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * An in-memory {@code ticketing-server} on an ephemeral loopback port. It also exits if the JVM is killed.
 *
 * <p>The binary is the one in the environment variable {@code TICKETING_SERVER_BIN}, or else on the {@code PATH}. It
 * does not inherit other {@code TICKETING_} variables.
 */
public final class TestServer implements AutoCloseable {
    private static final Pattern LISTENING = Pattern.compile("listening\\W+client\\W+([\\d.:]+)");
    private static final long STARTUP_TIMEOUT_SECS = 60;

    private final Process process;
    private final String address;

    private TestServer(Process process, String address) {
        this.process = process;
        this.address = address;
    }

    /**
     * Starts a server with additional flags, and waits until it is listening. The log level must stay at least
     * {@code info}, because the address is read from the log.
     *
     * @throws UncheckedIOException if the binary is missing or the server fails to start
     */
    public static TestServer start(String... flags) {
        String program = System.getenv().getOrDefault("TICKETING_SERVER_BIN", "ticketing-server");
        ProcessBuilder builder = new ProcessBuilder(program, "--listen", "127.0.0.1:0", "--end-with-stdin");
        builder.command().addAll(List.of(flags));
        builder.environment().keySet().removeIf(name -> name.startsWith("TICKETING_"));
        try {
            return awaitListening(builder.redirectErrorStream(true).start());
        } catch (IOException error) {
            String advice = "put ticketing-server on the PATH or in TICKETING_SERVER_BIN, and check its flags";
            throw new UncheckedIOException(
                    "cannot start the test server: " + advice + "\n" + error.getMessage(), error);
        }
    }

    /** Returns the client address, {@code 127.0.0.1:PORT}. */
    public String address() {
        return address;
    }

    /** Kills the server and waits for its exit. Idempotent. */
    @Override
    public void close() {
        // Not `onExit().join()`, which can run other tasks of the common pool on this thread.
        process.destroyForcibly();
        try {
            process.waitFor();
        } catch (InterruptedException interrupted) {
            close();
            Thread.currentThread().interrupt();
        }
    }

    private static TestServer awaitListening(Process process) throws IOException {
        CompletableFuture<Boolean> isListening = new CompletableFuture<>();
        isListening
                .completeOnTimeout(false, STARTUP_TIMEOUT_SECS, TimeUnit.SECONDS)
                .thenAccept(success -> {
                    if (!success) {
                        process.destroyForcibly();
                    }
                });
        StringBuilder output = new StringBuilder("its output:");
        // The server tolerates a closed log pipe.
        try (BufferedReader log = process.inputReader(StandardCharsets.UTF_8)) {
            for (String line = log.readLine(); line != null; line = log.readLine()) {
                Matcher match = LISTENING.matcher(line);
                if (match.find() && isListening.complete(true)) {
                    return new TestServer(process, match.group(1));
                }
                output.append('\n').append(line);
            }
        } finally {
            isListening.complete(false);
        }
        throw new IOException(output.toString());
    }
}
