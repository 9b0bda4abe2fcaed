//! Logs expired leases, which indicate a holder that crashed or ran longer than its lease.

use std::sync::Arc;
use std::time::Duration;

use ticketing_engine::ExpiredLease;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::warn;

use crate::driver::Published;
use crate::shared::Shared;

/// The pause after each line. Thousands of leases can expire at once, and ten lines per second suffice.
const PAUSE: Duration = Duration::from_millis(100);

/// The channel from the driver to [`log`]. The driver drops entries when it is full.
pub(crate) fn channel() -> (mpsc::Sender<ExpiredLease>, mpsc::Receiver<ExpiredLease>) {
    mpsc::channel(16)
}

/// Logs expired leases until the driver exits.
pub(crate) async fn log(mut leases: mpsc::Receiver<ExpiredLease>, shared: Arc<Shared>, published: Published) {
    let mut logged = 0;
    while let Some(ExpiredLease { key, owner, token, connection, held_secs }) = leases.recv().await {
        let client = shared.addresses.of(connection, owner);
        let address =
            client.as_ref().map_or_else(|| "unknown".to_owned(), |client| client.address.to_string());
        let name = client.and_then(|client| client.name).unwrap_or_default();
        let key = String::from_utf8_lossy(&key);
        warn!(
            ?key, client = %address, ?name, token, held_secs,
            "lease expired before the lock was released"
        );
        logged += 1;
        sleep(PAUSE).await;
        // Read before checking the channel: every lease in this count has been sent by now.
        let all = published.read().loggable_expirations;
        if leases.is_empty() && all > logged {
            warn!(left_out = all - logged, "more leases expired than were logged");
            logged = all;
            sleep(PAUSE).await;
        }
    }
}
