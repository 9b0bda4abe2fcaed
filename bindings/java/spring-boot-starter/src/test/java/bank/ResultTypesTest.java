package bank;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.ticketinglock.junit.TestServer;
import io.github.ticketinglock.junit.TicketingExtension;
import io.github.ticketinglock.spring.CurrentLock;
import io.github.ticketinglock.spring.Locked;
import io.github.ticketinglock.spring.TicketingAutoConfiguration;
import io.github.ticketinglock.spring.Warnings;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import kotlinx.coroutines.CompletableJob;
import kotlinx.coroutines.Job;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.http.ResponseEntity;
import org.springframework.web.servlet.mvc.method.annotation.SseEmitter;
import org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody;

/** The results of Spring MVC and Kotlin whose work would run after the release. */
@ExtendWith(TicketingExtension.class)
class ResultTypesTest {
    private final ApplicationContextRunner runner;

    ResultTypesTest(TestServer server) {
        runner = new ApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(TicketingAutoConfiguration.class))
                .withPropertyValues("ticketing.servers=" + server.address());
    }

    static class Download {
        @Locked("a")
        ResponseEntity<StreamingResponseBody> run() {
            return null;
        }
    }

    static class Events {
        @Locked("a")
        SseEmitter run() {
            return null;
        }
    }

    static class Launch {
        @Locked("a")
        Job run() {
            return null;
        }
    }

    static class LaunchSubtype {
        @Locked("a")
        CompletableJob run() {
            return null;
        }
    }

    static class Untyped {
        private CompletableFuture<?> signal;

        CompletableFuture<?> signal() {
            return signal;
        }

        @Locked("a")
        Object any(Object result) {
            signal = CurrentLock.ticket().onLoss();
            return result;
        }

        @Locked("a")
        ResponseEntity<?> respond(Object body) {
            return ResponseEntity.ok(body);
        }

        @Locked("a")
        List<?> list(Object element) {
            return List.of(element);
        }
    }

    @ParameterizedTest
    @ValueSource(classes = {Download.class, Events.class, Launch.class, LaunchSubtype.class})
    void aDeclaredTypeFailsTheStartup(Class<?> type) {
        runner.withBean(type)
                .run(context -> assertThat(context).getFailure().hasMessageContaining("after the release"));
    }

    @Test
    void anUnreadableListDoesNotFailTheCall() {
        List<Object> list = new ArrayList<>();
        List<Object> staleView = list.subList(0, 0);
        list.add("text");
        runner.withBean(Untyped.class)
                .run(context -> assertThat(context.getBean(Untyped.class).any(staleView) == staleView)
                        .isTrue());
    }

    @Test
    void aFutureIsFoundInAnyContainer() {
        CompletableFuture<?> work = new CompletableFuture<>();
        runner.withBean(Untyped.class).run(context -> {
            Untyped bean = context.getBean(Untyped.class);
            for (Object result : List.of(Set.of(work), Map.of("key", work), new Object[] {work})) {
                bean.any(result);
                assertThat(bean.signal().getNow(null)).isNotNull();
            }
        });
    }

    @Test
    void aValueOfAnUndeclaredTypeIsLoggedOnce() {
        runner.withBean(Untyped.class).run(context -> {
            Untyped bean = context.getBean(Untyped.class);
            try (Warnings warnings = new Warnings()) {
                bean.respond("text");
                bean.list(CompletableFuture.completedFuture("text"));
                assertThat(warnings.messages()).isEmpty();
                for (int i = 0; i < 2; i++) {
                    bean.respond((StreamingResponseBody) output -> {});
                    bean.list(new CompletableFuture<>());
                }
                assertThat(warnings.messages()).hasSize(2).allMatch(it -> it.contains("after the release"));
            }
        });
    }
}
