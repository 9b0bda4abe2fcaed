//! Checks on declared values and the responses to observers.

use ticketing_engine::ConnId;

use super::{Checker, RequestId, require};
use crate::model::Key;
use crate::state_machine::name;

impl Checker {
    /// Records the key's leader after a committed effect.
    pub(super) fn record_leader(&mut self, key: Key) {
        let leader = self.holders(key).find_map(|held| Some((held.token, held.value?))).unwrap_or_default();
        let history = self.leaders.entry(key).or_default();
        if history.last() != Some(&leader) {
            history.push(leader);
        }
    }

    /// Records the start of a request to observe a key.
    pub(super) fn observe(&mut self, conn: ConnId, id: u64, key: Key) -> RequestId {
        // Its rejections are those of an acquire.
        let request = RequestId::Acquire { owner: id, key };
        self.record_leader(key);
        if !self.is_open(conn, request) {
            self.observing_since.insert((conn, id, key), self.leaders[key].len() - 1);
        }
        request
    }

    pub(super) fn check_observed(&mut self, to: ConnId, id: u64, key: Key, (token, value): (u64, &[u8])) {
        let since = self.observing_since.get(&(to, id, key));
        let was_current = since
            .is_some_and(|&since| self.leaders[key][since..].iter().any(|it| (it.0, it.1) == (token, value)));
        require(&mut self.violations, was_current, || {
            format!("OBSERVE: {token} with {:?} did not lead {} during the request", name(value), name(key))
        });
    }

    pub(super) fn check_declared(&mut self, key: Key, token: u64) {
        let has_led = self.leaders.get(key).is_some_and(|history| history.iter().any(|it| it.0 == token));
        require(&mut self.violations, token != 0 && has_led, || {
            format!("REPLY: {} {token} was falsely reported as declared", name(key))
        });
    }
}
