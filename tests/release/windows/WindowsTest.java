package io.github.ticketinglock;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The behaviour of the Java SDK that is specific to Windows. */
class WindowsTest {
    /** The JVM loads a library only from a path in the system's code page. This assumes a Western one. */
    private static final String DIRECTORY = "Zoë 1";

    public static void main(String[] args) {
        if (args.length > 0) {
            System.setProperty("ticketing.native.directory", Path.of(args[0], DIRECTORY).toString());
        }
        NativeLibrary.ensureLoaded();
    }

    @Test
    void copiesOfTheLibraryDoNotAccumulate(@TempDir Path parent) throws Exception {
        Path directory = Files.createDirectory(parent.resolve(DIRECTORY));
        Path unrelated = Files.createFile(directory.resolve("my-ticketing_jni.dll"));
        load(parent);
        List<Path> earlier = list(directory);
        for (Path file : earlier) {
            Files.setLastModifiedTime(file, FileTime.fromMillis(1_000));
        }
        load(parent);
        assertEquals(2, list(directory).size());
        assertEquals(List.of(unrelated), earlier.stream().filter(Files::exists).toList());
    }

    @Test
    void theTemporaryDirectoryCanHaveAnyName(@TempDir Path parent) throws Exception {
        ProcessBuilder jvm = jvm();
        jvm.environment().put("TMP", Files.createDirectory(parent.resolve("票")).toString());
        run(jvm);
    }

    private static ProcessBuilder jvm() {
        String java = Support.JAVA_HOME.resolve("bin/java").toString();
        String classPath = System.getProperty("java.class.path");
        return new ProcessBuilder(
                java, "--enable-native-access=ALL-UNNAMED", "-cp", classPath, WindowsTest.class.getName());
    }

    private static void load(Path parent) throws Exception {
        ProcessBuilder jvm = jvm();
        jvm.command().add(parent.toString());
        run(jvm);
    }

    private static void run(ProcessBuilder jvm) throws Exception {
        Process process = jvm.redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes());
        assertEquals(0, process.waitFor(), output);
    }

    private static List<Path> list(Path directory) throws Exception {
        try (Stream<Path> files = Files.list(directory)) {
            return files.toList();
        }
    }
}
