package compare;

import java.io.IOException;
import java.security.NoSuchAlgorithmException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;

/**
 * Threads acquire and release locks through one client. {@code worker.py} describes the interface.
 *
 * <pre>echo 64 4 1 | java -jar worker.jar ticketing 127.0.0.1:5225</pre>
 */
final class Worker {
    private Worker() {}

    /** One lock and its observations. */
    private static final class Key {
        private final String name;
        private final AtomicLong arrivals = new AtomicLong();
        private final AtomicInteger holders = new AtomicInteger();
        private final AtomicLong violations = new AtomicLong();

        /** In grant order: the arrival number, and the wait in microseconds. */
        private final List<List<Long>> served = Collections.synchronizedList(new ArrayList<>());

        Key(int number) {
            name = "compare-" + System.nanoTime() + "-" + number;
        }

        void visit(Client client) throws InterruptedException, IOException {
            long arrival = arrivals.getAndIncrement();
            int limit = client.primitive().limit(arrival);
            long start = System.nanoTime();
            client.hold().run(name, limit, () -> {
                served.add(List.of(arrival, (System.nanoTime() - start) / 1000));
                int onEntry = holders.incrementAndGet();
                // Yield, so that another task would enter if the lock allowed it.
                Thread.yield();
                // The count at the exit reveals a reader that has joined a writer.
                if (Math.max(onEntry, holders.getAndDecrement()) > limit) {
                    violations.incrementAndGet();
                }
            });
        }
    }

    public static void main(String[] args)
            throws IOException, InterruptedException, ExecutionException, NoSuchAlgorithmException {
        Client client = Client.open(args[0], args[1]);
        try {
            for (String line; (line = IO.readln()) != null; ) {
                String[] sizes = line.split(" ");
                int tasks = Integer.parseInt(sizes[0]);
                int keys = Integer.parseInt(sizes[1]);
                IO.println(measure(client, tasks, keys, Double.parseDouble(sizes[2])));
            }
        } finally {
            client.close().run();
        }
    }

    /** Distributes the tasks over the keys and cycles for {@code secs} seconds. Returns JSON. */
    private static String measure(Client client, int tasks, int keys, double secs)
            throws InterruptedException, ExecutionException {
        List<Key> visited = IntStream.range(0, keys).mapToObj(Key::new).toList();
        long end = System.nanoTime() + (long) (secs * 1e9);
        List<Callable<Long>> work = IntStream.range(0, tasks)
                .<Callable<Long>>mapToObj(task -> () -> cycle(client, visited.get(task % keys), end))
                .toList();
        long cycles = 0;
        ExecutorService threads = Executors.newFixedThreadPool(tasks);
        try {
            for (Future<Long> task : threads.invokeAll(work)) {
                cycles += task.get();
            }
        } finally {
            threads.shutdown();
        }
        // The text form of a list of numbers is JSON.
        return "{\"versions\": \"%s\", \"cycles_per_sec\": %s, \"served\": %s, \"violations\": %s}"
                .formatted(
                        client.versions(),
                        cycles / secs,
                        visited.stream().map(key -> key.served).toList(),
                        visited.stream().mapToLong(key -> key.violations.get()).sum());
    }

    /** Returns the number of cycles that complete before {@code end}. There is at least one attempt. */
    private static long cycle(Client client, Key key, long end) throws InterruptedException, IOException {
        for (long cycles = 0; ; cycles++) {
            key.visit(client);
            if (System.nanoTime() - end >= 0) {
                return cycles;
            }
        }
    }
}
