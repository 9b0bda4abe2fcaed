package io.github.ticketinglock.spring;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.File;
import java.net.URL;
import java.net.URLClassLoader;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.reactivestreams.Processor;
import org.reactivestreams.Publisher;
import org.springframework.core.ResolvableType;

class LazyResultsTest {
    public static final class AcceptsPublishers implements Runnable {
        public AcceptsPublishers() {}

        @Override
        public void run() {
            LazyResults.check(ResolvableType.forClass(Publisher.class));
            LazyResults.check(ResolvableType.forClass(Processor.class));
            Publisher<Object> publisher = subscriber -> {};
            assertTrue(LazyResults.isLazy(publisher));
        }
    }

    @Test
    void aPublisherFailsTheStartupOnlyWithReactor() throws Exception {
        assertThrows(IllegalArgumentException.class, new AcceptsPublishers()::run);

        List<URL> path = new ArrayList<>();
        for (String entry : System.getProperty("java.class.path").split(File.pathSeparator)) {
            File file = new File(entry);
            if (!file.getName().startsWith("reactor-")) {
                path.add(file.toURI().toURL());
            }
        }
        try (var loader = new URLClassLoader(path.toArray(URL[]::new), ClassLoader.getPlatformClassLoader())) {
            Class<?> check = loader.loadClass(AcceptsPublishers.class.getName());
            ((Runnable) check.getConstructor().newInstance()).run();
        }
    }
}
