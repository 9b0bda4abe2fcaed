import io.github.ticketinglock.Ticket
import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.TicketException
import io.github.ticketinglock.coroutines.acquireOptions
import io.github.ticketinglock.coroutines.hold
import io.github.ticketinglock.coroutines.tryHold
import kotlin.system.exitProcess
import kotlin.time.Duration.Companion.seconds
import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.async
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking

/** Three coroutines that make the calls of `hold` and `tryHold` that the test's store assigns. */
fun main(): Unit = runBlocking {
    val broker = TicketBroker.fromEnv()
    repeat(3) {
        launch {
            while (true) {
                val (verb, id, key) = request("next ${System.getenv("SERVICE_NAME")}").split(" ")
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
                withStore { send -> send(line) }
            } catch (error: Exception) {
                error.printStackTrace()
                exitProcess(1)
            }
        }
        .await()
