//! How often a leader is heard, how soon it is missed, and how long an answer may take: all
//! of it follows from how far apart the nodes are.

#[cfg(feature = "raft")]
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "raft")]
use openraft::SnapshotPolicy;
use ticketing_peer::Limits;

/// The least and the greatest round trip that a cluster can be set up for, in milliseconds.
const SHORTEST: u16 = 150;
const LONGEST: u16 = 500;

/// Between two heartbeats of the leader. They need not be answered before the next one, so
/// this is the same at any distance.
const HEARTBEAT: Duration = Duration::from_millis(100);

/// How much longer than the way there and back the other side may take to answer, as a node
/// that is short of processor time, or writes to a slow disk, does.
const SLACK: Duration = Duration::from_millis(100);

/// How many seconds a new cluster grants nothing, if nobody says which lease was the longest
/// in the former one: none is longer.
pub const RESTART_GRACE_SECS: u8 = 250;

/// What follows from the distance between the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Milliseconds.
    round_trip: u16,
}

/// A distance that no cluster can be set up for, in milliseconds there and back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRoundTrip {
    /// A leader would lose its leadership whenever it is busy.
    #[error(
        "{0}: at least {SHORTEST}, however close the nodes are: with less, a leader that is only busy for a moment would be replaced"
    )]
    Short(u16),
    /// Nobody would miss a dead leader in time.
    #[error(
        "{0}: at most {LONGEST}: with more, clients would wait for seconds whenever a leader dies. Put the nodes closer to each other"
    )]
    Long(u16),
}

impl Default for Timing {
    /// For nodes that are up to 150 ms apart, there and back: as far as continents that are
    /// neighbours. On two shared cores a dead leader is replaced within a second, and a busy one
    /// is not unseated.
    fn default() -> Self {
        Self { round_trip: SHORTEST }
    }
}

impl Timing {
    /// For nodes that are up to so many milliseconds apart, there and back.
    ///
    /// # Errors
    /// [`BadRoundTrip`] says why no cluster can work with that.
    ///
    /// ```
    /// use ticketing_cluster::{BadRoundTrip, Timing};
    ///
    /// assert!(Timing::of_round_trip(300).is_ok());
    /// assert_eq!(Timing::of_round_trip(501), Err(BadRoundTrip::Long(501)));
    /// ```
    pub fn of_round_trip(millis: u16) -> Result<Self, BadRoundTrip> {
        match millis {
            ..SHORTEST => Err(BadRoundTrip::Short(millis)),
            SHORTEST..=LONGEST => Ok(Self { round_trip: millis }),
            _ => Err(BadRoundTrip::Long(millis)),
        }
    }

    /// For whoever does not know how far apart the nodes are.
    pub(crate) const fn widest() -> Self {
        Self { round_trip: LONGEST }
    }

    /// How far apart the nodes are at most, in milliseconds there and back.
    pub(crate) const fn round_trip_millis(self) -> u16 {
        self.round_trip
    }

    pub(crate) fn round_trip(self) -> Duration {
        Duration::from_millis(self.round_trip.into())
    }

    /// The same settings, with connections that have the time that they need.
    pub(crate) fn peer(self, config: ticketing_peer::Config) -> ticketing_peer::Config {
        ticketing_peer::Config { limits: self.limits(config.limits), ..config }
    }

    /// A follower that has not heard of a leader waits for the longest time, and then for a
    /// time between these two, before it stands for election.
    ///
    /// A vote has the shortest to come. Between the two lies more than the way from one node to
    /// another, or those who stand would keep getting in each other's way.
    fn election(self) -> (Duration, Duration) {
        let shortest = self.round_trip() + SLACK;
        (shortest, 2 * shortest)
    }

    /// A node that has acknowledged a message of its leader votes for nobody else for so long.
    pub(crate) fn leader_lease(self) -> Duration {
        self.election().1
    }

    /// A peer that has not answered for this long is not waited for: its connection is
    /// dropped, and the next message tries another one.
    pub(crate) fn patience(self) -> Duration {
        2 * (self.round_trip() + SLACK)
    }

    /// The bounds of connections between nodes. To open one takes up to six round trips.
    fn limits(self, limits: Limits) -> Limits {
        let opened = 6 * self.round_trip() + SLACK;
        Limits {
            handshake_timeout: limits.handshake_timeout.max(opened),
            connect_timeout: limits.connect_timeout.max(opened),
            ..limits
        }
    }

    /// What openraft is told.
    #[cfg(feature = "raft")]
    pub(crate) fn config(self) -> Result<Arc<openraft::Config>, openraft::ConfigError> {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let (shortest, longest) = self.election();
        let config = openraft::Config {
            cluster_name: "ticketing".to_owned(),
            heartbeat_interval: millis(HEARTBEAT),
            election_timeout_min: millis(shortest),
            election_timeout_max: millis(longest),
            // A node that was cut off and comes back does not unseat a healthy leader.
            enable_pre_vote: Some(true),
            // A leader that only a bridge can hear gives way.
            quorum_loss_probe_interval: Some(millis(2 * longest)),
            // Nodes forget when they end: what they once had is no reason to trust them.
            allow_log_reversion: Some(false),
            enable_leader_restore: Some(false),
            broadcast_submitted_on_append: Some(false),
            max_payload_entries: 1024,
            install_snapshot_timeout: 30_000,
            // By size, which openraft does not know: the housekeeper sees to it.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            purge_batch_size: 1,
            backoff: "100ms".to_owned(),
            ..openraft::Config::default()
        };
        config.validate().map(Arc::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_follows_from_a_distance_works_together() {
        for millis in SHORTEST..=LONGEST {
            let timing = Timing::of_round_trip(millis).unwrap();
            let millis = u64::from(millis);
            let config = timing.config().unwrap();
            let (shortest, longest) = (config.election_timeout_min, config.election_timeout_max);
            assert!(shortest > millis, "a vote can come");
            assert!(longest - shortest > millis / 2, "who stands first is heard by who stands next");
            assert!(timing.patience() > timing.round_trip());
        }
    }
}
