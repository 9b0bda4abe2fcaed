import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Elector;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.locks.LockSupport;

/** A service that does elected, exclusive and limited work until SIGTERM. */
final class Service {
    private static final AcquireOptions OPTIONS = AcquireOptions.defaults()
            .withWait(Duration.ofSeconds(60))
            .withLease(Duration.ofSeconds(10))
            .withKeep(Duration.ofHours(1))
            .withResolve(true);

    private final TicketBroker broker = TicketBroker.builder(System.getenv("TICKETING_SERVERS"))
            .secretFile(Path.of(System.getenv("TICKETING_CLIENT_SECRET_FILE")))
            .drainTimeout(Duration.ofSeconds(25))
            .build();
    private final Elector elector = broker.elector("scheduler", System.getenv("SERVICE_NAME"), Work::work);

    public static void main(String[] args) {
        new Service().start();
    }

    private void start() {
        Runtime.getRuntime().addShutdownHook(new Thread(this::stop));
        elector.start();
        new Thread(() -> serve("stock", OPTIONS)).start();
        new Thread(() -> serve("exports", OPTIONS.withLimit(3))).start();
    }

    private void serve(String key, AcquireOptions options) {
        while (true) {
            try (Ticket ticket = broker.acquire(key, options)) {
                Work.work(ticket);
            } catch (InterruptedException stopping) {
                return;
            } catch (TicketException error) {
                if (error.kind() == TicketException.Kind.CLOSED) {
                    return;
                }
                Work.report(error);
                LockSupport.parkNanos(Duration.ofMillis(200).toNanos());
            }
        }
    }

    private void stop() {
        broker.close(); // withdraws waiters, signals running work, and waits for it up to the drain timeout
        Runtime.getRuntime().halt(0); // instead of 143; omit this if there are other hooks or exit statuses
    }
}
