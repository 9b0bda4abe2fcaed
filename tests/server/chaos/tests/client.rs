//! A client that follows the leader. A request that fails because of a leader change is sent to the new
//! leader.

use std::time::{Duration, Instant};

use ticketing_chaos::Cluster;
use ticketing_test_support::{Raw, Reply};

use super::TIMEOUT;

/// Holds at most one session, with the node that was the leader when it was opened.
pub(crate) struct Client<'c> {
    cluster: &'c Cluster,
    session: Option<Raw>,
}

impl<'c> Client<'c> {
    pub(crate) const fn new(cluster: &'c Cluster) -> Self {
        Self { cluster, session: None }
    }

    /// Sends the request until it gets a definite response. Also returns the number of attempts.
    #[track_caller]
    pub(crate) fn request(&mut self, request: &[u8]) -> (Reply, u32) {
        let start = Instant::now();
        let mut attempts = 0;
        loop {
            let found = self.session.take().or_else(|| self.cluster.try_session(self.cluster.wait_leader()));
            let Some(mut session) = found else {
                assert!(start.elapsed() < 2 * TIMEOUT, "no leader accepts a session");
                continue;
            };
            attempts += 1;
            let sent = session.try_send(request).is_ok();
            let replies =
                std::iter::from_fn(|| session.read_within(Duration::from_secs(65)).filter(|_| sent));
            match { replies }.find(|reply| !matches!(reply, Reply::Leader(_) | Reply::Moved(_))) {
                Some(reply) if !matches!(reply, Reply::Busy { .. } | Reply::Error(_)) => {
                    self.session = Some(session);
                    return (reply, attempts);
                }
                other => assert!(start.elapsed() < 2 * TIMEOUT, "no definite response: {other:?}"),
            }
        }
    }

    /// Acquires a key that is free or becomes free within `wait` seconds, and returns the token.
    #[track_caller]
    pub(crate) fn take(&mut self, key: &str, wait: u8, lease: u8) -> u64 {
        match self.request(&acquire(key, wait, lease)).0 {
            Reply::Granted { token, .. } => token,
            other => panic!("expected a grant of {key}, got {other:?}"),
        }
    }

    /// Whether the key is held. A free key is acquired for one second as a side effect.
    #[track_caller]
    pub(crate) fn is_held(&mut self, key: &str) -> bool {
        matches!(self.request(&acquire(key, 0, 1)).0, Reply::TimedOut { .. })
    }

    /// Releases a key that is held with this token.
    #[track_caller]
    pub(crate) fn release(&mut self, key: &str, token: u64) {
        let (reply, attempts) = self.request(&ticketing_test_support::wire::release(key, token));
        // The response to an earlier attempt may have been lost.
        let lost = attempts > 1 && reply == Reply::not_held(token, key);
        assert!(lost || reply == Reply::released(token, key), "{reply:?}");
    }
}

/// An acquire with a random owner ID.
fn acquire(key: &str, wait: u8, lease: u8) -> Vec<u8> {
    ticketing_test_support::wire::acquire(key, rand::random(), wait, lease)
}
