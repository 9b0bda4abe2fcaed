package io.github.ticketinglock.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import com.google.gson.Gson;
import io.github.ticketinglock.TicketBroker;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** Three processes share a scheduled job through a rolling deployment, a killed holder and a leader crash. */
@Timeout(600)
class ScheduledClusterTest {
    private static final int FIRINGS = 30;

    /** The replicas have none of the starter's optional dependencies. */
    private static final Pattern OPTIONAL = Pattern.compile("spring-(tx|jdbc|orm|web|integration|boot-health)"
            + "|shedlock|micrometer-(core|tracing)|hibernate|persistence");

    private final Map<Long, ProcessHandle> replicas = new HashMap<>();
    private final List<Process> processes = new ArrayList<>();
    private String servers;

    @TempDir
    Path directory;

    record Cluster(List<Node> nodes) {}

    record Node(String client, long pid) {}

    record Event(String name, long pid, long firing) {}

    @AfterEach
    void stopProcesses() throws InterruptedException {
        replicas.values().forEach(ProcessHandle::destroyForcibly);
        for (Process process : processes) {
            process.destroy();
            process.waitFor();
        }
    }

    @Test
    void noFiringRunsTwiceAndNoWorkOverlaps() throws Exception {
        Path log = Files.createFile(directory.resolve("events"));
        Cluster cluster = startCluster();
        for (int i = 0; i < 3; i++) {
            startReplica();
        }
        awaitReplicas();
        awaitFirings("end", 2);

        // The deployment starts with the instance that is running the job.
        List<Long> old = new ArrayList<>(replicas.keySet());
        Collections.swap(old, 0, old.indexOf(startSlowRun()));
        for (long pid : old) {
            replicas.get(pid).destroy();
            awaitFirings("fire", 1);
            Files.deleteIfExists(directory.resolve("slow"));
            replace(pid);
        }
        awaitFirings("end", 2);

        long victim = startSlowRun();
        replicas.get(victim).destroyForcibly();
        Files.writeString(log, "end " + victim + " 0\n", StandardOpenOption.APPEND);
        Files.delete(directory.resolve("slow"));
        replace(victim);
        awaitFirings("end", 2);

        // This run outlasts its lease and the leader.
        startSlowRun();
        crashLeader(cluster);
        awaitFirings("fire", 4);
        Files.delete(directory.resolve("slow"));
        awaitFirings("end", 3);
        await().forever().until(() -> firings("fire") >= FIRINGS);

        assertThat(events("start")).map(Event::firing).doesNotHaveDuplicates();
        List<Event> work = events("start|end");
        for (int i = 1; i < work.size(); i += 2) {
            assertThat(work.get(i).name).as("%s", work).isEqualTo("end");
            assertThat(work.get(i).pid).as("%s", work).isEqualTo(work.get(i - 1).pid);
        }
        System.out.println(firings("start") + " of " + firings("fire") + " firings ran");
    }

    private Cluster startCluster() throws IOException {
        String program = System.getenv().getOrDefault("TICKETING_SERVER_BIN", "ticketing-server");
        Process process = start(new ProcessBuilder(program, "dev", "--json"));
        Cluster cluster = new Gson().fromJson(process.inputReader().readLine(), Cluster.class);
        assertThat(cluster.nodes).hasSize(3).allMatch(node -> node.client.startsWith("127.0.0.1:"));
        servers = cluster.nodes.stream().map(Node::client).collect(Collectors.joining(","));
        return cluster;
    }

    private void crashLeader(Cluster cluster) {
        try (TicketBroker broker = TicketBroker.connect(servers)) {
            await().forever()
                    .until(() -> broker.connections().stream()
                            .filter(it -> Boolean.TRUE.equals(it.isLeader()))
                            .flatMap(it -> cluster.nodes.stream().filter(node -> node.client.equals(it.address())))
                            .anyMatch(node ->
                                    ProcessHandle.of(node.pid).orElseThrow().destroyForcibly()));
        }
    }

    private void startReplica() throws IOException {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        String classPath = Stream.of(System.getProperty("java.class.path").split(File.pathSeparator))
                .filter(OPTIONAL.asPredicate().negate())
                .collect(Collectors.joining(File.pathSeparator));
        ProcessBuilder builder = new ProcessBuilder(
                java,
                "--enable-native-access=ALL-UNNAMED",
                "-XX:TieredStopAtLevel=1",
                "-XX:+UseSerialGC",
                "-cp",
                classPath);
        builder.command().addAll(List.of(ScheduledReplica.class.getName(), "--ticketing.servers=" + servers));
        Process process = start(builder.redirectOutput(ProcessBuilder.Redirect.DISCARD));
        replicas.put(process.pid(), process.toHandle());
    }

    private Process start(ProcessBuilder builder) throws IOException {
        builder.environment().keySet().removeIf(name -> name.startsWith("TICKETING_"));
        Process process = builder.directory(directory.toFile())
                .redirectError(ProcessBuilder.Redirect.INHERIT)
                .start();
        processes.add(process);
        return process;
    }

    private void replace(long pid) throws Exception {
        replicas.get(pid).onExit().get();
        replicas.remove(pid);
        startReplica();
        awaitReplicas();
    }

    private void awaitReplicas() {
        await().forever()
                .failFast("a replica exited", () -> !replicas.values().stream().allMatch(ProcessHandle::isAlive))
                .until(() -> events("fire").stream().map(Event::pid).toList().containsAll(replicas.keySet()));
    }

    /** Returns the process of a run that continues until the file {@code slow} is deleted. */
    private long startSlowRun() throws IOException {
        Files.createFile(directory.resolve("slow"));
        awaitFirings("fire", 1);
        List<Event> work = await().forever()
                .until(() -> events("start|end"), it -> it.getLast().name.equals("start"));
        return work.getLast().pid;
    }

    private void awaitFirings(String name, int more) throws IOException {
        long count = firings(name) + more;
        await().forever().until(() -> firings(name) >= count);
    }

    private long firings(String name) throws IOException {
        return events(name).stream().map(Event::firing).distinct().count();
    }

    private List<Event> events(String names) throws IOException {
        return Pattern.compile("(" + names + ") (\\d+) (\\d+)\n")
                .matcher(Files.readString(directory.resolve("events")))
                .results()
                .map(it -> new Event(it.group(1), Long.parseLong(it.group(2)), Long.parseLong(it.group(3))))
                .toList();
    }
}
