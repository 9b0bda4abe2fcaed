import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Elector;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/** A service that does elected, exclusive and limited work until SIGTERM. */
final class Service {
    private static final AcquireOptions OPTIONS = AcquireOptions.defaults()
            .withWait(Duration.ofSeconds(60))
            .withLease(Duration.ofSeconds(10))
            .withKeep(Duration.ofHours(1))
            .withResolve(true);

    private final TicketBroker broker = TicketBroker.builder(System.getenv("TICKETING_SERVERS"))
            .secretFile(Path.of(System.getenv("TICKETING_CLIENT_SECRET_FILE")))
            .build();
    private final Elector elector = broker.elector("scheduler", System.getenv("SERVICE_NAME"), Work::work);
    private final ExecutorService workers = Executors.newFixedThreadPool(2);

    public static void main(String[] args) {
        new Service().start();
    }

    private void start() {
        Runtime.getRuntime().addShutdownHook(new Thread(this::stop));
        elector.start();
        workers.execute(() -> serve("stock", OPTIONS));
        workers.execute(() -> serve("exports", OPTIONS.withLimit(3)));
    }

    private void serve(String key, AcquireOptions options) {
        try {
            while (!workers.isShutdown()) {
                try (Ticket ticket = broker.acquire(key, options)) {
                    Work.work(ticket);
                } catch (TicketException error) {
                    Work.report(error);
                    Thread.sleep(200);
                }
            }
        } catch (InterruptedException stopping) {
            // The acquire has left the queue.
        }
    }

    private void stop() {
        workers.shutdownNow(); // interrupts waiters and running work
        try (broker) {
            elector.stop();
            workers.awaitTermination(Long.MAX_VALUE, TimeUnit.DAYS);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
        Runtime.getRuntime().halt(0); // instead of 143; omit this if there are other shutdown hooks
    }
}
