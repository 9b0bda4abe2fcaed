// The application logic of the service. The test harness paces it and records its steps.

import io.github.ticketinglock.Ticket
import io.github.ticketinglock.TicketException
import java.net.Socket
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.Job
import kotlinx.coroutines.withContext

private val name: String = System.getenv("SERVICE_NAME")

/** Blocks a thread that watches only the ticket. The harness can cancel [request]. */
suspend fun work(ticket: Ticket, request: Job? = null): Unit = withStore { send ->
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

suspend fun report(error: TicketException): Unit = withStore { send ->
    send("error $name ${error.kind().name.lowercase()} ${error.message}")
}

suspend fun <T> withStore(action: (send: (String) -> String) -> T): T =
    withContext(Dispatchers.IO) {
        val (host, port) = System.getenv("STORE_ADDRESS").split(":")
        Socket(host, port.toInt()).use { socket ->
            val replies = socket.getInputStream().bufferedReader()
            action { line ->
                socket.getOutputStream().write("$line\n".toByteArray())
                checkNotNull(replies.readLine()) { "the store closed the connection" }
            }
        }
    }
