package example;

import io.github.ticketinglock.FencedLock;
import net.javacrumbs.shedlock.core.LockAssert;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;

/** The examples of docs/java-integrations.md, which {@code PackagedApplicationTest} runs. */
@SpringBootApplication
class Application {
    public static void main(String[] args) {
        SpringApplication.run(Application.class, args);
    }

    @Component
    @EnableScheduling
    @EnableSchedulerLock(defaultLockAtMostFor = "10m")
    static class Jobs {
        @Scheduled(fixedRateString = "15m")
        @SchedulerLock(name = "report", lockAtMostFor = "14m", lockAtLeastFor = "1m")
        public void report() {
            LockAssert.assertLocked();
            System.out.println("writing the report");
        }
    }

    @Bean
    ApplicationRunner sell(LockRegistry<FencedLock> locks) {
        return arguments -> locks.executeLocked("seat:12", () -> {
            long token = locks.obtain("seat:12").ticket().token();
            System.out.println("selling with token " + token);
        });
    }
}
