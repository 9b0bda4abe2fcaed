import io.github.ticketinglock.TicketBroker;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;

/** Acquires a lock with the client that the starter configures from TICKETING_SERVERS. */
@EnableAutoConfiguration
public class Spring {
    public static void main(String[] args) throws InterruptedException {
        Thread.currentThread().setContextClassLoader(Spring.class.getClassLoader());
        try (var context = SpringApplication.run(Spring.class, "--spring.main.banner-mode=off");
                var ticket = context.getBean(TicketBroker.class).acquire("seat:12")) {
            System.out.println("acquired, token " + Long.toUnsignedString(ticket.token()));
        }
    }
}
