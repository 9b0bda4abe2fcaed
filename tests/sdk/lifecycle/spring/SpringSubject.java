import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.spring.CurrentLock;
import io.github.ticketinglock.spring.Locked;
import io.github.ticketinglock.spring.TicketingAutoConfiguration;
import io.github.ticketinglock.spring.TicketingLockRegistry;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.atomic.AtomicBoolean;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.autoconfigure.context.LifecycleAutoConfiguration;
import org.springframework.boot.autoconfigure.task.TaskSchedulingAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/** A Spring Boot application that holds the lock through the entry point that its argument names. */
@ImportAutoConfiguration({
    TicketingAutoConfiguration.class,
    LifecycleAutoConfiguration.class,
    TaskSchedulingAutoConfiguration.class
})
@EnableScheduling
class SpringSubject {
    private static final AtomicBoolean HAS_STARTED = new AtomicBoolean();

    private static volatile ConfigurableApplicationContext application;

    static class Service {
        @Locked("${KEY}")
        void run() {
            work(CurrentLock.ticket(), application::close);
        }
    }

    static class Job {
        @Scheduled(cron = "*/3 * * * * *")
        @Locked(value = "${KEY}", holdAtLeast = "2s")
        void run() {
            work(CurrentLock.ticket(), () -> application.close());
        }
    }

    public static void main(String[] args) throws Exception {
        Class<?>[] sources = {SpringSubject.class, args[0].equals("scheduled") ? Job.class : Service.class};
        String[] properties = {
            "--ticketing.lease=${LEASE}",
            "--spring.lifecycle.timeout-per-shutdown-phase=" + (Host.is("sigterm") ? "10s" : "1s")
        };
        application = SpringApplication.run(sources, properties);
        switch (args[0]) {
            case "locked" -> new Thread(application.getBean(Service.class)::run).start();
            case "registry" -> new Thread(SpringSubject::executeLocked).start();
            case "leader" -> lead();
            case "shedlock" -> new Thread(SpringSubject::runShedLockJob).start();
            default -> {}
        }
        Thread.sleep(Long.MAX_VALUE);
    }

    private static void executeLocked() {
        TicketingLockRegistry locks = application.getBean(TicketingLockRegistry.class);
        try {
            locks.executeLocked(Host.KEY, () -> work(locks.obtain(Host.KEY).ticket(), application::close));
        } catch (InterruptedException unexpected) {
            throw new IllegalStateException(unexpected);
        }
    }

    private static void lead() {
        TicketingLockRegistry locks = application.getBean(TicketingLockRegistry.class);
        DefaultCandidate candidate = new DefaultCandidate("subject", Host.KEY) {
            @Override
            public void onGranted(Context term) {
                Ticket ticket = locks.obtain(Host.KEY).ticket();
                work(ticket, ticket::stepDown);
                term.yield();
            }
        };
        new LockRegistryLeaderInitiator(locks, candidate).start();
    }

    /** The job has no ticket, so it can only assume that it holds the lock. */
    private static void runShedLockJob() {
        Runnable job = () -> {
            Host.start();
            for (; Host.is("hang") || !Host.isGo(); Host.sleep(50)) {
                Host.report("step held");
            }
            if (Host.is("exit")) {
                System.exit(3);
            }
            Host.report("done");
        };
        new DefaultLockingTaskExecutor(application.getBean(LockProvider.class))
                .executeWithLock(
                        job, new LockConfiguration(Instant.now(), Host.KEY, Duration.ofHours(1), Duration.ZERO));
    }

    private static void work(Ticket ticket, Runnable endFromWithin) {
        if (HAS_STARTED.getAndSet(true)) {
            return;
        }
        Host.start();
        Runnable worker = () -> Worker.run(ticket, ticket::shouldStop);
        if (Host.is("cancel")) {
            new Thread(() -> {
                        Host.awaitGo();
                        ticket.requestStop();
                    })
                    .start();
        }
        if (!Host.is("failure", "exit", "subtask")) {
            worker.run();
            return;
        }
        new Thread(worker).start();
        Host.awaitGo();
        switch (Host.CASE) {
            case "failure" -> throw new IllegalStateException("injected failure");
            case "exit" -> System.exit(3);
            default -> {
                Thread subtask = new Thread(endFromWithin);
                subtask.start();
                while (subtask.isAlive()) {
                    Host.sleep(20);
                }
            }
        }
    }
}
