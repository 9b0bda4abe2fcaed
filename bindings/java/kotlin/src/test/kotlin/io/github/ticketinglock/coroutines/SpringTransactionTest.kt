package io.github.ticketinglock.coroutines

import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.junit.TicketingExtension
import kotlinx.coroutines.runBlocking
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.Timeout
import org.junit.jupiter.api.assertThrows
import org.junit.jupiter.api.extension.ExtendWith
import org.springframework.transaction.support.TransactionSynchronizationManager

/** The starter's tests cover the kinds of transaction. */
@ExtendWith(TicketingExtension::class)
@Timeout(120)
class SpringTransactionTest {
    @Test
    fun `every form is rejected on the thread of a read-write transaction`(broker: TicketBroker): Unit = runBlocking {
        TransactionSynchronizationManager.initSynchronization()
        TransactionSynchronizationManager.setActualTransactionActive(true)
        try {
            assertThrows<IllegalStateException> { broker.hold("a") {} }
            assertThrows<IllegalStateException> { broker.hold(listOf("a", "b")) {} }
            assertThrows<IllegalStateException> { broker.tryHold("a") {} }
            TransactionSynchronizationManager.setCurrentTransactionReadOnly(true)
            assertEquals("ran", broker.tryHold("a") { "ran" })
        } finally {
            TransactionSynchronizationManager.clear()
        }
    }
}
