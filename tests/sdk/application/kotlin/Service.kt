import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.TicketException
import io.github.ticketinglock.coroutines.*
import kotlin.concurrent.thread
import kotlin.time.Duration.Companion.seconds
import kotlin.time.toJavaDuration
import kotlinx.coroutines.*

/** A service that does elected, exclusive and limited work until SIGTERM. */
fun main() {
    val broker = TicketBroker.builderFromEnv().drainTimeout(25.seconds.toJavaDuration()).build()
    runTestCalls(broker) // test hook; omit it in your service
    val elector = broker.coroutineElector("scheduler", System.getenv("SERVICE_NAME")) { work(it) }
    val service =
        CoroutineScope(Dispatchers.Default).launch(start = CoroutineStart.LAZY) {
            launch { elector.runUntilStopped() }
            launch { serve(broker, "stock", limit = 1) }
            launch { serve(broker, "exports", limit = 3) }
        }
    val shutdown =
        thread(start = false) {
            val status = if (service.isCancelled) 1 else 0
            service.cancel() // withdraws waiters, and cancels running blocks
            broker.close() // waits for those blocks up to the drain timeout, while their locks are renewed
            Runtime.getRuntime().halt(status) // instead of 143; omit this if there are other hooks or exit statuses
        }
    Runtime.getRuntime().addShutdownHook(shutdown)
    runBlocking { service.join() }
}

suspend fun serve(broker: TicketBroker, key: String, limit: Int) = coroutineScope {
    val options = acquireOptions(lease = 10.seconds, limit = limit)
    while (isActive) {
        // Each request is a job, so cancelling one does not end the loop.
        val request = launch {
            val job = coroutineContext.job
            try {
                broker.hold(key, options) { work(it, job) }
            } catch (error: TicketException) {
                report(error)
                delay(200)
            }
        }
        request.join()
    }
}
