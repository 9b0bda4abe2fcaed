import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Locks;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import java.io.IOException;
import java.time.Duration;
import java.util.Locale;

/** Three threads that make the calls of {@code hold} and {@code tryHold} that the test's store assigns. */
final class Holder {
    private static final AcquireOptions JOB = AcquireOptions.defaults().withHoldAtLeast(Duration.ofSeconds(60));

    private Holder() {}

    public static void main(String[] args) {
        TicketBroker broker = TicketBroker.fromEnv();
        for (int caller = 0; caller < 3; caller++) {
            new Thread(() -> serve(broker)).start();
        }
    }

    private static void serve(TicketBroker broker) {
        try {
            while (true) {
                String[] call = request("next", System.getenv("SERVICE_NAME")).split(" ");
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
        try (Work.Store store = new Work.Store()) {
            return store.send(words);
        }
    }
}
