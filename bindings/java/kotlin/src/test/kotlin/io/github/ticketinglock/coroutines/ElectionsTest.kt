package io.github.ticketinglock.coroutines

import io.github.ticketinglock.Elector
import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.TicketException
import io.github.ticketinglock.TicketException.Kind
import io.github.ticketinglock.TicketException.LossReason
import io.github.ticketinglock.junit.TicketingExtension
import java.util.concurrent.Executors
import kotlin.time.Duration.Companion.seconds
import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.asCoroutineDispatcher
import kotlinx.coroutines.async
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.produceIn
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withContext
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertNull
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.Timeout
import org.junit.jupiter.api.assertThrows
import org.junit.jupiter.api.extension.ExtendWith

@ExtendWith(TicketingExtension::class)
@Timeout(120)
class ElectionsTest {
    @Test
    fun `a flow reports an election and the resignation at the end of its block`(broker: TicketBroker) = runBlocking {
        val flow = broker.watchFlow("e")
        val leaders = flow.produceIn(this)
        assertNull(leaders.receive())
        broker.campaign("e", "a", campaignOptions(lease = 250.seconds)) { leadership ->
            val leader = leaders.receive()
            assertEquals("a" to leadership.token(), leader?.value() to leader?.token())
            // Every collection starts with the current leader.
            assertEquals(leader, flow.first())
            val rival =
                assertThrows<TicketException> { broker.campaign("e", "b", campaignOptions(wait = 0.seconds)) {} }
            assertEquals(Kind.TIMEOUT, rival.kind())
        }
        assertNull(leaders.receive())
        leaders.cancel()
    }

    @Test
    fun `a standby with a hung dispatcher does not stay the leader`(broker: TicketBroker) = runBlocking {
        val first = broker.campaign("e", "a")
        val standby =
            async(start = CoroutineStart.UNDISPATCHED) {
                assertThrows<TicketException> { broker.campaign("e", "b", campaignOptions(lease = 2.seconds)) {} }
            }
        // These calls block the only thread.
        while (broker.waiters("e") == 0L) Thread.sleep(10)
        first.close()
        broker.campaign("e", "c").close()
        assertEquals(Kind.INSUFFICIENT_LEASE, standby.await().kind())
    }

    @Test
    fun `a cancelled elector resigns after its block has finished`(broker: TicketBroker) = runBlocking {
        val (started, cancelled, finish) = List(3) { CompletableDeferred<Unit>() }
        val elector =
            broker.coroutineElector("e", "a") {
                try {
                    started.complete(Unit)
                    awaitCancellation()
                } finally {
                    cancelled.complete(Unit)
                    withContext(NonCancellable) { finish.await() }
                }
            }
        val service = launch { elector.runUntilStopped() }
        started.await()
        service.cancel()
        cancelled.await()
        val whileFinishing = broker.status("e").holders()
        finish.complete(Unit)
        service.join()
        assertEquals(1L to 0L, whileFinishing to broker.status("e").holders())
    }

    @Test
    fun `stop does not wait in a child of the block`(broker: TicketBroker) = runBlocking {
        Executors.newSingleThreadExecutor().asCoroutineDispatcher().use { other ->
            // The thread exists before the term, so only the coroutine context identifies the child.
            withContext(other) {}
            lateinit var elector: Elector
            elector = broker.coroutineElector("e", "a") { launch(other) { elector.stop() } }
            elector.runUntilStopped()
        }
        assertEquals(0L, broker.status("e").holders())
    }

    @Test
    fun `a loss cancels the block of a campaign`(broker: TicketBroker) = runBlocking {
        val loss =
            assertThrows<TicketException> {
                broker.campaign("e", "a") {
                    broker.release("e", it.token())
                    awaitCancellation()
                }
            }
        assertEquals(LossReason.NOT_HELD, loss.lossReason())
    }
}
