//! Session tests with a manual clock and simulated partial writes.

mod disconnects;
mod elections;
mod keepalive;
mod long_waits;
mod outcomes;
mod random;
mod reattach;
mod renewals;
mod responses;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use ticketing_protocol::frame::{self, RequestDecoder, Response};
use ticketing_protocol::{Extensions, Key};

use super::*;
use crate::system::clock::{MILLISECOND, SECOND};

const SEC: u64 = SECOND;
const START: u64 = 1_000_000 * SECOND;
const KEY: &str = "seat:12";

/// Every reported outcome with its request ID, in order.
type Outcomes = Rc<RefCell<Vec<(u64, Outcome)>>>;

#[derive(Debug)]
struct Recorder {
    id: u64,
    outcomes: Outcomes,
}

impl Reply for Recorder {
    fn notify(&mut self, _: &Request, outcome: Outcome) {
        self.outcomes.borrow_mut().push((self.id, outcome));
    }
}

/// A session, its clock and its reported outcomes.
struct Rig {
    session: Session<Recorder>,
    outcomes: Outcomes,
    now: u64,
    /// Decodes the written bytes as a server would.
    server: RequestDecoder,
}

impl Rig {
    fn new(extension: bool) -> Self {
        Self::with_extensions(if extension { Extensions::FIRST } else { Extensions::NONE })
    }

    fn with_extensions(extensions: Extensions) -> Self {
        let session = Session::new(START, extensions);
        Self { session, outcomes: Outcomes::default(), now: START, server: RequestDecoder::with(extensions) }
    }

    fn recorder(&self, id: u64) -> Recorder {
        Recorder { id, outcomes: Rc::clone(&self.outcomes) }
    }

    fn submit(&mut self, id: u64, kind: Kind, until: u64) {
        let request = Request::new(KEY.into(), kind, until);
        self.session.submit(self.now, request, self.recorder(id));
    }

    /// Submits an acquire with a 10 s lease. The owner is also the request ID.
    fn acquire(&mut self, owner: u64, wait_secs: u64) {
        let until = self.now + wait_secs.max(1) * SEC;
        let wait_secs = u8::try_from(wait_secs).unwrap();
        self.submit(owner, Kind::Acquire { owner, wait_secs, lease_secs: 10, limit: None }, until);
    }

    /// Submits an attach with a 10 s lease.
    fn attach(&mut self, owner: u64, wait_secs: u64) {
        let until = self.now + wait_secs.max(1) * SEC;
        self.submit(owner, Kind::Attach { owner, lease_secs: 10, limit: None }, until);
    }

    /// Submits an `S` acquire with a 10 s lease.
    fn acquire_with_limit(&mut self, owner: u64, wait_secs: u64, limit: u16) {
        let until = self.now + wait_secs.max(1) * SEC;
        let wait_secs = u8::try_from(wait_secs).unwrap_or(u8::MAX);
        self.submit(owner, Kind::Acquire { owner, wait_secs, lease_secs: 10, limit: Some(limit) }, until);
    }

    /// Submits the attach of an `S` acquire with a 10 s lease.
    fn attach_with_limit(&mut self, owner: u64, wait_secs: u64, limit: u16) {
        let until = self.now + wait_secs.max(1) * SEC;
        self.submit(owner, Kind::Attach { owner, lease_secs: 10, limit: Some(limit) }, until);
    }

    /// Submits a renewal with a 10 s lease.
    fn renew(&mut self, id: u64, token: u64) {
        self.submit(id, Kind::Renew { token, lease_secs: 10 }, self.now + 5 * SEC);
    }

    fn release(&mut self, id: u64, token: u64) {
        self.submit(id, Kind::Release { token }, self.now + 5 * SEC);
    }

    fn verify(&mut self, id: u64, owner: u64, sent_at: u64) {
        self.submit(id, Kind::Verify { owner, lease_secs: 10, sent_at }, self.now + 3 * SEC);
    }

    /// Writes up to `max_bytes` and returns the frames that the server decodes.
    fn write(&mut self, max_bytes: usize) -> Vec<String> {
        let bytes = self.session.transmit(self.now).to_vec();
        let taken = bytes.len().min(max_bytes);
        if taken > 0 {
            self.session.wrote(taken);
        }
        let mut frames = Vec::new();
        self.server.feed(&bytes[..taken], |frame| frames.push(show(frame))).unwrap();
        frames
    }

    fn write_all(&mut self) -> Vec<String> {
        self.write(usize::MAX)
    }

    fn receive(&mut self, message: Response<'_>) -> Result<(), ConnectionError> {
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        self.session.read(self.now, &bytes)
    }

    fn advance(&mut self, nanos: u64) -> Result<(), ConnectionError> {
        self.now += nanos;
        self.session.handle_timeout(self.now)
    }

    fn end(&mut self) {
        let why = Arc::new(At { address: "here:1".into(), what: ConnectionError::Closed });
        self.session.end(&why);
    }

    /// The outcomes reported since the last call.
    fn outcomes(&mut self) -> Vec<String> {
        let outcomes = std::mem::take(&mut *self.outcomes.borrow_mut());
        outcomes.iter().map(|(id, outcome)| format!("{id} {}", self.show_outcome(outcome))).collect()
    }

    /// Times are shown in milliseconds since the start.
    fn show_outcome(&self, outcome: &Outcome) -> String {
        let ms = |at: u64| (at - START) / MILLISECOND;
        match outcome {
            Outcome::Granted { token, ends_at, share: None } => {
                format!("granted {token} ends {}", ms(*ends_at))
            }
            Outcome::Granted { token, ends_at, share: Some(share) } => {
                format!(
                    "granted {token} ends {} generation {} slot {}/{}",
                    ms(*ends_at),
                    share.generation,
                    share.slot,
                    share.limit
                )
            }
            Outcome::ReleaseDeferred(delay_ms) => format!("deferred {delay_ms}"),
            Outcome::Adopted { token, .. } => format!("adopted {token}"),
            Outcome::Declared => "declared".to_owned(),
            Outcome::Observed(status) => {
                let leader = status.leader.as_ref().map(|leader| (leader.token, &leader.value));
                format!("observed {leader:?} {}+{}", status.holders, status.waiters)
            }
            Outcome::Rejected(code) => format!("rejected {}", code.0),
            Outcome::TimedOut(_) => "timed out".to_owned(),
            Outcome::Busy => "busy".to_owned(),
            Outcome::Place { place, waiters } => format!("place {place}/{waiters}"),
            Outcome::Renewed { ends_at } => format!("renewed ends {}", ms(*ends_at)),
            Outcome::NotRenewed => "not renewed".to_owned(),
            Outcome::Released => "released".to_owned(),
            Outcome::NotHeld => "not held".to_owned(),
            Outcome::Elsewhere => "elsewhere".to_owned(),
            Outcome::Unknown => "unknown".to_owned(),
            Outcome::Unsent => "unsent".to_owned(),
            Outcome::Unanswered { sent_at, why } => {
                let why = match why {
                    UnansweredReason::Overdue => "overdue",
                    UnansweredReason::Moved => "moved",
                    UnansweredReason::Lost(_) => "lost",
                };
                format!("{why} sent {}", ms(*sent_at))
            }
        }
    }
}

fn key() -> Key<'static> {
    Key::new(KEY).unwrap()
}

fn show(frame: frame::Request<'_>) -> String {
    match frame {
        frame::Request::Acquire { wait, lease, owner, .. } => format!("A {owner} wait {wait} lease {lease}"),
        frame::Request::Release { token, .. } => format!("R {token}"),
        frame::Request::Cancel { owner, .. } => format!("C {owner}"),
        frame::Request::Place { owner, .. } => format!("P {owner}"),
        frame::Request::Verify { owner, .. } => format!("V {owner}"),
        frame::Request::Attach { lease, owner, .. } => format!("W {owner} lease {lease}"),
        frame::Request::Renew { lease, token, .. } => format!("K {token} lease {lease}"),
        frame::Request::AcquireWithLimit { wait, owner, limit, .. } => {
            format!("S {owner} wait {wait} limit {limit}")
        }
        frame::Request::ExtendWait { wait, owner, limit, .. } => {
            format!("X {owner} wait {wait} limit {limit}")
        }
        frame::Request::Declare { token, value, .. } => format!("D {token} {value}"),
        frame::Request::Observe { wait, id, seen, .. } => format!("O {id} wait {wait} seen {seen}"),
        frame::Request::DeferRelease { token, delay_ms, .. } => format!("H {token} {delay_ms}"),
        frame::Request::Adopt { token, owner, .. } => format!("I {token} {owner}"),
        frame::Request::ChainedAcquire { owner, previous, .. } => format!("J {owner} after {previous}"),
        _ => unreachable!(),
    }
}

fn granted(owner: u64, token: u64) -> Response<'static> {
    Response::Granted { token, owner, key: key() }
}

fn granted_until(owner: u64, token: u64, ends_ms: u32) -> Response<'static> {
    Response::GrantedUntil { token, owner, ends_ms, key: key() }
}

fn extended(owner: u64, position: u32) -> Response<'static> {
    Response::WaitExtended { owner, position, waiters: 9, key: key() }
}

fn busy(owner: u64) -> Response<'static> {
    Response::Busy { owner, key: key() }
}

fn timed_out(owner: u64) -> Response<'static> {
    Response::TimedOut { owner, key: key() }
}

fn released(token: u64) -> Response<'static> {
    Response::Released { token, key: key() }
}

fn not_held(token: u64) -> Response<'static> {
    Response::NotHeld { token, key: key() }
}
