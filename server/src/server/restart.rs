//! The shutdown of a durable standalone server, which its clients should notice only as a pause.
//!
//! Its locks and queues are on disk, so a client that can reattach is never rejected. It is served until the server
//! announces that there is no leader, and then holds its requests unsent, as during a leadership transfer.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::driver::Published;
use crate::shared::Shared;
use crate::status::Leader;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Announces the stop. Waits until the clients have stopped sending and their queue positions are committed, at most
/// until `deadline`.
pub(super) async fn pause_clients(shared: &Shared, published: &Published, deadline: Instant) {
    shared.status.send_modify(|status| status.leader = Leader::Leaving("".into()));
    loop {
        sleep(POLL_INTERVAL).await;
        if shared.senders.is_empty() && published.read().batches_in_flight == 0 || Instant::now() >= deadline
        {
            return;
        }
    }
}
