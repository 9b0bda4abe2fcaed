//! The lifecycle phases of a server.

use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Leases from the previous run may not have expired yet.
    Grace,
    /// Normal operation.
    Serving,
    /// New connections and acquires are rejected.
    Draining,
    /// Every connection is being closed.
    Ending,
}

/// Waits until the server is in this phase, or a later one.
pub(crate) fn reached(phases: &watch::Sender<Phase>, phase: Phase) -> impl Future<Output = ()> + use<> {
    let mut phases = phases.subscribe();
    async move {
        // The sender is dropped only when the server is stopping anyway.
        let _ = phases.wait_for(|&now| now >= phase).await;
    }
}
