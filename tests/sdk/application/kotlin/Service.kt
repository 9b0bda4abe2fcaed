import io.github.ticketinglock.TicketBroker
import io.github.ticketinglock.TicketException
import io.github.ticketinglock.coroutines.*
import kotlin.concurrent.thread
import kotlin.io.path.Path
import kotlin.time.Duration.Companion.hours
import kotlin.time.Duration.Companion.seconds
import kotlin.time.toJavaDuration
import kotlinx.coroutines.*

/** A service that does elected, exclusive and limited work until SIGTERM. */
fun main() {
    val secret = Path(System.getenv("TICKETING_CLIENT_SECRET_FILE"))
    val broker =
        TicketBroker.builder(System.getenv("TICKETING_SERVERS"))
            .secretFile(secret)
            .drainTimeout(25.seconds.toJavaDuration())
            .build()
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
    val options = acquireOptions(wait = 60.seconds, lease = 10.seconds, keep = 1.hours, limit = limit, resolve = true)
    while (isActive) {
        // Each request is a job, so cancelling one does not end the loop.
        val request = launch {
            val job = coroutineContext.job
            try {
                broker.withLock(key, options) { work(it, job) }
            } catch (error: TicketException) {
                report(error)
                delay(200)
            }
        }
        request.join()
    }
}
