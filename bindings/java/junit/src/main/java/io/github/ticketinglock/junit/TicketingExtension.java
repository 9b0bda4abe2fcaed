package io.github.ticketinglock.junit;

import io.github.ticketinglock.TicketBroker;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Supplies parameters of the types {@link TestServer} and {@link TicketBroker}, a client of that server.
 *
 * <p>Each test gets a new server. If a constructor or a {@code @BeforeAll} method has such a parameter, all tests of
 * the class share its server and client.
 */
public final class TicketingExtension implements ParameterResolver, AfterEachCallback, AfterAllCallback {
    private final String[] flags;

    private record Fixture(TestServer server, TicketBroker broker) {}

    /** For {@code @ExtendWith}. */
    public TicketingExtension() {
        this(new String[0]);
    }

    /** For {@code @RegisterExtension}, with additional server flags. */
    public TicketingExtension(String... flags) {
        this.flags = flags.clone();
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        Class<?> type = parameter.getParameter().getType();
        return type == TestServer.class || type == TicketBroker.class;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        Fixture fixture = store(context).get(this, Fixture.class);
        if (fixture == null) {
            TestServer server = TestServer.start(flags);
            fixture = new Fixture(server, TicketBroker.connect(server.address()));
            store(context).put(this, fixture);
        }
        return parameter.getParameter().getType() == TestServer.class ? fixture.server : fixture.broker;
    }

    @Override
    public void afterEach(ExtensionContext context) {
        // Unlike `get`, this ignores the fixture of an enclosing context.
        Fixture fixture = store(context).remove(this, Fixture.class);
        if (fixture != null) {
            fixture.broker.close();
            fixture.server.close();
        }
    }

    @Override
    public void afterAll(ExtensionContext context) {
        afterEach(context);
    }

    private static ExtensionContext.Store store(ExtensionContext context) {
        return context.getStore(ExtensionContext.Namespace.create(TicketingExtension.class));
    }
}
