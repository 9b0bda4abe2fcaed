package io.github.ticketinglock.coroutines

import io.github.ticketinglock.LockHandle
import io.github.ticketinglock.Ticket
import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.TicketException
import io.github.ticketinglock.TicketException.Kind
import io.github.ticketinglock.TicketException.LossReason
import io.github.ticketinglock.junit.TestServer
import io.github.ticketinglock.junit.TicketingExtension
import java.util.concurrent.CompletableFuture
import java.util.concurrent.Executor
import java.util.concurrent.Future
import java.util.concurrent.atomic.AtomicBoolean
import java.util.concurrent.atomic.AtomicInteger
import kotlin.random.Random
import kotlin.time.Duration.Companion.seconds
import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.Job
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.asExecutor
import kotlinx.coroutines.async
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.cancel
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.delay
import kotlinx.coroutines.isActive
import kotlinx.coroutines.job
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withContext
import kotlinx.coroutines.withTimeout
import kotlinx.coroutines.withTimeoutOrNull
import kotlinx.coroutines.yield
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertFalse
import org.junit.jupiter.api.Assertions.assertNull
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.Timeout
import org.junit.jupiter.api.assertThrows
import org.junit.jupiter.api.extension.ExtendWith

/** The lease outlasts the timeout of a test, so a leaked lock fails the test. */
private val LONG = acquireOptions(wait = 250.seconds, lease = 250.seconds)
private val ATTEMPT = acquireOptions(lease = 250.seconds)

@ExtendWith(TicketingExtension::class)
@Timeout(120)
class LocksTest {
    private fun TicketBroker.isFree(key: String) = tryAcquire(key, ATTEMPT).map { it.release() }.isPresent

    private suspend fun until(condition: () -> Boolean) {
        while (!condition()) delay(10)
    }

    @Test
    fun `releases the lock when the block returns or throws`(broker: TicketBroker) = runBlocking {
        assertEquals("a", broker.hold("a", LONG) { it.key() })
        assertTrue(broker.isFree("a"))
        assertThrows<ArithmeticException> { broker.hold("a", LONG) { throw ArithmeticException() } }
        assertTrue(broker.isFree("a"))
    }

    @Test
    fun `a second block on one future is rejected and does not release the lock`(broker: TicketBroker) = runBlocking {
        val acquire = broker.acquireAsync("a", LONG)
        acquire.withLock {
            assertThrows<IllegalStateException> { acquire.withLock {} }
            assertThrows<IllegalStateException> { acquire.copy().withLock {} }
            assertFalse(broker.isFree("a"))
        }
        val attempt = broker.tryAcquireAsync("a", ATTEMPT)
        attempt.withLockOrNull {
            assertThrows<IllegalStateException> { attempt.withLockOrNull {} }
            assertFalse(broker.isFree("a"))
        }
        assertTrue(broker.isFree("a"))
    }

    @Test
    fun `only an explicit release ends the lock of a running block`(broker: TicketBroker) = runBlocking {
        val block: suspend CoroutineScope.(LockHandle) -> Unit = { locks ->
            locks.use { it.enter() }
            locks.closeAsync().join()
            locks.abandon()
            assertTrue(locks.isHeld && !broker.isFree("a"))
            locks.release()
            assertTrue(broker.isFree("a"))
        }
        broker.hold("a", LONG, block)
        broker.hold(listOf("a", "b"), LONG, block)
        assertEquals(Unit, broker.tryHold("a", ATTEMPT, block))
        broker.campaign("a", "value", block = block)
    }

    @Test
    fun `cancellation leaves the queue`(broker: TicketBroker) = runBlocking {
        broker.hold("a", LONG) {
            val waiter = launch { broker.hold(listOf("a", "b"), LONG) { error("must not run") } }
            until { broker.waiters("a") == 1L }
            waiter.cancelAndJoin()
            until { broker.waiters("a") == 0L }
        }
    }

    @Test
    fun `a grant that overtakes the cancellation is released without its minimum hold`(broker: TicketBroker) =
        runBlocking {
            val holder = broker.acquire("a", LONG)
            val pending = broker.acquireAsync("a", acquireOptions(wait = 250.seconds, holdAtLeast = 250.seconds))
            val waiter = launch(start = CoroutineStart.UNDISPATCHED) { pending.withLock { error("must not run") } }
            // These calls block the only thread, so the waiter cannot resume before it is cancelled.
            holder.release()
            pending.join()
            waiter.cancelAndJoin()
            until { broker.isFree("a") }
        }

    @Test
    fun `a hung dispatcher does not keep a lock renewed`(broker: TicketBroker) = runBlocking {
        val holder = broker.acquire("a", LONG)
        val options = acquireOptions(wait = 250.seconds, lease = 5.seconds)
        val waiter = async(start = CoroutineStart.UNDISPATCHED) { runCatching { broker.hold("a", options) {} } }
        // These calls block the only thread, so the waiter cannot resume before its lock is released.
        while (broker.waiters("a") == 0L) Thread.sleep(10)
        holder.release()
        while (!broker.isFree("a")) Thread.sleep(10)
        assertEquals(Kind.INSUFFICIENT_LEASE, assertThrows<TicketException> { waiter.await().getOrThrow() }.kind())
    }

    @Test
    fun `a cancelled coroutine does not start the block of a completed call`(broker: TicketBroker) = runBlocking {
        val granted = broker.tryAcquireAsync("a", ATTEMPT).apply { join() }
        launch {
            cancel()
            granted.withLockOrNull { error("must not run") }
        }
            .join()
        until { broker.isFree("a") }
    }

    @Test
    fun `random cancellations leak no lock and keep mutual exclusion`(broker: TicketBroker) = runBlocking {
        val random = Random(30)
        val holders = List(10) { AtomicInteger() }
        repeat(20) {
            coroutineScope {
                repeat(100) {
                    val (key, millis) = random.nextInt(holders.size) to random.nextLong(1, 30)
                    launch(Dispatchers.Default) {
                        withTimeoutOrNull(millis) {
                            broker.hold("k$key", LONG) {
                                assertEquals(1, holders[key].incrementAndGet())
                                try {
                                    yield()
                                } finally {
                                    holders[key].decrementAndGet()
                                }
                            }
                        }
                    }
                }
            }
        }
        until { holders.indices.all { broker.isFree("k$it") } }
    }

    @Test
    fun `a cancelled block keeps the lock until its children have completed`(broker: TicketBroker) = runBlocking {
        val (started, finish) = List(2) { CompletableDeferred<Unit>() }
        val holder = launch {
            broker.hold("a", LONG) {
                launch {
                    withContext(NonCancellable) {
                        started.complete(Unit)
                        finish.await()
                    }
                }
            }
        }
        started.await()
        holder.cancel()
        delay(200)
        val wasFree = broker.isFree("a")
        finish.complete(Unit)
        holder.join()
        assertFalse(wasFree)
        assertTrue(broker.isFree("a"))
    }

    @Test
    fun `a loss cancels a block that occupies its dispatcher`(broker: TicketBroker) = runBlocking {
        val loss =
            assertThrows<TicketException> {
                broker.hold("a", acquireOptions(lease = 10.seconds)) { ticket ->
                    broker.release("a", ticket.token())
                    while (isActive) Thread.sleep(10)
                }
            }
        assertEquals(LossReason.NOT_HELD, loss.lossReason())
    }

    @Test
    fun `closing the client cancels the block and does not release its lock`(server: TestServer, other: TicketBroker) =
        runBlocking {
            val broker = TicketBroker.connect(server.address())
            val loss =
                assertThrows<TicketException> {
                    broker.hold("a", LONG) {
                        val closed = broker.closeAsync()
                        try {
                            awaitCancellation()
                        } finally {
                            closed.join()
                            assertFalse(other.isFree("a"))
                        }
                    }
                }
            assertEquals(Kind.NOT_HELD to LossReason.CLOSED, loss.kind() to loss.lossReason())
            assertEquals(emptyList<Throwable>(), loss.suppressedExceptions)
        }

    @Test
    fun `a block continues after it detaches its ticket`(broker: TicketBroker) = runBlocking {
        val grant = broker.acquireAsync("a", LONG).withLock { it.detach().also { delay(100) } }
        assertNull(broker.tryHold("a") { "ran" })
        assertEquals("a", broker.adoptAsync(grant, java.time.Duration.ofSeconds(250)).withLock { it.key() })
        assertEquals("ran", broker.tryHold("a") { "ran" })
    }

    @Test
    fun `every block fails after a loss that only its release reveals`(broker: TicketBroker) = runBlocking {
        val block: suspend CoroutineScope.(Ticket) -> Unit = { broker.release("a", it.token()) }
        val forms =
            listOf<suspend () -> Unit>(
                { broker.tryHold("a", ATTEMPT, block) },
                { broker.acquireAsync("a", LONG).withLock(block) },
                { broker.campaign("a", "value", block = block) },
            )
        for (form in forms) assertEquals(Kind.NOT_HELD, assertThrows<TicketException> { form() }.kind())
    }

    @Test
    fun `cancellation or failure signals a thread that still holds the lock`(broker: TicketBroker) = runBlocking {
        val endings =
            mapOf<String, suspend CoroutineScope.(caller: Job) -> Unit>(
                "the caller is cancelled" to { it.cancel() },
                "the block fails" to { error("thrown by the test") },
                "the block times out" to { withTimeout(1) { awaitCancellation() } },
                "a child fails" to { launch { error("thrown by the test") } },
                "the block cancels itself" to { cancel() },
            )
        for ((name, end) in endings) {
            val (started, wasHeld) = List(2) { CompletableDeferred<Boolean>() }
            var failure: Throwable? = null
            val holder = launch {
                val caller = coroutineContext.job
                val result = runCatching {
                    broker.hold("a", LONG) { ticket ->
                        launch(Dispatchers.IO) {
                            started.complete(true)
                            wasHeld.complete(ticket.awaitStop(java.time.Duration.ofSeconds(30)) && !broker.isFree("a"))
                        }
                        started.await()
                        end(caller)
                    }
                }
                failure = result.exceptionOrNull()
            }
            holder.join()
            assertTrue(wasHeld.await() && broker.isFree("a"), name)
            // A CancellationException is one too. The stop request must not replace the cause.
            assertTrue(failure is IllegalStateException, "$name: $failure")
        }
    }

    @Test
    fun `a block that returns requests no stop`(broker: TicketBroker) = runBlocking {
        lateinit var signal: Future<*>
        broker.hold("a", LONG) {
            signal = it.onLoss()
            launch {}.apply { join() }
        }
        assertThrows<CancellationException> { signal.get() }
        Unit
    }

    @Test
    fun `work that outlives its block or term is signalled before the release`(broker: TicketBroker) = runBlocking {
        val signals = mutableListOf<CompletableFuture<TicketException>>()
        assertThrows<ArithmeticException> {
            broker.hold("a", LONG) {
                signals += it.onLoss()
                throw ArithmeticException()
            }
        }
        broker.campaign("e", "a") { signals += it.onLoss() }
        assertEquals(List(2) { LossReason.CLOSED }, signals.map { it.getNow(null).lossReason() })
    }

    @Test
    fun `a block that returns before its cancellation arrives still reports the loss`(server: TestServer) =
        runBlocking {
            // The executor delivers the grant and the release, but delays the signal.
            val isPaused = AtomicBoolean()
            val executor = Executor { if (!isPaused.getAndSet(false)) Dispatchers.Default.asExecutor().execute(it) }
            TicketBroker.builder(server.address()).executor(executor).build().use { broker ->
                val loss =
                    assertThrows<TicketException> {
                        broker.hold("a", acquireOptions(lease = 2.seconds, keep = 0.seconds)) {
                            isPaused.set(true)
                            while (isPaused.get()) Thread.sleep(1)
                        }
                    }
                assertEquals(LossReason.TIME_LIMIT, loss.lossReason())
            }
        }

    @Test
    fun `an invalid option is reported by its name`(broker: TicketBroker) = runBlocking {
        val negative = (-1).seconds
        val invalid =
            mapOf(
                "wait" to acquireOptions(wait = negative),
                "lease" to acquireOptions(lease = negative),
                "keep" to acquireOptions(keep = negative),
                "deadline" to acquireOptions(deadline = negative),
                "minRemaining" to acquireOptions(minRemaining = negative),
                "holdAtLeast" to acquireOptions(holdAtLeast = negative),
                "limit" to acquireOptions(limit = 0),
                "shared" to acquireOptions(limit = 2, shared = true),
            )
        for ((name, options) in invalid) {
            val error = assertThrows<TicketException> { broker.hold("a", options) {} }
            assertEquals(Kind.INVALID_INPUT, error.kind())
            assertTrue(name in error.message!!, error.message)
        }
    }
}
