package io.github.ticketinglock;

import java.io.File;
import java.io.FileInputStream;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;

/** Loads the native library. Not in a static initializer, whose error only the first caller would see. */
final class NativeLibrary {
    private static final String VERSION = "0.10.0";
    private static final String LIBRARY_PROPERTY = "ticketing.native.library";
    private static final String DIRECTORY_PROPERTY = "ticketing.native.directory";

    private static final long STALE_COPY_MILLIS = 600_000;

    private static volatile boolean isLoaded;

    private NativeLibrary() {}

    static void ensureLoaded() {
        if (!isLoaded) {
            load();
        }
    }

    @SuppressWarnings("restricted")
    private static synchronized void load() {
        if (isLoaded) {
            return;
        }
        String library = System.getProperty(LIBRARY_PROPERTY);
        try {
            if (library == null) {
                loadFromJar();
            } else {
                System.load(Path.of(library).toAbsolutePath().toString());
            }
            String version = Native.callLoaded("initialize").text();
            if (!version.equals(VERSION)) {
                throw new UnsatisfiedLinkError("it has version " + version + ", but the jar has " + VERSION);
            }
        } catch (IllegalCallerException denied) {
            Module module = NativeLibrary.class.getModule();
            String name = module.isNamed() ? module.getName() : "ALL-UNNAMED";
            throw failure(denied, "Start the JVM with --enable-native-access=" + name);
        } catch (IOException | InvalidPathException | UnsatisfiedLinkError cause) {
            String advice = "Set -D" + LIBRARY_PROPERTY
                    + " to a library that was built for this version, platform and C library";
            if (library == null && !(cause instanceof FileNotFoundException)) {
                // On Windows, the JVM converts the path of a library to the system's code page.
                String condition = File.separatorChar == '/' ? "is not mounted noexec" : "has an ASCII name";
                advice += ", or set -D" + DIRECTORY_PROPERTY + " to a writable directory that " + condition;
            }
            throw failure(cause, advice);
        }
        isLoaded = true;
    }

    private static UnsatisfiedLinkError failure(Throwable cause, String advice) {
        String message = "cannot load the Ticketing native library (" + cause + "). " + advice;
        return (UnsatisfiedLinkError) new UnsatisfiedLinkError(message).initCause(cause);
    }

    /** Inspects this process, because a system can have both C libraries. */
    private static boolean usesMusl() {
        // Unlike a channel, this stream also works on an interrupted thread.
        try (InputStream maps = new FileInputStream("/proc/self/maps")) {
            return new String(maps.readAllBytes(), StandardCharsets.ISO_8859_1).contains("/ld-musl-");
        } catch (IOException unreadable) {
            return false;
        }
    }

    private static void loadFromJar() throws IOException {
        String file = System.mapLibraryName("ticketing_jni");
        // The name of Windows includes its version.
        String system = System.getProperty("os.name").replaceFirst("^Windows .*", "Windows");
        String platform = system + "-" + System.getProperty("os.arch");
        // A jar that was built from source has one library, without a suffix.
        String musl = platform + "-musl/" + file;
        String resource = NativeLibrary.class.getResource(musl) != null && usesMusl() ? musl : platform + "/" + file;
        String configured = System.getProperty(DIRECTORY_PROPERTY);
        String directory = configured != null ? configured : System.getProperty("java.io.tmpdir");
        try {
            loadCopy(resource, file, Path.of(directory));
        } catch (UnsatisfiedLinkError error) {
            // The temporary directory contains the user's name, which may be outside the system's code page.
            String shared = system.equals("Windows") ? System.getenv("ProgramData") : null;
            if (configured != null || shared == null || directory.chars().allMatch(it -> it < 128)) {
                throw error;
            }
            loadCopy(resource, file, Path.of(shared));
        }
    }

    @SuppressWarnings("restricted")
    private static void loadCopy(String resource, String file, Path directory) throws IOException {
        try (InputStream in = NativeLibrary.class.getResourceAsStream(resource)) {
            if (in == null) {
                throw new FileNotFoundException("the jar does not contain " + resource);
            }
            // The name is unique because only one class loader can load a file. Only this user can write to it.
            Path copy = Files.createTempFile(directory, null, "-" + file);
            try {
                try (OutputStream out = Files.newOutputStream(copy)) {
                    in.transferTo(out);
                }
                System.load(copy.toAbsolutePath().toString());
            } finally {
                if (!copy.toFile().delete()) {
                    deleteStaleCopies(directory, "-" + file);
                }
            }
        }
    }

    /** Windows cannot delete a loaded library, so each process deletes the copies of those that have exited. */
    private static void deleteStaleCopies(Path directory, String suffix) {
        // A recent copy may be about to be loaded.
        long limit = System.currentTimeMillis() - STALE_COPY_MILLIS;
        File[] copies = directory.toFile().listFiles((parent, name) -> name.matches("\\d+\\Q" + suffix + "\\E"));
        for (File copy : copies == null ? new File[0] : copies) {
            if (copy.lastModified() < limit) {
                copy.delete();
            }
        }
    }
}
