package io.github.ticketinglock.coroutines

import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.TicketException
import io.github.ticketinglock.TicketException.Kind
import io.github.ticketinglock.TicketException.LossReason
import io.github.ticketinglock.junit.TicketingExtension
import java.util.concurrent.CompletableFuture
import kotlin.time.Duration.Companion.seconds
import kotlin.time.toKotlinDuration
import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.Job
import kotlinx.coroutines.async
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.flow.flowOf
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.yield
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertNull
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.Timeout
import org.junit.jupiter.api.assertThrows
import org.junit.jupiter.api.extension.ExtendWith
import org.reactivestreams.Publisher

@ExtendWith(TicketingExtension::class)
@Timeout(120)
class HoldTest {
    /** The calls of `yield` compile only if the extensions take precedence over the blocking members. */
    @Test
    fun `every form suspends and has the preset`(broker: TicketBroker) = runBlocking {
        val leases =
            listOf(
                broker.hold("a") { yield().run { it.remaining() } },
                broker.hold("a", acquireOptions(limit = 2)) { yield().run { it.remaining() } },
                broker.hold(listOf("a", "b")) { yield().run { it.remaining() } },
                checkNotNull(broker.tryHold("a") { yield().run { it.remaining() } }),
            )
        assertTrue(leases.all { it.toKotlinDuration() <= 30.seconds }, "$leases")
    }

    @Test
    fun `only its own contention skips a block`(broker: TicketBroker) = runBlocking {
        assertNull(broker.hold("a") { broker.tryHold("a") { "ran" } })
        val inner =
            assertThrows<TicketException> {
                broker.tryHold("a") { broker.hold("a", acquireOptions(wait = 0.seconds)) {} }
            }
        assertEquals(Kind.TIMEOUT, inner.kind())
    }

    @Test
    fun `a loss at the release fails a block that has not failed`(broker: TicketBroker): Unit = runBlocking {
        val loss = assertThrows<TicketException> { broker.hold("a") { broker.release("a", it.token()) } }
        assertEquals(Kind.NOT_HELD to LossReason.NOT_HELD, loss.kind() to loss.lossReason())
        assertThrows<ArithmeticException> {
            broker.hold("a") {
                broker.release("a", it.token())
                throw ArithmeticException()
            }
        }
    }

    @Test
    fun `a block that swallows its cancellation still fails`(broker: TicketBroker) = runBlocking {
        val loss =
            assertThrows<TicketException> {
                broker.hold("a") {
                    broker.closeAsync()
                    try {
                        awaitCancellation()
                    } catch (_: CancellationException) {}
                }
            }
        assertEquals(Kind.NOT_HELD to LossReason.CLOSED, loss.kind() to loss.lossReason())
    }

    @Test
    fun `deferred work is rejected, and its lease is left to expire`(broker: TicketBroker) = runBlocking {
        for (deferred in
            listOf(Job(), flowOf(1), sequenceOf(1), CompletableFuture<Int>(), Publisher<Int> {}, listOf(Job()))) {
            var token = 0L
            assertThrows<IllegalStateException>("$deferred") {
                broker.hold<Any>("a", acquireOptions(lease = 250.seconds)) {
                    token = it.token()
                    deferred
                }
            }
            assertNull(broker.tryHold("a") { "overlap" })
            broker.release("a", token)
        }
        assertEquals(7, broker.tryHold("a") { async { 7 } }?.await())
    }
}
