package bank;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import io.github.ticketinglock.spring.Locked;
import io.github.ticketinglock.spring.TicketingAutoConfiguration;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.resilience.annotation.EnableResilientMethods;
import org.springframework.resilience.annotation.Retryable;
import org.springframework.retry.annotation.CircuitBreaker;
import org.springframework.scheduling.annotation.Scheduled;

/** {@code @Retryable}, of Spring Framework and of Spring Retry, together with a minimum hold. */
@ExtendWith(TicketingExtension.class)
@Timeout(240)
class RetryTest {
    static class Job {
        @Scheduled(cron = "@daily")
        @Locked(value = "job", holdAtLeast = "1m")
        public void run() {}
    }

    static class OnMethod extends Job {
        @Override
        @Retryable
        public void run() {}
    }

    static class OnMethodOfSpringRetry {
        @org.springframework.retry.annotation.Retryable
        @Locked(value = "job", holdAtLeast = "1m", skipIfHeld = true)
        public void run() {}
    }

    @Retryable
    static class OnClass extends Job {}

    @org.springframework.retry.annotation.Retryable
    static class OnClassOfSpringRetry extends Job {
        @Override
        public void run() {}
    }

    static class OnSuperclass extends OnClassOfSpringRetry {}

    static class OnOverriddenMethod extends OnMethod {
        @Override
        public void run() {}
    }

    @Retryable
    interface RetriedType {}

    static class OnInterface extends Job implements RetriedType {}

    interface RetriedMethod {
        @Retryable
        void run();
    }

    static class OnInterfaceMethod extends Job implements RetriedMethod {
        @Override
        public void run() {}
    }

    @Retryable
    @Retention(RetentionPolicy.RUNTIME)
    @interface Persistent {}

    static class OnAnnotation extends Job {
        @Override
        @Persistent
        public void run() {}
    }

    /** No retry of these methods is skipped because of an earlier attempt. */
    static class Accepted extends Job {
        @Retryable
        public void unlocked() {}

        @Retryable
        @Locked(value = "job", holdAtLeast = "1s")
        public void queues() {}

        @Retryable
        @Locked(value = "job", skipIfHeld = true)
        public void hasNoMinimum() {}

        @Retryable
        @Locked(value = "job", holdAtLeast = "1s", skipIfHeld = true, shared = true)
        public void reads() {}

        @CircuitBreaker
        @Locked(value = "job", holdAtLeast = "1s", skipIfHeld = true)
        public void rethrows() {}
    }

    @EnableResilientMethods
    static class Sender {
        @Retryable(maxRetries = 2, delay = 1)
        public void send(AtomicInteger attempts) {
            throw new ArithmeticException("attempt " + attempts.incrementAndGet());
        }
    }

    static class Outbox {
        @Locked(value = "outbox", holdAtLeast = "240s", skipIfHeld = true)
        public void flush(Sender sender, AtomicInteger attempts) {
            sender.send(attempts);
        }
    }

    private static ApplicationContextRunner runner(TestServer server) {
        return new ApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(TicketingAutoConfiguration.class))
                .withPropertyValues("ticketing.servers=" + server.address());
    }

    @ParameterizedTest
    @ValueSource(
            classes = {
                OnMethod.class,
                OnMethodOfSpringRetry.class,
                OnClass.class,
                OnClassOfSpringRetry.class,
                OnSuperclass.class,
                OnOverriddenMethod.class,
                OnInterface.class,
                OnInterfaceMethod.class,
                OnAnnotation.class
            })
    void aRetryThatTheMinimumHoldWouldSkipFailsTheStartup(Class<?> type, TestServer server) {
        // A valid bean with the same inherited method is created first.
        runner(server)
                .withBean("valid", Job.class)
                .withBean(type)
                .run(context -> assertThat(context)
                        .getFailure()
                        .hasMessageContainingAll(".run", "@Retryable", "a bean that the locked method calls"));
    }

    @Test
    void otherRetriesAreAccepted(TestServer server) {
        runner(server)
                .withBean(Accepted.class)
                .run(context -> assertThat(context).hasNotFailed());
    }

    @Test
    void anInnerRetryReportsItsFailureAndKeepsTheMinimumHold(TestServer server, TicketBroker other) {
        runner(server)
                .withBean(Outbox.class)
                .withUserConfiguration(Sender.class)
                .run(context -> {
                    assertThatThrownBy(() -> context.getBean(Outbox.class)
                                    .flush(context.getBean(Sender.class), new AtomicInteger()))
                            .hasMessage("attempt 3");
                    assertThat(other.status("outbox").holders()).isOne();
                });
    }
}
