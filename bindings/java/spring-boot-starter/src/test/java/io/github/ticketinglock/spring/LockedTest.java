package io.github.ticketinglock.spring;

import static io.github.ticketinglock.spring.AutoConfigurationTest.runner;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketBroker;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.TicketException.LossReason;
import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import java.io.IOException;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Level;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;
import org.springframework.scheduling.annotation.Scheduled;
import reactor.core.publisher.Mono;

@ExtendWith(TicketingExtension.class)
@Timeout(240)
class LockedTest {
    public record Order(Object id) {}

    @EnableAsync
    static class Service {
        @Locked(value = "${kind:order}:#{#order.id}", maxWait = "0")
        <T> T run(Order order, Callable<T> work) throws Exception {
            return work.call();
        }

        @Locked("text:#{#ids.toString()}")
        String keyOfText(Object ids) {
            return CurrentLock.ticket().key();
        }

        @Locked(value = "optional", skipIfHeld = true, limit = 2)
        <T> Optional<T> attempt(Callable<T> work) throws Exception {
            return Optional.of(work.call());
        }

        @Locked(value = "minimum", holdAtLeast = "1s")
        void fail() throws IOException {
            throw new IOException();
        }

        @Async
        @Locked("async")
        CompletableFuture<String> later(CompletableFuture<String> work) {
            return work;
        }

        @Async
        @Locked("async")
        CompletableFuture<String> start(Callable<CompletableFuture<String>> work) throws Exception {
            return work.call();
        }
    }

    interface Catalog {
        @Locked(value = "catalog:#{#p0}", shared = true)
        String read(int page);
    }

    @Test
    void theMethodOwnsTheLockOfItsArguments(TestServer server, TicketBroker other) {
        runner(server, "kind=shop:order").withBean(Service.class).run(context -> {
            Service service = context.getBean(Service.class);
            String key = TicketBroker.keyFor("shop:order:a b");
            assertThatThrownBy(() -> service.run(new Order("a b"), () -> {
                        assertThat(service.run(new Order("a b"), CurrentLock::ticket))
                                .isSameAs(CurrentLock.ticket());
                        assertThat(service.attempt(CurrentLock::ticket)).get().isNotSameAs(CurrentLock.ticket());
                        CurrentLock.ticket().close();
                        assertThat(other.status(key).holders()).isOne();
                        throw new IOException();
                    }))
                    .isInstanceOf(IOException.class);
            assertThat(other.status(key).holders()).isZero();
            assertThatThrownBy(CurrentLock::ticket).hasMessageContaining("no @Locked method");
            assertThatThrownBy(() -> service.run(new Order(null), () -> 1)).hasMessageContaining("#order.id is null");
            assertThatThrownBy(() -> service.run(new Order(new byte[1]), () -> 1))
                    .hasMessageContaining("use its ID");
        });
    }

    @Test
    void aCollectionIsRejectedUnlessItsTextIsRequested(TestServer server) {
        runner(server).withBean(Service.class).run(context -> {
            Service service = context.getBean(Service.class);
            for (Object ids :
                    List.of(List.of(1, 2), List.of(), Set.of(1), Map.of(1, 2), new ArrayDeque<>(List.of(1)))) {
                assertThatThrownBy(() -> service.run(new Order(ids), () -> 1))
                        .isInstanceOf(IllegalArgumentException.class)
                        .hasMessageContainingAll("holdAll with several keys", "#{#order.id.toString()}");
                assertThat(service.keyOfText(ids)).isEqualTo(TicketBroker.keyFor("text:" + ids));
            }
            // The text of an array differs between processes, so it is no remedy.
            assertThatThrownBy(() -> service.run(new Order(new long[] {1, 2}), () -> 1))
                    .hasMessageContaining("holdAll with several keys")
                    .hasMessageNotContaining("toString");
            // A path is iterable, but names one resource.
            assertThat(service.run(new Order(Path.of("a")), CurrentLock::ticket).key())
                    .isEqualTo("order:a");
        });
    }

    @Test
    void theDefaultWaitAndLeaseAreThoseOfHold(TestServer server) {
        runner(server).run(context -> {
            LockedMethod method = context.getBean(LockedMethods.class)
                    .get(Service.class.getDeclaredMethod("keyOfText", Object.class), Service.class);
            assertThat(method.maxWait()).isEqualTo(Duration.ofSeconds(60));
            assertThat(context.getBean(TicketingProperties.class).lease()).isEqualTo(Duration.ofSeconds(30));
        });
    }

    @Test
    void aFinishedMethodSucceedsIfItsReleaseIsUnconfirmed(TestServer server) {
        runner(server).withBean(Service.class).run(context -> {
            context.getBean(TicketBroker.class).waitReady(Duration.ofSeconds(60));
            Callable<Integer> work = () -> {
                server.close();
                return 1;
            };
            assertThat(context.getBean(Service.class).run(new Order(1), work)).isOne();
        });
    }

    @Test
    void onlyTheFailureOfTheOutermostCallSignalsTheWork(TestServer server) {
        runner(server).withBean(Service.class).run(context -> {
            Service service = context.getBean(Service.class);
            List<CompletableFuture<TicketException>> signals = new ArrayList<>();
            Callable<Object> failure = () -> {
                signals.add(CurrentLock.ticket().onLoss());
                throw new IOException();
            };
            service.run(new Order(1), () -> {
                assertThatThrownBy(() -> service.run(new Order(1), failure)).isInstanceOf(IOException.class);
                return assertThat(CurrentLock.ticket().shouldStop()).isFalse();
            });
            assertThatThrownBy(signals.remove(0)::join).isInstanceOf(CancellationException.class);

            assertThatThrownBy(() -> service.run(new Order(1), failure)).isInstanceOf(IOException.class);
            assertThatThrownBy(service.start(() -> {
                        signals.add(CurrentLock.ticket().onLoss());
                        return CompletableFuture.failedFuture(new IOException());
                    })::join)
                    .hasRootCauseInstanceOf(IOException.class);
            assertThat(signals).hasSize(2).allMatch(it -> it.join().lossReason() == LossReason.CLOSED);
        });
    }

    @Test
    void aFailedCallEndsItsMinimumHoldOnTime(TestServer server, TicketBroker other) {
        runner(server, "ticketing.lease=250").withBean(Service.class).run(context -> {
            assertThatThrownBy(context.getBean(Service.class)::fail).isInstanceOf(IOException.class);
            other.acquire("minimum").release();
        });
    }

    @Test
    void aDisabledStarterIsNamedAsTheReasonForAMissingTicket() {
        new ApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(
                        TicketingAutoConfiguration.class,
                        TicketingDisabledAutoConfiguration.class,
                        AopAutoConfiguration.class))
                .withPropertyValues("ticketing.enabled=false")
                .withBean(Service.class)
                .run(context -> {
                    Service service = context.getBean(Service.class);
                    assertThat(service.run(new Order(1), () -> 1)).isOne();
                    assertThatThrownBy(() -> service.run(new Order(1), CurrentLock::ticket))
                            .hasMessageContaining("ticketing.enabled is false");
                    assertThatThrownBy(CurrentLock::ticket).hasMessageContaining("no @Locked method");
                });
    }

    @Test
    void onlyItsOwnContentionSkipsAMethod(TestServer server, TicketBroker other) {
        runner(server).withBean(Service.class).run(context -> {
            Service service = context.getBean(Service.class);
            try (Ticket held = other.acquire("order:1")) {
                assertThatThrownBy(() -> service.attempt(() -> service.run(new Order(1), () -> 1)))
                        .hasMessageContainingAll(held.key(), "held for", "maxWait");
            }
            assertThat(service.attempt(() -> service.attempt(() -> 1))).contains(Optional.of(1));
            assertThat(other.hold("optional", it -> service.attempt(() -> 1)).isEmpty())
                    .isTrue();
        });
    }

    @Test
    void aSkipLogsTheHolder(TestServer server, TicketBroker other) {
        runner(server).withBean(Service.class).run(context -> {
            List<String> messages = new CopyOnWriteArrayList<>();
            Logger logger = Logger.getLogger(Locked.class.getName());
            logger.setLevel(Level.FINE);
            logger.setFilter(record -> messages.add(record.getMessage()));
            try {
                other.hold("optional", it -> context.getBean(Service.class).attempt(() -> 1));
            } finally {
                logger.setFilter(null);
                logger.setLevel(null);
            }
            assertThat(messages).anyMatch(it -> it.matches("call skipped: lock \"optional\": held for \\d+ s by .+"));
        });
    }

    @Test
    void anAsyncMethodHoldsTheLockUntilItsResultCompletes(TestServer server, TicketBroker other) {
        runner(server).withBean(Service.class).run(context -> {
            CompletableFuture<String> work = new CompletableFuture<>();
            CompletableFuture<String> result = context.getBean(Service.class).later(work);
            await().forever().until(() -> work.getNumberOfDependents() > 0);
            assertThat(other.status("async").holders()).isOne();
            work.completeExceptionally(new IOException());
            assertThatThrownBy(result::get).hasRootCauseInstanceOf(IOException.class);
            assertThat(other.status("async").holders()).isZero();
        });
    }

    @Test
    void anInterruptOfAnAsyncMethodOnlyRequestsAStop(TestServer server, TicketBroker other) {
        runner(server).withBean(Service.class).run(context -> {
            CompletableFuture<String> work = new CompletableFuture<>();
            CompletableFuture<Ticket> ticket = new CompletableFuture<>();
            CompletableFuture<String> result = context.getBean(Service.class).start(() -> {
                ticket.complete(CurrentLock.ticket());
                // As the shutdown of the executor does.
                Thread.currentThread().interrupt();
                return work;
            });
            await().forever().until(() -> result.isDone() || ticket.get().shouldStop());
            assertThat(other.status("async").holders()).isOne();
            work.complete("done");
            assertThat(result.get()).isEqualTo("done");
            await().forever().until(() -> other.status("async").holders() == 0);
        });
    }

    @Test
    void anInterfaceMethodIsLockedInterruptibly(TestServer server) {
        runner(server)
                .withBean(Catalog.class, () -> page -> CurrentLock.ticket().key())
                .run(context -> {
                    Catalog catalog = context.getBean(Catalog.class);
                    assertThat(catalog.read(7)).isEqualTo("catalog:7");
                    Thread.currentThread().interrupt();
                    assertThatThrownBy(() -> catalog.read(7)).isInstanceOf(CancellationException.class);
                    assertThat(Thread.interrupted()).isTrue();
                });
    }

    @Test
    void anInvalidMethodFailsTheStartup(TestServer server) {
        Object bean = new Object() {
            @Locked("#{#id}")
            void sell() {}
        };
        runner(server)
                .withBean(Object.class, () -> bean)
                .run(context -> assertThat(context).getFailure().hasMessageContaining(".sell: #id in the key"));
        runner(server)
                .run(context -> assertThat(Invalid.class.getDeclaredMethods())
                        .allSatisfy(method -> assertThatThrownBy(() ->
                                        context.getBean(LockedMethods.class).get(method, Invalid.class))
                                .hasMessageContainingAll(
                                        "Invalid." + method.getName(),
                                        method.getAnnotation(Fails.class).value())));
    }

    @Retention(RetentionPolicy.RUNTIME)
    @interface Fails {
        String value();
    }

    abstract static class Invalid {
        @Fails("the key is empty")
        @Locked("")
        void empty() {}

        @Fails("cannot parse the key")
        @Locked("a:#{#id +}")
        void syntax(long id) {}

        @Fails("cannot parse the key")
        @Locked("a:#{#id")
        void unclosed(long id) {}

        @Fails("# outside")
        @Locked("#id")
        void bare(long id) {}

        @Fails("use one of [#p0, #id]")
        @Locked("#{#di}")
        void variable(long id) {}

        @Fails("id in the key is not a parameter")
        @Locked("#{id}")
        void root(long id) {}

        @Fails("Order has no property di")
        @Locked("#{#order.di}")
        void property(Order order) {}

        @Fails("missing")
        @Locked("${missing}")
        void placeholder() {}

        @Fails("invalid lease")
        @Locked(value = "a", lease = "5m")
        void lease() {}

        @Fails("invalid maxWait")
        @Locked(value = "a", maxWait = "soon")
        void maxWait() {}

        @Fails("invalid limit")
        @Locked(value = "a", limit = 0)
        void limit() {}

        @Fails("shared")
        @Locked(value = "a", limit = 2, shared = true)
        void sharedLimit() {}

        @Fails("invalid holdAtLeast")
        @Locked(value = "a", holdAtLeast = "-1s")
        void negativeHold() {}

        @Fails("interval of 86400 s")
        @Locked(value = "a", holdAtLeast = "24h")
        @Scheduled(cron = "@daily")
        void daily() {}

        @Fails("remove maxWait")
        @Locked(value = "a", skipIfHeld = true, maxWait = "1")
        void waitAndSkip() {}

        @Fails("set holdAtLeast")
        @Locked("a")
        @Scheduled(cron = "@daily")
        void noHold() {}

        @Fails("interval of 10 s")
        @Locked(value = "a", holdAtLeast = "10s")
        @Scheduled(cron = "0,50 0,1 3 * * *")
        void cron() {}

        @Fails("interval of 60 s")
        @Locked(value = "a", holdAtLeast = "1m")
        @Scheduled(fixedRateString = "${rate:1m}")
        void rate() {}

        @Fails("interval of 2 s")
        @Locked(value = "a", holdAtLeast = "3")
        @Scheduled(fixedDelay = 2000)
        void delay() {}

        @Fails("remove limit and shared")
        @Locked(value = "a", holdAtLeast = "1m", limit = 2)
        @Scheduled(cron = "@daily")
        void scheduledLimit() {}

        @Fails("remove that modifier")
        @Locked("a")
        private void hidden() {}

        @Fails("returns before its work ends")
        @Locked("a")
        abstract CompletableFuture<?> future();

        @Fails("returns before its work ends")
        @Locked("a")
        abstract Mono<?> reactive();

        @Fails("compute the result in the method")
        @Locked("a")
        abstract Stream<?> lazy();

        @Fails("compute the result in the method")
        @Locked("a")
        abstract Callable<?> deferred();

        @Fails("compute the result in the method")
        @Locked("a")
        abstract Optional<Stream<?>> wrapped();

        @Fails("compute the result in the method")
        @Async
        @Locked("a")
        abstract CompletableFuture<Stream<?>> awaited();

        @Fails("return void or Optional")
        @Locked(value = "a", skipIfHeld = true)
        abstract int result();
    }
}
