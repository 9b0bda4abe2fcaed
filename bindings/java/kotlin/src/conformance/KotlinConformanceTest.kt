package io.github.ticketinglock

import io.github.ticketinglock.coroutines.coroutineElector
import io.github.ticketinglock.coroutines.hold
import io.github.ticketinglock.coroutines.tryHold
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.future.await
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withContext

/** Runs `hold` and the elector as coroutines. For the other calls, a Kotlin program uses the Java client. */
internal class KotlinConformanceTest : ConformanceTest() {
    override fun language() = "kotlin"

    override fun session(): ConformanceSession = CoroutineSession()
}

private class CoroutineSession : ConformanceSession() {
    override fun hold(broker: TicketBroker, key: String, options: AcquireOptions, block: Block) = runBlocking {
        broker.hold(key, options) { block.complete(it) }
    }

    override fun holdAll(broker: TicketBroker, keys: List<String>, options: AcquireOptions, block: Block) =
        runBlocking {
            broker.hold(keys, options) { block.complete(it) }
        }

    override fun tryHold(broker: TicketBroker, key: String, options: AcquireOptions, block: Block) = runBlocking {
        broker.tryHold(key, options) { block.complete(it) } != null
    }

    override fun elector(broker: TicketBroker, key: String, value: String, options: CampaignOptions, block: Block) =
        broker.coroutineElector(key, value, options) { block.complete(it) }

    /** A scenario's block runs until its `exit`, even after a loss. */
    private suspend fun Block.complete(handle: LockHandle) {
        val exit = start(handle)
        withContext(NonCancellable) { exit.await() }
    }
}
