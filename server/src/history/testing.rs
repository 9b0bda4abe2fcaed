//! Hold events for unit tests.

use ticketing_engine::{BatchOutcome, Config, ConnId, HoldEvents, Input, Nanos, Recording, Request};

use crate::engine::in_memory;

/// The grant and the release of `key` on connection 1.
pub(crate) fn hold(key: &str, from: Nanos, to: Nanos) -> HoldEvents {
    let ((mut decider, _), key) = (in_memory(Config::default()).unwrap(), key.as_bytes());
    decider.set_recording(Recording::All);
    let token = decider.next_token();
    let acquire =
        Request::Acquire { wait_secs: 0, lease_secs: 9, owner: 1, key, received: from, keeps_place: false };
    decider.handle(from, Input::Request(ConnId(1), acquire));
    decider.handle(to, Input::Request(ConnId(1), Request::Release { token, key }));
    let (epoch, batch) = decider.seal().unwrap();
    decider.settle(to, epoch, batch.seq(), BatchOutcome::Applied);
    let mut events = HoldEvents::default();
    decider.take_hold_events(&mut events);
    events
}
