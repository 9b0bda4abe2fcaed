package io.github.ticketinglock.spring;

import static io.github.ticketinglock.spring.AutoConfigurationTest.runner;
import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.task.TaskSchedulingAutoConfiguration;
import org.springframework.boot.task.ThreadPoolTaskSchedulerCustomizer;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** A nightly job on Spring Boot's default scheduler, whose only thread is busy at midnight. */
@ExtendWith(TicketingExtension.class)
@Timeout(120)
class LateFiringsTest {
    private static final Clock BEFORE_MIDNIGHT = Clock.fixed(Instant.parse("2030-01-01T23:59:59.9Z"), ZoneOffset.UTC);

    private final List<String> runs = new CopyOnWriteArrayList<>();
    private final CompletableFuture<Void> slowJob = new CompletableFuture<>();

    @EnableScheduling
    static class Instance {
        @Bean
        InitializingBean slowJob(ThreadPoolTaskScheduler scheduler, CompletableFuture<?> end) {
            return () -> scheduler.execute(end::join);
        }
    }

    static class Invoices {
        private final List<String> runs;

        Invoices(List<String> runs) {
            this.runs = runs;
        }

        @Scheduled(cron = "@midnight", zone = "UTC")
        @Locked(value = "invoices", holdAtLeast = "3s")
        void send() {
            runs.add(Thread.currentThread().getName());
        }
    }

    /** Two jobs that exclude each other. The first to start outlasts its minimum hold. */
    static class SharedLock {
        private final AtomicInteger runs = new AtomicInteger();

        @Scheduled(cron = "@midnight", zone = "UTC")
        @Locked(value = "database", holdAtLeast = "1s")
        void export() throws InterruptedException {
            work();
        }

        @Scheduled(cron = "@midnight", zone = "UTC")
        @Locked(value = "database", holdAtLeast = "1s")
        void compact() throws InterruptedException {
            work();
        }

        int runs() {
            return runs.get();
        }

        private void work() throws InterruptedException {
            Thread.sleep(runs.incrementAndGet() == 1 ? 1500 : 0);
        }
    }

    static class Qualified {
        final CompletableFuture<String> thread = new CompletableFuture<>();

        @Scheduled(cron = "* * * * * *", scheduler = "second")
        void run() {
            thread.complete(Thread.currentThread().getName());
        }
    }

    @AfterEach
    void endSlowJob() {
        slowJob.complete(null);
    }

    @Test
    void aFiringThatAnotherInstanceRanIsSkippedButADirectCallIsNot(TestServer server, TicketBroker other) {
        instance(server, slowJob).run(late -> {
            instance(server, CompletableFuture.completedFuture(null))
                    .run(punctual -> await().forever()
                            .until(() ->
                                    !runs.isEmpty() && other.status("invoices").holders() == 0));
            runOverdueFirings(late);
            assertThat(runs).hasSize(1);
            late.getBean(Invoices.class).send();
            assertThat(runs).hasSize(2);
        });
    }

    @Test
    void aFiringThatIsLateEverywhereRunsOnce(TestServer server, TicketBroker other) {
        CompletableFuture<Void> shorterJob = new CompletableFuture<>();
        instance(server, slowJob)
                .run(last -> instance(server, shorterJob).run(first -> {
                    Thread.sleep(Duration.ofSeconds(4).toMillis());
                    shorterJob.complete(null);
                    await().forever()
                            .until(() ->
                                    !runs.isEmpty() && other.status("invoices").holders() == 0);
                    runOverdueFirings(last);
                    assertThat(runs).hasSize(1);
                }));
    }

    @Test
    void aFiringRunsAfterAJobOfThisInstanceThatHeldTheSameLock(TestServer server) {
        instance(server, slowJob).withBean(SharedLock.class).run(context -> {
            context.getBean(TicketBroker.class).waitReady(Duration.ofMinutes(1));
            endSlowJob();
            SharedLock jobs = context.getBean(SharedLock.class);
            await().forever().until(() -> jobs.runs() > 0);
            runOverdueFirings(context);
            assertThat(jobs.runs()).isEqualTo(2);
        });
    }

    @Test
    void aTaskKeepsItsOwnScheduler(TestServer server) {
        instance(server, slowJob)
                .withBean(
                        "taskScheduler",
                        ThreadPoolTaskScheduler.class,
                        ThreadPoolTaskScheduler::new,
                        it -> it.setPrimary(true))
                .withBean("second", ThreadPoolTaskScheduler.class)
                .withBean(Qualified.class)
                .run(context -> {
                    assertThat(context.getBean(Qualified.class).thread.get()).startsWith("second");
                    endSlowJob();
                });
    }

    private void runOverdueFirings(ApplicationContext instance) throws Exception {
        endSlowJob();
        instance.getBean(ThreadPoolTaskScheduler.class).submit(() -> {}).get();
    }

    private ApplicationContextRunner instance(TestServer server, CompletableFuture<?> slowJobEnd) {
        return runner(server)
                .withConfiguration(AutoConfigurations.of(TaskSchedulingAutoConfiguration.class))
                .withBean(ThreadPoolTaskSchedulerCustomizer.class, () -> it -> it.setClock(BEFORE_MIDNIGHT))
                .withBean(CompletableFuture.class, () -> slowJobEnd)
                .withUserConfiguration(Instance.class)
                .withBean(Invoices.class, () -> new Invoices(runs));
    }
}
