package seatsale;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.FencingException;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import java.io.EOFException;
import java.io.IOException;
import java.net.Socket;
import java.sql.SQLException;
import java.time.Duration;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * A shop with Java and JDBC: {@code java -jar shop.jar NAME BUYERS}.
 *
 * <p>Prints each buyer's response: {@code yours SEAT}, {@code too-late SEAT}, {@code sold-out} or {@code unknown}.
 */
record Shop(TicketBroker broker, Seats seats) {
    private static final AcquireOptions OPTIONS =
            AcquireOptions.defaults().withWait(Duration.ofSeconds(10)).withLease(Duration.ofSeconds(3));

    public static void main(String[] args) throws InterruptedException {
        try (TicketBroker broker = TicketBroker.connect(System.getenv("TICKETING_SERVERS"));
                Seats seats = new Seats(System.getenv("DATABASE_URL"))) {
            Shop shop = new Shop(broker, seats);
            ExecutorService workers = Executors.newFixedThreadPool(16);
            for (int number = 0; number < Integer.parseInt(args[1]); number++) {
                String buyer = args[0] + "-" + number;
                workers.execute(() -> System.out.println(buyer + " " + shop.respond(buyer)));
            }
            workers.shutdown();
            workers.awaitTermination(1, TimeUnit.DAYS);
        }
    }

    private String respond(String buyer) {
        try {
            return serve(buyer);
        } catch (Exception error) {
            // For example a lost database connection. The sale may have been committed.
            System.err.println(buyer + " " + error);
            return "unknown";
        }
    }

    /** Finds a seat for a buyer and returns the response. */
    private String serve(String buyer) throws Exception {
        for (Integer seat = seats.pickFree(); seat != null; seat = seats.pickFree()) {
            int number = seat;
            AtomicBoolean isSold = new AtomicBoolean();
            try {
                broker.hold("seat:" + seat, ticket -> isSold.getAndSet(sell(ticket, number, buyer)), OPTIONS);
            } catch (TicketException error) {
                // A committed sale stands after a loss. Without a sale, pick another seat.
                if (!error.isTransient() && error.kind() != TicketException.Kind.NOT_HELD) {
                    throw error;
                }
            } catch (FencingException error) {
                if (error.kind() != FencingException.Kind.STALE_TOKEN) {
                    throw error;
                }
                // The lock has had a newer holder. Nothing was written.
                return "too-late " + seat;
            }
            if (isSold.get()) {
                return "yours " + seat;
            }
        }
        return "sold-out";
    }

    /** Returns whether the seat was still free. */
    private boolean sell(Ticket ticket, int seat, String buyer) throws SQLException, IOException {
        if (!seats.isFree(ticket, seat)) {
            return false;
        }
        pay(buyer, seat);
        seats.sell(ticket, seat, buyer);
        return true;
    }

    /** Authorizes the payment at the bank, which is slow. */
    private static void pay(String buyer, int seat) throws IOException {
        String[] address = System.getenv("BANK").split(":");
        try (Socket bank = new Socket(address[0], Integer.parseInt(address[1]))) {
            bank.getOutputStream().write((buyer + " " + seat + "\n").getBytes(UTF_8));
            if (bank.getInputStream().readAllBytes().length == 0) {
                throw new EOFException("the bank did not respond");
            }
        }
    }
}
