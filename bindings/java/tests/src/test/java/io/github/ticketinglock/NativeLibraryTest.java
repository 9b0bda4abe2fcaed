package io.github.ticketinglock;

import static io.github.ticketinglock.Support.DENY_NATIVE_ACCESS;
import static io.github.ticketinglock.Support.JAVA_HOME;
import static io.github.ticketinglock.Support.runJava;
import static io.github.ticketinglock.Support.until;
import static org.junit.jupiter.api.Assertions.assertEquals;

import io.github.ticketinglock.junit.TestServer;
import java.lang.ref.WeakReference;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class NativeLibraryTest {
    @TempDir
    Path directory;

    /** Loads the library twice, because the second error must be as clear as the first. */
    static final class Load {
        public static void main(String[] args) {
            for (int i = 0; i < 2; i++) {
                try {
                    System.out.println(TicketBroker.keyFor("loaded"));
                } catch (UnsatisfiedLinkError error) {
                    System.out.println(error.getMessage());
                }
            }
        }
    }

    @Test
    void unpackedCopyIsDeleted() throws Exception {
        assertEquals("loaded\nloaded\n", load("-Dticketing.native.directory=" + directory));
        assertEquals(List.of(), List.of(directory.toFile().list()));
    }

    @Test
    void unsupportedPlatformIsNamed() throws Exception {
        assertLoadFails("-Dos.arch=vax", "vax/libticketing_jni.so", "-Dticketing.native.library");
    }

    @Test
    void unusableDirectoryIsNamed() throws Exception {
        String missing = directory.resolve("missing").toString();
        assertLoadFails("-Djava.io.tmpdir=" + missing, missing, "-Dticketing.native.directory");
    }

    @Test
    void missingOrInvalidLibraryIsNamed() throws Exception {
        Path library = directory.resolve("library.so");
        assertLoadFails("-Dticketing.native.library=" + library, library.toString());
        Files.writeString(library, "not a library");
        assertLoadFails("-Dticketing.native.library=" + library, library.toString());
        Path unrelated = JAVA_HOME.resolve("lib").resolve(System.mapLibraryName("prefs"));
        assertLoadFails("-Dticketing.native.library=" + unrelated, "Native.invoke");
    }

    @Test
    void deniedNativeAccessNamesTheOption() throws Exception {
        assertLoadFails(DENY_NATIVE_ACCESS, "--enable-native-access=ALL-UNNAMED");
    }

    /** An application server loads the jar once per deployment. */
    @Test
    void secondClassLoaderWorksAndIsCollected() throws Exception {
        try (TestServer server = TestServer.start()) {
            TicketBroker.connect(server.address()).close();
            WeakReference<ClassLoader> loader = useInNewClassLoader(server.address());
            until("the class loader is collected", () -> {
                System.gc();
                return loader.get() == null;
            });
        }
    }

    private static WeakReference<ClassLoader> useInNewClassLoader(String address) throws Exception {
        URL[] jar = {TicketBroker.class.getProtectionDomain().getCodeSource().getLocation()};
        try (URLClassLoader loader = new URLClassLoader(jar, ClassLoader.getPlatformClassLoader())) {
            Class<?> type = loader.loadClass(TicketBroker.class.getName());
            Object addresses = new String[] {address};
            try (AutoCloseable broker =
                    (AutoCloseable) type.getMethod("connect", String[].class).invoke(null, addresses)) {
                ((AutoCloseable) type.getMethod("acquire", String.class).invoke(broker, "k")).close();
            }
            return new WeakReference<>(loader);
        }
    }

    private static String load(String option) throws Exception {
        return runJava(List.of(option), Load.class);
    }

    private static void assertLoadFails(String option, String... expected) throws Exception {
        String output = load(option);
        long errors = output.lines()
                .filter(line -> line.startsWith("cannot load the Ticketing native library"))
                .filter(line -> Stream.of(expected).allMatch(line::contains))
                .count();
        assertEquals(2, errors, output);
    }
}
