package io.github.ticketinglock;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import com.google.gson.Gson;
import com.google.gson.JsonObject;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.PrintWriter;
import java.lang.ProcessBuilder.Redirect;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.logging.Logger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Runs the conformance scenarios. {@code CONFORMANCE_ONLY=text} selects the cases whose name contains that text. */
class ConformanceTest {
    /** Cases spend most of their time waiting. */
    private static final int CONCURRENCY = 32;

    private static final Gson JSON = new Gson();

    private final Path built = Path.of(System.getenv("TICKETING_SERVER_BIN")).getParent();
    private final String scenarios =
            Support.inRepository("tests/sdk/conformance/scenarios").toString();

    @Test
    @Timeout(900)
    void allScenariosPass() throws Exception {
        String only = System.getenv().getOrDefault("CONFORMANCE_ONLY", "");
        List<Callable<JsonObject>> cases = new ArrayList<>();
        try (BufferedReader names = scriptedServer("list", scenarios).inputReader(UTF_8)) {
            names.lines().filter(name -> name.contains(only)).forEach(name -> cases.add(() -> play(name)));
        }
        assertFalse(cases.isEmpty(), "no case was selected");

        List<String> results = new ArrayList<>();
        List<String> failures = new ArrayList<>();
        ExecutorService players = Executors.newFixedThreadPool(CONCURRENCY);
        // Most cases provoke warnings.
        Logger logger = Logger.getLogger("io.github.ticketinglock");
        logger.setUseParentHandlers(false);
        try {
            for (Future<JsonObject> played : players.invokeAll(cases)) {
                JsonObject verdict = played.get();
                if (verdict.get("end").getAsString().equals("failed")) {
                    failures.add(verdict.toString());
                }
                verdict.keySet().retainAll(List.of("case", "end", "why"));
                results.add(verdict.toString());
            }
        } finally {
            players.shutdownNow();
            logger.setUseParentHandlers(true);
        }

        Path directory = Files.createDirectories(built.resolveSibling("conformance"));
        Path file = Files.write(directory.resolve(language() + ".jsonl"), results);
        Process report = scriptedServer("report", file.toString());
        report.getInputStream().transferTo(System.out);
        assertEquals("", String.join("\n", failures));
        assertEquals(0, report.waitFor());
    }

    String language() {
        return "java";
    }

    ConformanceSession session() {
        return new ConformanceSession();
    }

    /** Runs one case and returns its verdict. */
    private JsonObject play(String name) throws IOException {
        Process server = scriptedServer("play", scenarios, name);
        // A PrintWriter ignores the errors that follow the verdict, when the server stops reading.
        PrintWriter outcomes = new PrintWriter(server.outputWriter(UTF_8), true);
        try (ConformanceSession session = session();
                BufferedReader calls = server.inputReader(UTF_8)) {
            while (true) {
                String line = calls.readLine();
                JsonObject call = JSON.fromJson(
                        line != null ? line : "{'end': 'failed', 'why': 'the server exited without a verdict'}",
                        JsonObject.class);
                if (call.has("end")) {
                    call.addProperty("case", name);
                    return call;
                }
                long start = System.nanoTime();
                session.start(call).thenAccept(outcome -> {
                    outcome.put("id", call.get("id"));
                    outcome.put("elapsed_ms", (System.nanoTime() - start) / 1e6);
                    outcomes.println(JSON.toJson(outcome));
                });
            }
        } finally {
            server.destroyForcibly();
        }
    }

    private Process scriptedServer(String... args) throws IOException {
        ProcessBuilder builder =
                new ProcessBuilder(built.resolve("ticketing-scripted-server").toString());
        builder.command().addAll(List.of(args));
        return builder.redirectError(Redirect.INHERIT).start();
    }
}
