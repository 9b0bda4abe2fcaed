// The application logic of the service. The test harness paces it and records its steps.

import io.github.ticketinglock.Ticket
import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.TicketException
import io.github.ticketinglock.coroutines.*
import java.net.Socket
import kotlin.system.exitProcess
import kotlin.time.Duration.Companion.seconds
import kotlinx.coroutines.*

private val name: String = System.getenv("SERVICE_NAME")

/** Blocks a thread that watches only the ticket. The harness can cancel [request]. */
suspend fun work(ticket: Ticket, request: Job? = null): Unit = withStore {
    send("start $name ${ticket.key()} ${ticket.token().toULong()} ${ticket.generation().toULong()} ${ticket.slot()}")
    while (true) {
        val loss = ticket.lossReason()
        if (loss != null) {
            send("lost ${loss.name.lowercase()}")
            break
        }
        when (send(if (ticket.shouldStop()) "step stopping" else "step running")) {
            "done" -> break
            "gc" -> System.gc()
            "cancel" -> request?.cancel()
        }
    }
    send("end")
}

suspend fun report(error: TicketException): Unit = withStore {
    send("error $name ${error.kind().name.lowercase()} ${error.message}")
}

fun interface Store {
    /** Returns the reply, which most callers ignore. */
    fun send(line: String): String
}

suspend fun <T> withStore(action: Store.() -> T): T =
    withContext(Dispatchers.IO) {
        val (host, port) = System.getenv("STORE_ADDRESS").split(":")
        Socket(host, port.toInt()).use { socket ->
            val replies = socket.getInputStream().bufferedReader()
            val store = Store { line ->
                socket.getOutputStream().write("$line\n".toByteArray())
                checkNotNull(replies.readLine()) { "the store closed the connection" }
            }
            store.action()
        }
    }

/** If HOLDER is set, makes the calls that the store assigns, and never returns. */
fun runTestCalls(broker: TicketBroker): Unit = runBlocking {
    if (System.getenv("HOLDER") == null) return@runBlocking
    repeat(3) {
        launch {
            while (true) {
                val (verb, id, key) = request("next $name").split(" ")
                request("outcome $id ${outcome(broker, verb, id, key)}")
            }
        }
    }
}

private suspend fun outcome(broker: TicketBroker, verb: String, id: String, key: String): String =
    try {
        if (verb == "try") {
            broker.tryHold(key, acquireOptions(holdAtLeast = 60.seconds)) { block(id, it) } ?: "skipped"
        } else {
            broker.hold(key) { block(id, it) }
        }
    } catch (error: TicketException) {
        "${error.kind().name.lowercase()} ${error.message}"
    } catch (leaked: CancellationException) {
        "other $leaked"
    }

/** Swallows a cancellation, which must not make the call succeed. */
private suspend fun block(id: String, ticket: Ticket): String {
    try {
        request("work $id ${ticket.token().toULong()}")
    } catch (_: CancellationException) {}
    return "ok"
}

/** Runs in another scope, because a cancellation cannot end a blocking read. */
private suspend fun request(line: String): String =
    CoroutineScope(Dispatchers.IO)
        .async {
            try {
                withStore { send(line) }
            } catch (error: Exception) {
                error.printStackTrace()
                exitProcess(1)
            }
        }
        .await()
