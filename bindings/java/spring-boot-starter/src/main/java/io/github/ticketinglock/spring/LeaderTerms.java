package io.github.ticketinglock.spring;

import io.github.ticketinglock.FencedLock;
import io.github.ticketinglock.Ticket;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.internal.DeferredResults;
import java.lang.System.Logger;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.event.OnGrantedEvent;
import org.springframework.integration.leader.event.OnRevokedEvent;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.scheduling.concurrent.CustomizableThreadFactory;

/**
 * Holds the lock of a {@link LockRegistryLeaderInitiator} until its term has been revoked.
 *
 * <p>The initiator unlocks, then calls {@code onRevoked}, and then publishes the event that stops the endpoints of its
 * role, so the next leader could overlap with both. It publishes on the thread that owns the lock, which allows a second
 * hold between the two events. A listener would not do: it can run before the others, on another thread, or not at all
 * if another listener throws.
 */
final class LeaderTerms implements BeanPostProcessor, DisposableBean {
    private static final Logger LOGGER = System.getLogger(LeaderTerms.class.getName());
    private static final long POLL_MILLIS = 100;

    private final ApplicationEventPublisher events;
    private final Duration timeout;
    private final ThreadLocal<@Nullable Term> current = new ThreadLocal<>();
    private final ScheduledThreadPoolExecutor timer;

    LeaderTerms(ApplicationEventPublisher events, Duration timeout) {
        this.events = events;
        this.timeout = timeout;
        CustomizableThreadFactory threads = new CustomizableThreadFactory("ticketing-terms-");
        threads.setDaemon(true);
        timer = new ScheduledThreadPoolExecutor(1, threads, new ScheduledThreadPoolExecutor.DiscardPolicy());
    }

    @Override
    public Object postProcessBeforeInitialization(Object bean, String name) {
        if (bean instanceof LockRegistryLeaderInitiator initiator) {
            // A term must not depend on starting a thread.
            timer.prestartCoreThread();
            initiator.setApplicationEventPublisher(this::publish);
        }
        return bean;
    }

    /** From here on, the client's drain timeout bounds a revocation. */
    @Override
    public void destroy() {
        timer.shutdownNow();
    }

    private void publish(Object event) {
        if (event instanceof OnGrantedEvent granted) {
            start(granted);
        }
        Term ending = event instanceof OnRevokedEvent ? current.get() : null;
        if (ending != null) {
            current.remove();
            ending.ticket.requestStop();
        }
        try (ending) {
            events.publishEvent(event);
        }
    }

    private void start(OnGrantedEvent granted) {
        // The initiator does not expose its registry, which may also belong to another lock store.
        for (TicketingLockRegistry registry : TicketingLockRegistry.instances()) {
            FencedLock lock = registry.obtain(granted.getRole());
            if (lock.getHoldCount() > 0) {
                try {
                    lock.lock();
                } catch (TicketException lost) {
                    // The initiator's next heartbeat revokes the term.
                    return;
                }
                Term term = new Term(lock, granted.getContext());
                current.set(term);
                term.watch();
                return;
            }
        }
    }

    /** The second hold. Only the initiator's thread can close it. */
    private final class Term implements AutoCloseable {
        private final FencedLock lock;
        private final Ticket ticket;
        private final Context context;
        private boolean isClosed;

        Term(FencedLock lock, Context context) {
            this.lock = lock;
            this.ticket = lock.ticket();
            this.context = context;
        }

        /** No event precedes {@code onRevoked}, and none follows if it hangs or throws, so this polls. */
        synchronized void watch() {
            if (isClosed) {
                return;
            }
            if (context.isLeader()) {
                timer.schedule(this::watch, POLL_MILLIS, TimeUnit.MILLISECONDS);
            } else {
                ticket.requestStop();
                timer.schedule(this::expire, TimeUnit.NANOSECONDS.convert(timeout), TimeUnit.NANOSECONDS);
            }
        }

        private synchronized void expire() {
            if (!isClosed) {
                DeferredResults.letExpire(ticket);
                String message = "leadership revocation did not complete, so the lease is left to expire";
                LOGGER.log(Level.WARNING, message + " key=" + ticket.key() + " timeout=" + timeout);
            }
        }

        @Override
        public void close() {
            synchronized (this) {
                isClosed = true;
            }
            try {
                // `isHeldByCurrentThread` ends the holds of a lost lock.
                if (lock.getHoldCount() > 0) {
                    lock.unlock();
                }
            } catch (TicketException lost) {
                // The term has been revoked, which is all that a loss requires.
            }
        }
    }
}
