import io.github.ticketinglock.Ticket
import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.coroutines.coroutineElector
import io.github.ticketinglock.coroutines.hold
import io.github.ticketinglock.coroutines.runUntilStopped
import java.util.concurrent.atomic.AtomicBoolean
import kotlin.concurrent.thread
import kotlin.system.exitProcess
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.async
import kotlinx.coroutines.future.await
import kotlinx.coroutines.isActive
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.runInterruptible

/** The Kotlin SDK. The argument is `hold` or `term`. */
fun main(args: Array<String>) {
    val broker = Host.connect()
    val isTerm = args[0] == "term"
    val service =
        CoroutineScope(Dispatchers.Default).async {
            if (isTerm) lead(broker) else block(broker)
        }
    val shutdown =
        thread(start = false) {
            service.cancel()
            broker.close()
        }
    Runtime.getRuntime().addShutdownHook(shutdown)
    if (Host.`is`("cancel")) {
        Host.awaitGo()
        service.cancel()
    }
    if (!isTerm) {
        Host.reportOutcome("result") { runBlocking { service.await() } }
        val next = if (Host.`is`("subtask")) Host.connect() else broker
        Host.reportOutcome("again") { runBlocking { next.hold("${Host.KEY}.again") {} } }
    }
    Thread.currentThread().join()
}

private suspend fun block(broker: TicketBroker) {
    broker.hold(Host.KEY, Host.HOLD) { work(it) { broker.closeAsync().await() } }
}

private suspend fun lead(broker: TicketBroker) {
    val isFirst = AtomicBoolean(true)
    broker
        .coroutineElector(Host.KEY, "subject", Host.CAMPAIGN) { if (isFirst.getAndSet(false)) work(it, it::stepDown) }
        .runUntilStopped()
}

private suspend fun CoroutineScope.work(ticket: Ticket, subtask: suspend () -> Unit) {
    Host.start()
    repeat(if (Host.`is`("busy")) 64 else 1) { launch(Dispatchers.Default) { Worker.run(ticket) { !isActive } } }
    if (Host.`is`("failure", "exit", "subtask")) runInterruptible(Dispatchers.IO, Host::awaitGo)
    when (Host.CASE) {
        "failure" -> error("the work failed")
        "exit" -> exitProcess(3)
        "subtask" -> launch(Dispatchers.Default) { subtask() }.join()
    }
}
