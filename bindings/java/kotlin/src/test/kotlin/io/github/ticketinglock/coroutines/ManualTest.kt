package io.github.ticketinglock.coroutines

import io.github.ticketinglock.Grant
import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.junit.TestServer
import io.github.ticketinglock.junit.TicketingExtension
import java.io.File
import kotlin.time.Duration.Companion.hours
import kotlin.time.Duration.Companion.seconds
import kotlin.time.toJavaDuration
import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.awaitCancellation
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import org.junit.jupiter.api.Assertions.assertEquals
import org.junit.jupiter.api.Assertions.assertFalse
import org.junit.jupiter.api.Assertions.assertTrue
import org.junit.jupiter.api.Test
import org.junit.jupiter.api.Timeout
import org.junit.jupiter.api.extension.ExtendWith

private suspend fun sell() {
    TicketBroker.fromEnv().use { broker ->
        broker.hold("seat:12") { ticket -> println("acquired, token ${ticket.token()}") }
    }
}

private suspend fun report(broker: TicketBroker, write: suspend () -> Unit): Boolean =
    broker.tryHold("hourly", acquireOptions(holdAtLeast = 60.seconds)) { write() } != null

private suspend fun resume(broker: TicketBroker, json: String): Long =
    broker.adoptAsync(Grant.fromJson(json), 30.seconds.toJavaDuration()).withLock { it.token() }

private suspend fun build(broker: TicketBroker): Int =
    broker.hold("catalog", acquireOptions(shared = true)) {
        broker.hold("builds", acquireOptions(limit = 4, wait = 1.hours)) { permit -> permit.slot() }
    }

private suspend fun lead(broker: TicketBroker, schedule: suspend (token: Long) -> Unit) =
    broker.campaign("scheduler", "10.0.0.5:8080") { leadership -> schedule(leadership.token()) }

private suspend fun candidate(broker: TicketBroker, schedule: suspend (token: Long) -> Unit) {
    val elector = broker.coroutineElector("scheduler", "10.0.0.5:8080") { leadership -> schedule(leadership.token()) }
    elector.runUntilStopped()
}

private suspend fun follow(broker: TicketBroker, route: (address: String?) -> Unit) =
    broker.watchFlow("scheduler").collect { leader -> route(leader?.value()) }

private fun exportUntilShutdown(broker: TicketBroker, export: suspend () -> Unit) = runBlocking {
    val job = launch { broker.hold("export") { export() } }
    val hook = Thread {
        job.cancel() // cancels the block, or leaves the queue
        broker.close() // renews the lock until the block ends, for up to the drain timeout
    }
    Runtime.getRuntime().addShutdownHook(hook)
}

/** The quick start reads the environment, so it runs in a child JVM. */
object QuickStart {
    @JvmStatic fun main(args: Array<String>): Unit = runBlocking { sell() }
}

/** The shutdown example needs a JVM that it can terminate. */
object ShutdownExample {
    @JvmStatic
    fun main(args: Array<String>) {
        exportUntilShutdown(TicketBroker.fromEnv()) {
            println("exporting")
            awaitCancellation()
        }
    }
}

private fun startJvm(main: Class<*>, server: TestServer): Process {
    val java = File(System.getProperty("java.home"), "bin/java").path
    val classPath = System.getProperty("java.class.path")
    val child =
        ProcessBuilder(
            java,
            "--enable-native-access=ALL-UNNAMED",
            "-XX:TieredStopAtLevel=1",
            "-cp",
            classPath,
            main.name,
        )
    child.environment()["TICKETING_SERVERS"] = server.address()
    return child.redirectErrorStream(true).start()
}

/** Runs the examples of docs/sdks/kotlin.md and reference.md. */
@ExtendWith(TicketingExtension::class)
@Timeout(120)
class ManualTest {
    @Test
    fun `the examples run`(server: TestServer, broker: TicketBroker) = runBlocking {
        val process = startJvm(QuickStart::class.java, server)
        val output = process.inputReader().readText()
        assertEquals(0, process.waitFor(), output)
        val grant = broker.acquire("a").detach()
        assertTrue(resume(broker, grant.toJson()) > grant.token())
        assertEquals(0, build(broker))
        lead(broker) {
            val address = CompletableDeferred<String?>()
            val follower = launch { follow(broker) { address.complete(it) } }
            assertEquals("10.0.0.5:8080", address.await())
            follower.cancel()
        }
        val elected = CompletableDeferred<Long>()
        val elector = launch { candidate(broker) { elected.complete(it) } }
        assertTrue(elected.await() > grant.token())
        elector.cancelAndJoin()
        assertTrue(report(broker) {})
        assertFalse(report(broker) {})
    }

    @Test
    fun `the shutdown example releases its lock on SIGTERM`(server: TestServer, broker: TicketBroker) {
        val process = startJvm(ShutdownExample::class.java, server)
        try {
            assertTrue(process.inputReader().lineSequence().contains("exporting"))
            process.toHandle().destroy()
            assertEquals(143, process.waitFor())
            assertEquals(true, runBlocking { broker.tryHold("export") { true } })
        } finally {
            process.destroyForcibly()
        }
    }

    @Test
    fun `this file contains every example`() {
        val source = File("src/test/kotlin/io/github/ticketinglock/coroutines/ManualTest.kt").readText()
        for (page in listOf(File(System.getProperty("ticketing.root"), "docs/sdks/kotlin.md"), File("reference.md"))) {
            val examples = page.readText().split("```kotlin\n").drop(1).map { it.substringBefore("```") }
            assertFalse(examples.isEmpty())
            examples.forEach { assertTrue(it in source, it) }
        }
    }
}
