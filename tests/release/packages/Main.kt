import io.github.ticketinglock.*
import io.github.ticketinglock.coroutines.*

suspend fun main() = sell()

// `cargo xtask dist check` appends the guide's quick start.
