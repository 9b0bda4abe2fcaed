import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLongArray;

/** Runs the workloads of {@code ticketing bench} in blocks, and prints the throughput and median latency as JSON. */
final class Cycles {
    private static final int CONTENDED_KEYS = 32;

    /** Every Nth cycle on a key yields between the read and the write, to expose mutual exclusion violations. */
    private static final int YIELD_INTERVAL = 16;

    /** {@code hold}, {@code keep} for a block with auto-renewal, or anything else for a plain block. */
    private static final String CALL = System.getenv().getOrDefault("BENCH_CALL", "");

    private static final AcquireOptions OPTIONS =
            CALL.equals("keep") ? AcquireOptions.defaults().withKeep(Duration.ofHours(1)) : AcquireOptions.defaults();

    private Cycles() {}

    public static void main(String[] args) throws InterruptedException, ExecutionException {
        if (args.length != 4) {
            System.err.println("usage: Cycles contended|own-key THREADS CYCLES ADDRESS");
            System.exit(2);
        }
        int threads = Integer.parseInt(args[1]);
        int cycles = Integer.parseInt(args[2]);
        String[] names = new String[args[0].equals("own-key") ? threads : CONTENDED_KEYS];
        Arrays.setAll(names, key -> "bench:" + ProcessHandle.current().pid() + ":" + key);
        try (TicketBroker broker = TicketBroker.connect(args[3])) {
            // The first round connects, and warms up the JIT compiler.
            measure(broker, names, threads, cycles);
            System.out.println(measure(broker, names, threads, cycles));
        }
    }

    private static String measure(TicketBroker broker, String[] names, int threads, int cycles)
            throws InterruptedException, ExecutionException {
        AtomicInteger next = new AtomicInteger();
        AtomicLongArray counters = new AtomicLongArray(names.length);
        long[] nanos = new long[cycles];
        Callable<Void> task = () -> {
            for (int number = next.getAndIncrement(); number < cycles; number = next.getAndIncrement()) {
                nanos[number] = cycle(broker, names, counters, number);
            }
            return null;
        };
        ExecutorService pool = Executors.newFixedThreadPool(threads);
        long start = System.nanoTime();
        try {
            for (Future<Void> result : pool.invokeAll(Collections.nCopies(threads, task))) {
                result.get();
            }
        } finally {
            pool.shutdown();
        }
        double rate = cycles * 1e9 / (System.nanoTime() - start);
        Arrays.sort(nanos);
        return "{\"cycles_per_sec\":%s,\"p50_us\":%s}".formatted(rate, nanos[cycles / 2] / 1e3);
    }

    /** Returns the duration in nanoseconds. */
    private static long cycle(TicketBroker broker, String[] names, AtomicLongArray counters, int number)
            throws InterruptedException {
        int key = number % names.length;
        long start = System.nanoTime();
        boolean yields = number / names.length % YIELD_INTERVAL == 0;
        if (CALL.equals("hold")) {
            broker.hold(names[key], ticket -> increment(ticket, counters, key, yields));
        } else {
            try (Ticket ticket = broker.acquire(names[key], OPTIONS)) {
                increment(ticket, counters, key, yields);
            }
        }
        return System.nanoTime() - start;
    }

    private static long increment(Ticket ticket, AtomicLongArray counters, int key, boolean yields) {
        long seen = counters.get(key);
        if (yields) {
            Thread.yield();
        }
        if (!counters.compareAndSet(key, seen, seen + 1)) {
            throw new IllegalStateException(ticket.key() + " has two holders");
        }
        return seen;
    }
}
