//! Waits that a termination signal aborts.

use std::time::Duration;

use ticketing::TicketBroker;

use crate::client::held_locks::format_keys;
use crate::output::failure::Failure;
use crate::supervise::system::signals::Signals;

/// Enough for a healthy server to confirm a cancellation, or the release of a grant that crossed it.
const SHORT_CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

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

/// Closes the client, which may still have requests to cancel. An overdue wait or a termination signal
/// shortens this. A signal does not skip it, because stopping a service often delivers two.
pub(crate) async fn close(broker: &TicketBroker, signals: &mut Signals, is_overdue: bool) {
    let give_up = async {
        if !is_overdue {
            signals.next_termination().await;
        }
        tokio::time::sleep(SHORT_CLOSE_TIMEOUT).await;
    };
    tokio::select! {
        () = broker.close() => {}
        () = give_up => {}
    }
}
