import io.github.ticketinglock.Elector;
import io.github.ticketinglock.Locks;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.IntStream;

/** The Java SDK. The argument is {@code hold}, {@code async} or {@code term}. */
final class JavaSubject {
    private static final TicketBroker BROKER = Host.connect();

    public static void main(String[] args) throws InterruptedException {
        Runtime.getRuntime().addShutdownHook(new Thread(BROKER::close));
        if (args[0].equals("term")) {
            lead();
        } else {
            Host.reportOutcome("result", () -> args[0].equals("async") ? asyncBlock() : block());
            TicketBroker broker = Host.is("subtask") ? Host.connect() : BROKER;
            Host.reportOutcome("again", () -> broker.hold(Host.KEY + ".again", Ticket::token));
        }
        Thread.currentThread().join();
    }

    private static Object block() throws InterruptedException {
        Locks.Block<Object, RuntimeException> block = ticket -> {
            cancelOnGo(ticket::requestStop);
            return work(ticket, BROKER::close);
        };
        return BROKER.hold(Host.KEY, block, Host.HOLD);
    }

    private static Object asyncBlock() {
        CompletableFuture<Object> result = BROKER.holdAsync(
                Host.KEY, ticket -> CompletableFuture.supplyAsync(() -> work(ticket, BROKER::close)), Host.HOLD);
        cancelOnGo(() -> result.cancel(false));
        return result.join();
    }

    private static void lead() {
        AtomicBoolean isFirst = new AtomicBoolean(true);
        Elector elector = BROKER.elector(Host.KEY, "subject", Host.CAMPAIGN, leadership -> {
            if (isFirst.getAndSet(false)) {
                work(leadership, leadership::stepDown);
            }
        });
        // Spring does the same for an elector bean.
        Runtime.getRuntime().addShutdownHook(new Thread(elector::close));
        cancelOnGo(elector::close);
        elector.start();
    }

    private static void cancelOnGo(Runnable cancel) {
        if (Host.is("cancel")) {
            CompletableFuture.runAsync(Host::awaitGo).thenRun(cancel);
        }
    }

    private static Object work(Ticket ticket, Runnable subtask) {
        Host.start();
        Runnable worker = () -> Worker.run(ticket, ticket::shouldStop);
        if (Host.is("failure", "exit", "subtask")) {
            new Thread(worker).start();
            Host.awaitGo();
        }
        switch (Host.CASE) {
            case "failure" -> throw new IllegalStateException("the work failed");
            case "exit" -> System.exit(3);
            case "subtask" -> CompletableFuture.runAsync(subtask).join();
            case "busy" -> IntStream.range(0, 64).parallel().forEach(unused -> worker.run());
            default -> worker.run();
        }
        return "finished";
    }
}
