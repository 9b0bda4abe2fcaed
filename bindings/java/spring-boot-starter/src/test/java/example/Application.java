package example;

import io.github.ticketinglock.spring.CurrentLock;
import io.github.ticketinglock.spring.Locked;
import io.github.ticketinglock.spring.TicketingLockRegistry;
import net.javacrumbs.shedlock.core.LockAssert;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;

/** The examples of docs/sdks/java-integrations.md, which {@code PackagedApplicationTest} runs. */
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

    @Component
    static class Accounts {
        @Transactional
        @Locked("account:#{#id}")
        public void deposit(long id, long cents) {
            System.out.println("depositing with token " + CurrentLock.ticket().token());
        }

        @Scheduled(cron = "*/10 * * * * *")
        @Locked(value = "outbox", holdAtLeast = "5s", lease = "15s")
        public void flush() {
            System.out.println("flushing the outbox");
        }
    }

    @Bean
    ApplicationRunner deposit(Accounts accounts) {
        return arguments -> accounts.deposit(7, 100);
    }

    @Bean
    ApplicationRunner sell(TicketingLockRegistry locks) {
        return arguments -> locks.executeLocked("seat:12", () -> {
            long token = locks.obtain("seat:12").ticket().token();
            System.out.println("selling with token " + token);
        });
    }
}
