//! Waits that a termination signal aborts.

use ticketing::TicketBroker;

use crate::failure::Failure;
use crate::held_locks::format_keys;
use crate::system::signals::Signals;

/// Runs `acquire` until a termination signal arrives. Dropping the future cancels the request.
pub(crate) async fn wait<T>(
    acquire: impl Future<Output = Result<T, Failure>>,
    keys: &[String],
    signals: &mut Signals,
) -> Result<T, Failure> {
    tokio::select! {
        biased;
        result = acquire => result,
        signal = signals.next_termination() => {
            Err(Failure::interrupted(signal, &format!("the wait for {}", format_keys(keys))))
        }
    }
}

/// Closes the client, which may still have requests to cancel. A termination signal aborts this.
pub(crate) async fn close(broker: &TicketBroker, signals: &mut Signals) {
    tokio::select! {
        () = broker.close() => {}
        _ = signals.next_termination() => {}
    }
}
