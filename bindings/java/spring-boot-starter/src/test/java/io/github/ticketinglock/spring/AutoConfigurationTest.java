package io.github.ticketinglock.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.github.ticketinglock.LockHandle;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executor;
import java.util.concurrent.FutureTask;
import java.util.function.Function;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.context.LifecycleAutoConfiguration;
import org.springframework.boot.autoconfigure.ssl.SslAutoConfiguration;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.boot.test.context.FilteredClassLoader;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.core.task.SimpleAsyncTaskExecutor;
import org.springframework.integration.support.locks.DefaultLockRegistry;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.scheduling.concurrent.ExecutorConfigurationSupport;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

@ExtendWith(TicketingExtension.class)
@Timeout(120)
class AutoConfigurationTest {
    private static final ApplicationContextRunner RUNNER =
            new ApplicationContextRunner().withConfiguration(AutoConfigurations.of(TicketingAutoConfiguration.class));

    static ApplicationContextRunner runner(TestServer server, String... properties) {
        return RUNNER.withPropertyValues("ticketing.servers[0]=" + server.address())
                .withPropertyValues(properties);
    }

    @Test
    void bothAdaptersUseThePlainNameAndTheLease(TestServer server, TicketBroker other) {
        runner(server, "ticketing.key-prefix=", "ticketing.lease=200").run(context -> {
            LockConfiguration job = new LockConfiguration(Instant.now(), "a job", Duration.ofHours(1), Duration.ZERO);
            SimpleLock lock = context.getBean(LockProvider.class).lock(job).orElseThrow();
            assertThat(other.getLock(TicketBroker.keyFor("a job")).tryLock()).isFalse();
            lock.unlock();

            TicketingLockRegistry registry = context.getBean(TicketingLockRegistry.class);
            registry.executeLocked("b", () -> {
                assertThat(other.getLock("b").tryLock()).isFalse();
                assertThat(registry.obtain("b").ticket().remaining()).isGreaterThan(Duration.ofSeconds(60));
            });
        });
    }

    @Test
    void theClientClosesWithTheContext(TestServer server) {
        TicketBroker[] broker = new TicketBroker[1];
        runner(server).run(context -> broker[0] = context.getBean(TicketBroker.class));
        assertThatThrownBy(() -> broker[0].acquire("a")).hasMessageContaining("closed");
    }

    @Test
    void eachFrameworkIsOptional(TestServer server) {
        runner(server)
                .withClassLoader(new FilteredClassLoader("net.javacrumbs"))
                .run(context ->
                        assertThat(context).hasSingleBean(LockRegistry.class).doesNotHaveBean(LockProvider.class));
        runner(server)
                .withClassLoader(new FilteredClassLoader("org.springframework.integration"))
                .run(context ->
                        assertThat(context).hasSingleBean(LockProvider.class).doesNotHaveBean(LockRegistry.class));
    }

    @Test
    void applicationBeansTakePrecedence(TicketBroker broker) {
        RUNNER.withBean(TicketBroker.class, () -> broker)
                .withBean(LockProvider.class, () -> job -> Optional.empty())
                .withBean(DefaultLockRegistry.class, DefaultLockRegistry::new)
                .run(context -> assertThat(context)
                        .hasSingleBean(TicketBroker.class)
                        .hasSingleBean(LockProvider.class)
                        .hasSingleBean(LockRegistry.class));
    }

    @Test
    void missingServersFailTheStartup() {
        RUNNER.run(context -> assertThat(context).getFailure().hasMessageContaining("ticketing.servers is not set"));
    }

    @ParameterizedTest
    @CsvSource({
        "lease=251s, ticketing.lease",
        "lease=500ms, ticketing.lease",
        "keep=-1s, ticketing.keep",
        "expect-domain=xyz, xyz",
        "client-secret-file=missing/secret.txt, secret.txt",
        "tls-client-cert=web.pem, ticketing.tls-client-key",
        "tls-ca=missing.pem, missing.pem"
    })
    void anInvalidPropertyFailsTheStartup(String property, String message, TestServer server) {
        runner(server, "ticketing." + property)
                .run(context -> assertThat(context).getFailure().rootCause().hasMessageContaining(message));
    }

    @Test
    void theClientCertificateIsReadAtStartup(TestServer server) {
        String message = "client certificate file web.pem";
        runner(server, "ticketing.tls-client-cert=web.pem", "ticketing.tls-client-key=web.key")
                .run(context -> assertThat(context).getFailure().rootCause().hasMessageContaining(message));
    }

    @Test
    void theSecretAuthenticatesAndIsNotPrinted(@TempDir Path directory) throws IOException {
        String secret = "a-secret-that-is-long-enough-for-the-server";
        Path file = Files.writeString(directory.resolve("secret"), secret);
        try (TestServer server = TestServer.start("--client-secret-file", file.toString())) {
            runner(server, "ticketing.client-secret=" + secret).run(context -> {
                context.getBean(TicketBroker.class).acquire("a").release();
                assertThat(context.getBean(TicketingProperties.class).toString())
                        .doesNotContain(secret);
            });
        }
    }

    @Test
    void theClientClosesAfterBeansThatDoNotDependOnIt(TestServer server) {
        for (boolean hasOwnClient : new boolean[] {false, true}) {
            TicketBroker[] broker = new TicketBroker[1];
            boolean[] wasOpen = {false};
            DisposableBean scheduler = () -> wasOpen[0] = broker[0].waiters("a") == 0;
            ApplicationContextRunner runner = runner(server).withBean(DisposableBean.class, () -> scheduler);
            if (hasOwnClient) {
                runner = runner.withBean(TicketBroker.class, () -> TicketBroker.connect(server.address()));
            }
            runner.run(context -> broker[0] = context.getBean(TicketBroker.class));
            assertThat(wasOpen[0]).isTrue();
            assertThatThrownBy(() -> broker[0].acquire("a")).hasMessageContaining("closed");
        }
    }

    @Test
    void theShutdownTimeoutOfSpringIsTheDrainTimeout(TestServer server) {
        long[] closedAt = {0};
        Ticket[] hung = new Ticket[1];
        // Above the client's default, so that the assertion can be a lower bound.
        runner(server, "spring.lifecycle.timeout-per-shutdown-phase=7s").run(context -> {
            hung[0] = context.getBean(TicketBroker.class).acquire("a");
            closedAt[0] = System.nanoTime();
        });
        assertThat(Duration.ofNanos(System.nanoTime() - closedAt[0])).isGreaterThanOrEqualTo(Duration.ofSeconds(7));
        assertThat(hung[0].lossReason()).isNotNull();
    }

    static class Job {
        @Locked("a")
        public Object run(Function<LockHandle, Object> work) {
            return work.apply(CurrentLock.ticket());
        }
    }

    @ParameterizedTest
    @CsvSource({"locked", "hold", "tryHold", "holdAll", "holdAsync", "registry"})
    void aBlockStopsBeforeAnyBeanIsDestroyed(String form, TestServer server) {
        List<String> events = new CopyOnWriteArrayList<>();
        Function<LockHandle, Object> work = locks -> {
            events.add("started");
            await().forever().until(locks::shouldStop);
            return events.add("stopped");
        };
        DisposableBean database = () -> events.add("destroyed");
        runner(server)
                .withBean(Job.class)
                .withBean(ThreadPoolTaskExecutor.class)
                .withBean(ThreadPoolTaskScheduler.class)
                .withBean(DisposableBean.class, () -> database)
                .run(context -> {
                    TicketBroker broker = context.getBean(TicketBroker.class);
                    TicketingLockRegistry registry = context.getBean(TicketingLockRegistry.class);
                    Callable<Object> block = () -> switch (form) {
                        case "locked" -> context.getBean(Job.class).run(work);
                        case "hold" -> broker.hold("a", work::apply);
                        case "tryHold" -> broker.tryHold("a", work::apply);
                        case "holdAll" -> broker.holdAll(List.of("a", "b"), work::apply);
                        case "holdAsync" ->
                            broker.holdAsync("a", it -> CompletableFuture.supplyAsync(() -> work.apply(it)));
                        default ->
                            registry.executeLocked(
                                    "a", () -> work.apply(registry.obtain("a").ticket()));
                    };
                    new Thread(new FutureTask<>(block)).start();
                    await().forever().until(() -> !events.isEmpty());
                });
        assertThat(events).containsExactly("started", "stopped", "destroyed");
    }

    @Test
    void aJobOfAnExecutorGetsNoStopRequestBeforeTheTimeout(TestServer server) throws Exception {
        CompletableFuture<Void> started = new CompletableFuture<>();
        CompletableFuture<Long> stoppedAt = new CompletableFuture<>();
        long[] closedAt = {0};
        Function<LockHandle, Object> work = locks -> {
            started.complete(null);
            await().forever().until(locks::shouldStop);
            return stoppedAt.complete(System.nanoTime());
        };
        runner(server, "spring.lifecycle.timeout-per-shutdown-phase=2s")
                .withConfiguration(AutoConfigurations.of(LifecycleAutoConfiguration.class))
                .withBean(Job.class)
                .withBean(ThreadPoolTaskExecutor.class)
                .run(context -> {
                    Job job = context.getBean(Job.class);
                    context.getBean(ThreadPoolTaskExecutor.class).execute(() -> {
                        try {
                            job.run(work);
                        } finally {
                            // On a slow machine, the executor's interrupt can precede the next poll.
                            stoppedAt.complete(System.nanoTime());
                        }
                    });
                    started.get();
                    closedAt[0] = System.nanoTime();
                });
        assertThat(Duration.ofNanos(stoppedAt.get() - closedAt[0])).isGreaterThanOrEqualTo(Duration.ofSeconds(2));
    }

    @ParameterizedTest
    @CsvSource({
        "pool",
        "scheduler",
        "spring.task.execution.shutdown.await-termination=true",
        "spring.task.scheduling.shutdown.await-termination=true",
        "spring.quartz.wait-for-jobs-to-complete-on-shutdown=true",
        "ticketing.stop-before-destroy=false"
    })
    void aJobOfAnExecutorThatAwaitsTerminationGetsNoStopRequest(String kind, TestServer server) throws Exception {
        ApplicationContextRunner runner = runner(server);
        Executor executor = switch (kind) {
            case "pool" -> new ThreadPoolTaskExecutor();
            case "scheduler" -> new ThreadPoolTaskScheduler();
            default -> new SimpleAsyncTaskExecutor();
        };
        if (executor instanceof ExecutorConfigurationSupport pool) {
            pool.setWaitForTasksToCompleteOnShutdown(true);
            pool.setAwaitTerminationSeconds(250);
        } else {
            // Spring Boot does this for virtual threads. Quartz also waits in its destroy method.
            ((SimpleAsyncTaskExecutor) executor).setTaskTerminationTimeout(250_000);
            runner = runner.withPropertyValues(kind);
        }
        CompletableFuture<LockHandle> started = new CompletableFuture<>();
        CompletableFuture<Boolean> wasStopped = new CompletableFuture<>();
        Function<LockHandle, Object> work = locks -> {
            started.complete(locks);
            await().forever().until(() -> locks.shouldStop() || wasStopped.isDone());
            return wasStopped.complete(true);
        };
        DisposableBean observer = () -> wasStopped.complete(started.get().shouldStop());
        runner.withBean(Job.class)
                .withBean("executor", Executor.class, () -> executor)
                .withBean(DisposableBean.class, () -> observer, bean -> bean.setDependsOn("executor"))
                .run(context -> {
                    Job job = context.getBean(Job.class);
                    executor.execute(() -> job.run(work));
                    started.get();
                });
        assertThat(wasStopped.get()).isFalse();
    }

    @ParameterizedTest
    @CsvSource({"ticketing.key-prefix", "ticketing.keyPrefix", "TICKETING_KEYPREFIX", "TICKETING_KEY_PREFIX"})
    void aKeyPrefixFailsTheStartupAndShowsHowToKeepTheKeys(String name, TestServer server, TicketBroker own) {
        var source = new SystemEnvironmentPropertySource("test-systemEnvironment", Map.of(name, "shop:"));
        ApplicationContextRunner runner = name.contains(".")
                ? runner(server, name + "=shop:")
                : runner(server)
                        .withInitializer(
                                it -> it.getEnvironment().getPropertySources().addFirst(source));
        for (var each : List.of(runner, runner.withBean(TicketBroker.class, () -> own))) {
            each.run(context -> assertThat(context)
                    .getFailure()
                    .hasMessageContainingAll(
                            "ticketing.key-prefix",
                            "@Locked(\"${app.lock-prefix}name\")",
                            "TicketingLockProvider(broker, \"shop:\"",
                            "TicketingLockRegistry(broker, \"shop:\""));
        }
    }

    @Test
    void theStarterCanBeDisabled() {
        RUNNER.withPropertyValues("ticketing.enabled=false")
                .run(context -> assertThat(context).doesNotHaveBean(TicketBroker.class));
    }

    @Test
    void anSslBundleAndACustomizerConfigureTls(@TempDir Path directory) throws Exception {
        Path file = directory.resolve("store.p12");
        ProcessBuilder keytool = new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "keytool").toString(), "-keystore", file.toString());
        keytool.command()
                .addAll(List.of(
                        "-genkeypair -keyalg RSA -storepass password -dname CN=a -ext SAN=dns:locks".split(" ")));
        assertThat(keytool.start().waitFor()).isZero();
        char[] password = "password".toCharArray();
        KeyStore store = KeyStore.getInstance(file.toFile(), password);
        String certificate =
                pem(directory, "CERTIFICATE", store.getCertificate("mykey").getEncoded());
        String key =
                pem(directory, "PRIVATE KEY", store.getKey("mykey", password).getEncoded());

        try (TestServer server = TestServer.start("--tls-cert", certificate, "--tls-key", key)) {
            ApplicationContextRunner runner = runner(server, "ticketing.ssl-bundle=ca")
                    .withConfiguration(AutoConfigurations.of(SslAutoConfiguration.class))
                    .withBean(TicketBrokerCustomizer.class, () -> builder -> builder.serverName("locks"));
            runner.run(context -> assertThat(context).getFailure().hasMessageContaining("'ca' cannot be found"));
            String trust = "spring.ssl.bundle.pem.ca.truststore.certificate=file:" + certificate;
            runner.withPropertyValues(trust)
                    .run(context ->
                            context.getBean(TicketBroker.class).acquire("a").release());
            runner(server, "ticketing.ssl-bundle=ca", "ticketing.tls-name=locks", trust)
                    .withConfiguration(AutoConfigurations.of(SslAutoConfiguration.class))
                    .run(context ->
                            context.getBean(TicketBroker.class).acquire("a").release());
        }
    }

    private static String pem(Path directory, String label, byte[] der) throws IOException {
        String text = "-----BEGIN %1$s-----\n%2$s\n-----END %1$s-----\n"
                .formatted(label, Base64.getMimeEncoder().encodeToString(der));
        return Files.writeString(Files.createTempFile(directory, "tls", ".pem"), text)
                .toString();
    }

    @Test
    void healthFollowsTheConnection(TestServer server) {
        runner(server, "management.health.ticketing.enabled=true").run(context -> {
            HealthIndicator indicator = context.getBean("ticketingHealthIndicator", HealthIndicator.class);
            Callable<String> report = () -> indicator.health().toString();
            await().forever().until(report, it -> it.startsWith("UP") && it.contains(server.address() + "=connected"));
            long lostAt = System.nanoTime();
            server.close();
            await().forever().until(report, it -> it.startsWith("DOWN") && it.contains("error="));
            assertThat(Duration.ofNanos(System.nanoTime() - lostAt))
                    .as("the time that a rolling restart has to reconnect")
                    .isGreaterThanOrEqualTo(Duration.ofSeconds(5));
        });
    }

    @ParameterizedTest
    @CsvSource({"ticketing.enabled=false", "defaults.enabled=false", "defaults.enabled=true", "db.enabled=true"})
    void healthIsUnaffectedUnlessTheIndicatorIsEnabled(String property, TestServer server) {
        runner(server, "management.health." + property)
                .run(context -> assertThat(context).doesNotHaveBean("ticketingHealthIndicator"));
    }

    @ParameterizedTest
    @CsvSource({"tls-ca", "tls-name", "tls-client-cert", "tls-client-key"})
    void anEmptyTlsPropertyFailsTheStartup(String name, TestServer server) {
        runner(server, "ticketing." + name + "=")
                .run(context -> assertThat(context).getFailure().hasMessageContaining(name + " is empty"));
    }

    @Test
    void theVariableOfTheTlsNameEnablesTls(TestServer server) {
        SystemEnvironmentPropertySource variables =
                new SystemEnvironmentPropertySource("test-systemEnvironment", Map.of("TICKETING_TLS_NAME", "locks"));
        runner(server)
                .withInitializer(it -> it.getEnvironment().getPropertySources().addFirst(variables))
                .run(context -> assertThatThrownBy(
                                () -> context.getBean(TicketBroker.class).waitReady(Duration.ofSeconds(2)))
                        .isInstanceOf(TicketException.class));
    }

    @Test
    void tlsRejectsAPlainServer(TestServer server) {
        runner(server, "ticketing.tls=true")
                .run(context -> assertThatThrownBy(
                                () -> context.getBean(TicketBroker.class).waitReady(Duration.ofSeconds(2)))
                        .isInstanceOf(TicketException.class));
    }
}
