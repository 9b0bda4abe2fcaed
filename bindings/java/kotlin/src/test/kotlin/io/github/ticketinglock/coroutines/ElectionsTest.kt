package io.github.ticketinglock.coroutines

import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.TicketException
import io.github.ticketinglock.TicketException.Kind
import io.github.ticketinglock.TicketException.LossReason
import io.github.ticketinglock.junit.TicketingExtension
import kotlin.time.Duration.Companion.seconds
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.produceIn
import kotlinx.coroutines.runBlocking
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
