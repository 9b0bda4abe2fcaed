package io.github.ticketinglock.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;
import java.util.spi.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.loader.tools.Library;
import org.springframework.boot.loader.tools.LibraryScope;
import org.springframework.boot.loader.tools.Repackager;

/** In an executable jar, the native library is in a nested jar, and Spring Boot's class loader loads the client. */
@ExtendWith(TicketingExtension.class)
@Timeout(240)
class PackagedApplicationTest {
    private static final Path TEST_CLASSES = Path.of("target/test-classes").toAbsolutePath();

    @TempDir
    Path directory;

    @Test
    void theExamplesRunFromAnExecutableJar(TestServer server, TicketBroker other) throws Exception {
        Path log = directory.resolve("log");
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        ProcessBuilder builder = new ProcessBuilder(
                java, "-XX:TieredStopAtLevel=1", "-jar", executableJar().toString());
        builder.environment().put("TICKETING_SERVERS", server.address());
        builder.environment().put("SPRING_MAIN_WEBAPPLICATIONTYPE", "none");
        Process application =
                builder.redirectErrorStream(true).redirectOutput(log.toFile()).start();
        try {
            await().atMost(Duration.ofSeconds(120))
                    .untilAsserted(() -> assertThat(log)
                            .content()
                            .contains(
                                    "writing the report",
                                    "selling with token",
                                    "depositing with token",
                                    "flushing the outbox"));
            assertThat(log).content().doesNotContain("--enable-native-access");
            application.destroy();
            application.waitFor();
            assertThat(other.getLock("report").tryLock())
                    .as("lockAtLeastFor outlives the process")
                    .isFalse();
        } finally {
            application.destroyForcibly();
        }
    }

    @Test
    void theApplicationContainsTheDocumentedExamples() throws IOException {
        String page = Files.readString(Path.of(System.getProperty("ticketing.root"), "docs/sdks/java-integrations.md"));
        List<String> examples =
                List.of(page.substring(page.indexOf("## Spring Boot")).split("```java\n"));
        assertThat(examples.subList(1, examples.size()))
                .isNotEmpty()
                .allSatisfy(example -> assertThat(Path.of("src/test/java/example/Application.java"))
                        .content()
                        .containsIgnoringWhitespaces(example.split("```")[0]));
    }

    /** Packages the application as Spring Boot's Maven plugin does, with the manifest entry of the Spring shop. */
    private File executableJar() throws IOException {
        String pom = Files.readString(Path.of(System.getProperty("ticketing.root"), "examples/shop/spring/pom.xml"));
        List<String> entries = Pattern.compile("<manifestEntries>\\s*<(.+?)>(.+?)<")
                .matcher(pom)
                .results()
                .map(it -> it.group(1) + ": " + it.group(2))
                .toList();
        Path manifest = Files.write(directory.resolve("manifest"), entries);
        File application = jar(TEST_CLASSES, "example", "--manifest", manifest.toString());
        Repackager repackager = new Repackager(application);
        repackager.setMainClass("example.Application");
        repackager.repackage(libraries -> {
            for (String entry : System.getProperty("java.class.path").split(File.pathSeparator)) {
                Path path = Path.of(entry);
                if (!entry.isEmpty() && !path.equals(TEST_CLASSES)) {
                    File library = Files.isDirectory(path) ? jar(path, ".") : path.toFile();
                    libraries.library(new Library(library, LibraryScope.RUNTIME));
                }
            }
        });
        return application;
    }

    private File jar(Path classes, String content, String... options) throws IOException {
        Path jar = Files.createTempFile(directory, "classes", ".jar");
        List<String> arguments = new ArrayList<>(List.of(options));
        arguments.addAll(
                List.of("--create", "--no-compress", "--file", jar.toString(), "-C", classes.toString(), content));
        ToolProvider tool = ToolProvider.findFirst("jar").orElseThrow();
        assertThat(tool.run(System.out, System.err, arguments.toArray(String[]::new)))
                .isZero();
        return jar.toFile();
    }
}
