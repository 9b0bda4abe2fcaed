package io.github.ticketinglock;

import static io.github.ticketinglock.Support.DENY_NATIVE_ACCESS;
import static io.github.ticketinglock.Support.inRepository;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.File;
import java.io.IOException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import java.util.jar.JarOutputStream;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import org.junit.platform.launcher.listeners.SummaryGeneratingListener;

/** Compiles and runs the code blocks of docs/sdks/java.md and of the Javadoc overview. */
@ExtendWith(TicketingExtension.class)
class DocsTest {
    private static final String IMPORTS = """
            import io.github.ticketinglock.*;
            import java.time.Duration;
            import java.util.*;
            import java.util.concurrent.*;
            """;

    /** The variables that a block without a class can use. */
    private static final String WRAPPER = """
            public class %s {
                public static void main(String[] args) throws Exception {
                    String addresses = args[0], secret = "a secret of 16+ bytes";
                    AcquireOptions options = AcquireOptions.defaults();
                    try (TicketBroker broker = TicketBroker.connect(addresses)) {
                        %s
                    }
                }
            }
            """;

    @Test
    void javaBlocksRun(TestServer server, @TempDir Path directory) throws Exception {
        List<String> names = new ArrayList<>();
        List<String> arguments = new ArrayList<>(List.of("-cp", System.getProperty("java.class.path")));
        List<String> examples = new ArrayList<>(blocks("java"));
        examples.addAll(find("bindings/java/client/src/main/javadoc/overview.html", "<pre>\\{@code", "}</pre>"));
        // FencingTest runs the example that needs a database.
        examples.removeIf(block -> block.contains("Fencing.guard"));
        for (String block : examples) {
            Optional<MatchResult> declared =
                    Pattern.compile("class (\\w+)").matcher(block).results().findFirst();
            String name = declared.map(it -> it.group(1)).orElse("Block" + names.size());
            String source = declared.isPresent() ? block : IMPORTS + WRAPPER.formatted(name, block);
            Path file = directory.resolve(name + ".java");
            arguments.add(Files.writeString(file, source).toString());
            names.add(name);
        }
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, arguments.toArray(String[]::new)));

        try (URLClassLoader loader =
                new URLClassLoader(new URL[] {directory.toUri().toURL()})) {
            for (String name : names) {
                if (name.endsWith("Test")) {
                    runTests(loader.loadClass(name));
                } else if (name.equals("Main")) {
                    // The quick start reads the environment.
                    String classPath = directory + File.pathSeparator + System.getProperty("java.class.path");
                    Map<String, String> variables = Map.of("TICKETING_SERVERS", server.address());
                    Support.runJava(List.of("-cp", classPath), variables, name);
                } else {
                    Object args = new String[] {server.address()};
                    loader.loadClass(name).getMethod("main", String[].class).invoke(null, args);
                }
            }
        }
    }

    @Test
    void theInstallationStepEnablesNativeAccess(@TempDir Path directory) throws Exception {
        String step = find("docs/sdks/java.md", "## Install", "## ").getFirst();
        Matcher settings = Pattern.compile("(?s)`(--enable-native-access=.*?)`.*`(Enable-Native-Access: .*?)`")
                .matcher(step);
        assertTrue(settings.find(), step);
        Class<?> main = NativeLibraryTest.Load.class;
        assertEquals("loaded\nloaded\n", Support.runJava(List.of(DENY_NATIVE_ACCESS, settings.group(1)), main));

        String manifest = "Manifest-Version: 1.0\nMain-Class: %s\nClass-Path: %s %s\n%s\n"
                .formatted(main.getName(), location(main), location(TicketBroker.class), settings.group(2));
        Path jar = directory.resolve("application.jar");
        try (JarOutputStream out = new JarOutputStream(Files.newOutputStream(jar))) {
            out.putNextEntry(new JarEntry(JarFile.MANIFEST_NAME));
            // A line of a manifest has a limited length, and a leading space continues it.
            out.write(manifest.replaceAll("(.{60})(?=.)", "$1\n ").getBytes(StandardCharsets.UTF_8));
        }
        assertEquals(
                "loaded\nloaded\n", Support.runJava(List.of(DENY_NATIVE_ACCESS, "-jar"), Map.of(), jar.toString()));
    }

    private static URL location(Class<?> type) {
        return type.getProtectionDomain().getCodeSource().getLocation();
    }

    @Test
    void plainAcquiresLeadToHold() throws IOException {
        Pattern plain = Pattern.compile("public .* (acquire|acquireAll|tryAcquire)\\(");
        String source = Files.readString(
                inRepository("bindings/java/client/src/main/java/io/github/ticketinglock/TicketBroker.java"));
        assertTrue(plain.matcher(source).find());
        plain.matcher(source).results().forEach(call -> {
            String comment = source.substring(source.lastIndexOf("/**", call.start()), call.end());
            assertTrue(comment.matches("(?s)\\W+Does not renew by default; prefer.*"), comment);
        });
    }

    @Test
    void dependencyMatchesThePoms() throws IOException {
        String pom = Files.readString(inRepository("bindings/java/client/pom.xml"));
        // The lint suite compares the versions.
        for (String block : blocks("xml")) {
            block.lines()
                    .filter(line -> line.contains("</") && line.startsWith(" ") && !line.contains("<version>"))
                    .forEach(line -> assertTrue(pom.contains(line.strip()), line));
        }
    }

    private static void runTests(Class<?> tests) {
        SummaryGeneratingListener listener = new SummaryGeneratingListener();
        LauncherFactory.create()
                .execute(
                        LauncherDiscoveryRequestBuilder.request()
                                .selectors(DiscoverySelectors.selectClass(tests))
                                .build(),
                        listener);
        listener.getSummary().getFailures().forEach(it -> fail(it.getException()));
        assertTrue(listener.getSummary().getTestsSucceededCount() > 0);
    }

    private static List<String> blocks(String language) throws IOException {
        return find("docs/sdks/java.md", "```" + language, "```");
    }

    private static List<String> find(String page, String start, String end) throws IOException {
        List<String> blocks = Pattern.compile("(?ms)^" + start + "\n(.*?)^" + end)
                .matcher(Files.readString(inRepository(page)))
                .results()
                .map(it -> it.group(1))
                .toList();
        assertFalse(blocks.isEmpty());
        return blocks;
    }
}
