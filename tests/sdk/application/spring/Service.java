import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import java.time.Duration;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** The Java service, with the starter's client and the application's own scheduler. */
@EnableAutoConfiguration
final class Service {
    private static final AcquireOptions OPTIONS = AcquireOptions.defaults()
            .withWait(Duration.ofSeconds(60))
            .withLease(Duration.ofSeconds(10))
            .withKeep(Duration.ofHours(1))
            .withResolve(true);

    public static void main(String[] args) {
        SpringApplication.getShutdownHandlers().add(() -> Runtime.getRuntime().halt(0)); // instead of 143
        ApplicationContext context =
                SpringApplication.run(Service.class, "--spring.lifecycle.timeout-per-shutdown-phase=25s");
        TicketBroker broker = context.getBean(TicketBroker.class);
        ThreadPoolTaskScheduler scheduler = context.getBean(ThreadPoolTaskScheduler.class);
        broker.elector("scheduler", System.getenv("SERVICE_NAME"), Work::work).start();
        scheduler.scheduleWithFixedDelay(() -> runJob(broker, "stock", 1), Duration.ofMillis(10));
        scheduler.scheduleWithFixedDelay(() -> runJob(broker, "exports", 3), Duration.ofMillis(10));
    }

    /** Interrupts its tasks without waiting. The client closes afterwards, and drains them and the elector. */
    @Bean
    ThreadPoolTaskScheduler taskScheduler() {
        ThreadPoolTaskScheduler scheduler = new ThreadPoolTaskScheduler();
        scheduler.setPoolSize(2);
        scheduler.setAcceptTasksAfterContextClose(true);
        return scheduler;
    }

    private static void runJob(TicketBroker broker, String key, int limit) {
        try (Ticket ticket = broker.acquire(key, OPTIONS.withLimit(limit))) {
            Work.work(ticket);
        } catch (TicketException error) {
            Work.report(error);
        } catch (InterruptedException stopping) {
            // The acquire has left the queue.
        }
    }
}
