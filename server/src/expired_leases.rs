//! Tells of leases that ran out: a holder that died, or that was slower than it thought.

use std::sync::Arc;
use std::time::Duration;

use ticketing_engine::ExpiredLease;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::warn;

use crate::driver::Published;
use crate::shared::Shared;

/// After each line: thousands of leases may end together, and ten lines a second tell as much.
const PAUSE: Duration = Duration::from_millis(100);

/// From the driver to [`tell`]: what does not fit is left out.
pub(crate) fn channel() -> (mpsc::Sender<ExpiredLease>, mpsc::Receiver<ExpiredLease>) {
    mpsc::channel(16)
}

/// Until the driver has ended.
pub(crate) async fn tell(
    mut leases: mpsc::Receiver<ExpiredLease>,
    shared: Arc<Shared>,
    published: Published,
) {
    let mut told = 0;
    while let Some(ExpiredLease { key, owner, token, connection, held_secs }) = leases.recv().await {
        let client = shared.addresses.of(connection, owner);
        let address =
            client.as_ref().map_or_else(|| "unknown".to_owned(), |client| client.address.to_string());
        let name = client.and_then(|client| client.name).unwrap_or_default();
        let key = String::from_utf8_lossy(&key);
        warn!(
            ?key, client = %address, ?name, token, held_secs,
            "a lease ran out: its holder has not released the lock"
        );
        told += 1;
        sleep(PAUSE).await;
        // First: what it counts has been sent by then.
        let all = published.read().engine.expired;
        if leases.is_empty() && all > told {
            warn!(left_out = all - told, "more leases ran out than the log has named");
            told = all;
            sleep(PAUSE).await;
        }
    }
}
