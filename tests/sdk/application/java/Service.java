import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Elector;
import io.github.ticketinglock.Locks;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import java.time.Duration;
import java.util.concurrent.locks.LockSupport;

/** A service that does elected, exclusive and limited work until SIGTERM. */
final class Service {
    private static final AcquireOptions OPTIONS = AcquireOptions.defaults().withLease(Duration.ofSeconds(10));

    private final TicketBroker broker =
            TicketBroker.builderFromEnv().drainTimeout(Duration.ofSeconds(25)).build();
    private final Elector elector = broker.elector("scheduler", System.getenv("SERVICE_NAME"), Work::work);

    public static void main(String[] args) {
        new Service().start();
    }

    private void start() {
        Work.runTestCalls(broker); // test hook; omit it in your service
        Runtime.getRuntime().addShutdownHook(new Thread(this::stop));
        elector.start();
        new Thread(() -> serve("stock", OPTIONS)).start();
        new Thread(() -> serve("exports", OPTIONS.withLimit(3))).start();
    }

    private void serve(String key, AcquireOptions options) {
        Locks.Block<Void, RuntimeException> job = ticket -> {
            Work.work(ticket);
            return null;
        };
        while (true) {
            try {
                broker.hold(key, job, options);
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
