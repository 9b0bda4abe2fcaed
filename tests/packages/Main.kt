import io.github.ticketinglock.*
import io.github.ticketinglock.coroutines.*
import kotlin.time.Duration.Companion.seconds

suspend fun main() = sell(System.getenv("TICKETING_SERVERS"))

// `cargo xtask dist check` appends the guide's quick start.
