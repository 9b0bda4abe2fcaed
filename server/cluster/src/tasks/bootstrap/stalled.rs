//! Detects an initialization that cannot complete.
//!
//! Only the first founder writes the initial membership. If it loses its disk after the others have voted for it,
//! but before they have that entry, none of them can campaign. Nor can they abort, because a vote is binding.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use tracing::{error, warn};

use crate::node::{Inner, Running};
use crate::transport::hello::hello;
use crate::types::calls::{Founder, kind};
use crate::types::cluster_state::Stage;
use crate::types::degradation::QUORUM_TIMEOUT;

/// Interval between checks, and the timeout of each.
const INTERVAL: Duration = Duration::from_secs(1);

const STALLED: &str = "initialization has stalled: start all nodes. If a disk is lost for good, start an empty node \
                       instead, and run `ticketing-server init --new-identity --force`";

const FAILED: &str = "initialization cannot complete, because the first node has lost its state: run \
                      `ticketing-server init --new-identity`";

/// What the process at a founder's address has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FounderState {
    /// It is empty, or belongs to another cluster.
    Lost,
    /// It runs the founder, which cannot become the leader.
    Idle,
    /// It may have the membership.
    Unknown,
}

impl Inner {
    /// Runs until this node has a membership, or is dropped.
    pub(crate) async fn watch_initialization(self: Arc<Self>, running: Arc<Running>) {
        let Some(form) = &running.form else { return };
        loop {
            sleep(INTERVAL).await;
            if !running.voters().is_empty() {
                return self.update_state(|state| state.why_blank.clear());
            }
            if running.may_abort()
                || running.out_of_touch() < QUORUM_TIMEOUT
                || self.stage() != Stage::Forming
            {
                continue;
            }
            let states = join_all(form.founders.iter().map(|founder| probe(&self, &running, founder))).await;
            if states.first() == Some(&FounderState::Lost) && !states.contains(&FounderState::Unknown) {
                error!(identity = %running.identity, "{FAILED}");
                self.update_state(|state| {
                    if state.stage == Stage::Forming {
                        (state.stage, state.why_blank) = (Stage::QuorumLost, FAILED.to_owned());
                    }
                });
            } else if self.state.borrow().why_blank != STALLED {
                warn!(identity = %running.identity, "{STALLED}");
                self.update_state(|state| STALLED.clone_into(&mut state.why_blank));
            }
        }
    }
}

async fn probe(inner: &Inner, running: &Running, founder: &Founder) -> FounderState {
    if inner.slot().is_some_and(|own| own.name == running.initial_roster.name(founder.member.slot)) {
        return FounderState::Idle;
    }
    // A process that is still recovering its log reports that it has not begun too, but rejects this call.
    let deadline = Instant::now() + INTERVAL;
    let peer = running.peers.at_address(&founder.member.peer);
    let has_recovered = peer.call(kind::ACKNOWLEDGED, Vec::new(), deadline).await.is_ok();
    match hello(&inner.anonymous_peers.at_address(&founder.member.peer)).await {
        Ok(hello) if hello.name() != Some(running.initial_roster.name(founder.member.slot)) => {
            FounderState::Unknown
        }
        Ok(hello) if hello.cluster.to_be_bytes() != running.identity.0 => FounderState::Lost,
        Ok(hello) if hello.quorum_lost || has_recovered && !hello.begun => FounderState::Idle,
        Ok(_) | Err(_) => FounderState::Unknown,
    }
}
