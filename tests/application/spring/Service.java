import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Elector;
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
        ApplicationContext context = SpringApplication.run(Service.class);
        TicketBroker broker = context.getBean(TicketBroker.class);
        ThreadPoolTaskScheduler scheduler = context.getBean(ThreadPoolTaskScheduler.class);
        scheduler.submit(() -> elect(broker));
        scheduler.scheduleWithFixedDelay(() -> runJob(broker, "stock", 1), Duration.ofMillis(10));
        scheduler.scheduleWithFixedDelay(() -> runJob(broker, "exports", 3), Duration.ofMillis(10));
    }

    /** Interrupts and awaits its tasks when it is destroyed. Spring does not know that they use the client. */
    @Bean
    ThreadPoolTaskScheduler taskScheduler() {
        ThreadPoolTaskScheduler scheduler = new ThreadPoolTaskScheduler();
        scheduler.setPoolSize(3);
        scheduler.setAcceptTasksAfterContextClose(true);
        scheduler.setAwaitTerminationSeconds(3600);
        return scheduler;
    }

    private static Void elect(TicketBroker broker) throws InterruptedException {
        Elector elector = broker.elector("scheduler", System.getenv("SERVICE_NAME"), Work::work);
        elector.start();
        try {
            Thread.sleep(Long.MAX_VALUE);
        } catch (InterruptedException stopping) {
            elector.stop();
        }
        return null;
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
