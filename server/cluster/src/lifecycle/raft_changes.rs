//! Filters openraft's server metrics, which on a follower change with every append.

use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::watch;

use crate::types::raft::Types;

/// A channel that changes with the vote, the role, the leader and the membership, and closes with `metrics`.
pub(super) fn watch_changes(
    mut metrics: WatchReceiverOf<Types, RaftServerMetrics<Types>>,
) -> watch::Receiver<()> {
    let (sender, changes) = watch::channel(());
    tokio::spawn(async move {
        let mut known = None;
        while metrics.changed().await.is_ok() {
            let latest =
                Some(RaftServerMetrics { last_leader_contact: None, ..metrics.borrow_watched().clone() });
            if latest != known {
                known = latest;
                sender.send_replace(());
            }
        }
    });
    changes
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use openraft::ServerState;
    use openraft::async_runtime::WatchSender as _;
    use openraft::type_config::TypeConfigExt as _;
    use tokio::time::timeout;

    use super::*;
    use crate::types::raft::{LogId, Membership, StoredMembership, Vote};

    #[tokio::test(start_paused = true)]
    async fn every_change_but_that_of_the_last_contact_is_reported() {
        let mut metrics = RaftServerMetrics::<Types> {
            id: 1,
            vote: Vote::new(1, 2),
            state: ServerState::Learner,
            current_leader: None,
            last_leader_contact: None,
            membership_config: Arc::default(),
            committed_membership_config: Arc::default(),
        };
        let (sender, receiver) = Types::watch_channel(metrics.clone());
        let mut changes = watch_changes(receiver);
        let mut is_reported = async |change: &dyn Fn(&mut RaftServerMetrics<Types>)| {
            change(&mut metrics);
            sender.send(metrics.clone()).unwrap();
            timeout(Duration::from_secs(1), changes.changed()).await.is_ok()
        };
        let membership =
            Arc::new(StoredMembership::new(Some(LogId::new(1.into(), 1)), Membership::default()));
        assert!(is_reported(&|it| it.vote = Vote::new_committed(1, 2)).await);
        assert!(!is_reported(&|it| it.last_leader_contact = Some(Types::now().into())).await);
        assert!(is_reported(&|it| it.state = ServerState::Follower).await);
        assert!(is_reported(&|it| it.current_leader = Some(2)).await);
        assert!(is_reported(&|it| it.membership_config = Arc::clone(&membership)).await);
        assert!(is_reported(&|it| it.committed_membership_config = Arc::clone(&membership)).await);
        drop(sender);
        assert!(changes.changed().await.is_err());
    }
}
