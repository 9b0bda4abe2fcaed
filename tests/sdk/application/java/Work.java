import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Locks;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.TicketException.LossReason;
import java.io.BufferedReader;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.time.Duration;
import java.util.Locale;

/** The application logic of the service. The test harness paces it and records its steps. */
final class Work {
    private static final String NAME = System.getenv("SERVICE_NAME");
    private static final AcquireOptions JOB = AcquireOptions.defaults().withHoldAtLeast(Duration.ofSeconds(60));

    private Work() {}

    static void work(Ticket ticket) {
        try (Store store = new Store()) {
            String token = Long.toUnsignedString(ticket.token());
            String generation = Long.toUnsignedString(ticket.generation());
            store.send("start", NAME, ticket.key(), token, generation, Integer.toString(ticket.slot()));
            while (step(store, ticket)) {}
            store.send("end");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    static void report(TicketException error) {
        try (Store store = new Store()) {
            store.send("error", NAME, error.kind().name().toLowerCase(Locale.ROOT), error.getMessage());
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
    }

    /** Returns whether there is more work. */
    private static boolean step(Store store, Ticket ticket) throws IOException {
        LossReason loss = ticket.lossReason();
        if (loss != null) {
            store.send("lost", loss.name().toLowerCase(Locale.ROOT));
            return false;
        }
        boolean isStopping = ticket.shouldStop() || Thread.currentThread().isInterrupted();
        String reply = store.send("step", isStopping ? "stopping" : "running");
        switch (reply) {
            case "gc" -> System.gc();
            case "cancel" -> ticket.requestStop();
            default -> {}
        }
        return !reply.equals("done");
    }

    /** If HOLDER is set, makes the calls that the store assigns, and never returns. */
    static void runTestCalls(TicketBroker broker) {
        if (System.getenv("HOLDER") != null) {
            new Thread(() -> makeCalls(broker)).start();
            new Thread(() -> makeCalls(broker)).start();
            makeCalls(broker);
        }
    }

    private static void makeCalls(TicketBroker broker) {
        try {
            while (true) {
                String[] call = request("next", NAME).split(" ");
                request("outcome", call[1], outcome(broker, call[0], call[1], call[2]));
            }
        } catch (IOException | InterruptedException | RuntimeException error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private static String outcome(TicketBroker broker, String verb, String id, String key)
            throws IOException, InterruptedException {
        Locks.Block<String, IOException> block = ticket -> request("work", id, Long.toUnsignedString(ticket.token()));
        try {
            if (verb.equals("try")) {
                return broker.tryHold(key, block, JOB).isSkipped() ? "skipped" : "ok";
            }
            broker.hold(key, block);
            return "ok";
        } catch (TicketException error) {
            return error.kind().name().toLowerCase(Locale.ROOT) + " " + error.getMessage();
        }
    }

    private static String request(String... words) throws IOException {
        try (Store store = new Store()) {
            return store.send(words);
        }
    }

    private static final class Store implements AutoCloseable {
        private final Socket socket;
        private final BufferedReader replies;

        Store() throws IOException {
            String[] address = System.getenv("STORE_ADDRESS").split(":");
            socket = new Socket(address[0], Integer.parseInt(address[1]));
            replies = new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8));
        }

        String send(String... words) throws IOException {
            socket.getOutputStream().write((String.join(" ", words) + "\n").getBytes(UTF_8));
            String reply = replies.readLine();
            if (reply == null) {
                throw new EOFException("the store closed the connection");
            }
            return reply;
        }

        @Override
        public void close() throws IOException {
            socket.close();
        }
    }
}
