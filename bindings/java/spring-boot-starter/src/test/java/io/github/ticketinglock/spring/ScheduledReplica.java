package io.github.ticketinglock.spring;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** One process of {@link ScheduledClusterTest}. It appends lines of {@code EVENT PID FIRING} to a shared file. */
@ImportAutoConfiguration(TicketingAutoConfiguration.class)
@EnableScheduling
@Import(ScheduledReplica.Job.class)
class ScheduledReplica {
    private static final int INTERVAL_SECS = 4;

    private static volatile long firing;

    public static void main(String[] args) throws IOException {
        SpringApplication.run(ScheduledReplica.class, args);
        // The input ends if the test is killed.
        System.in.read();
        System.exit(0);
    }

    /** Identifies the firing before the acquire, which can be slow. */
    @Bean
    ThreadPoolTaskScheduler taskScheduler() {
        ThreadPoolTaskScheduler scheduler = new ThreadPoolTaskScheduler();
        scheduler.setTaskDecorator(task -> () -> {
            firing = (System.currentTimeMillis() + 100) / (INTERVAL_SECS * 1000);
            record("fire");
            task.run();
        });
        return scheduler;
    }

    static class Job {
        @Scheduled(cron = "*/" + INTERVAL_SECS + " * * * * *")
        @Locked(value = "job", holdAtLeast = "3s", lease = "10s")
        void run() throws InterruptedException {
            record("start");
            while (Files.exists(Path.of("slow"))) {
                Thread.sleep(20);
            }
            record("end");
        }
    }

    private static void record(String event) {
        try {
            String line = event + " " + ProcessHandle.current().pid() + " " + firing + "\n";
            Files.writeString(Path.of("events"), line, StandardOpenOption.APPEND);
        } catch (IOException error) {
            throw new IllegalStateException(error);
        }
    }
}
