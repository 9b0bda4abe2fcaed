//! The session under a clock that the test moves, with sockets that take as
//! many bytes as the test says.

mod disconnects;
mod keepalive;
mod outcomes;
mod random;
mod reattach;
mod renewals;
mod responses;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use ticketing_protocol::{
    ClientFrame, ClientMessage, Decoder, Extensions, Key, ServerFrame, ServerMessage, ToServer,
};

use super::*;
use crate::clock::{MILLISECOND, SECOND};

const SEC: u64 = SECOND;
const START: u64 = 1_000_000 * SECOND;
const KEY: &str = "seat:12";

/// Every fate that was told, in order, with the number of the request.
type Told = Rc<RefCell<Vec<(u64, Outcome)>>>;

#[derive(Debug)]
struct Recorder {
    id: u64,
    told: Told,
}

impl Reply for Recorder {
    fn tell(&mut self, _: &Request, outcome: Outcome) {
        self.told.borrow_mut().push((self.id, outcome));
    }
}

/// A session, its clock, and what it said.
struct Rig {
    session: Session<Recorder>,
    told: Told,
    now: u64,
    /// What a server at the other end reads.
    server: Decoder<ToServer>,
}

impl Rig {
    fn new(extension: bool) -> Self {
        Self::speaking(if extension { Extensions::FIRST } else { Extensions::NONE })
    }

    fn speaking(extensions: Extensions) -> Self {
        let session = Session::new(START, extensions);
        Self { session, told: Told::default(), now: START, server: Decoder::with(extensions) }
    }

    fn recorder(&self, id: u64) -> Recorder {
        Recorder { id, told: Rc::clone(&self.told) }
    }

    fn submit(&mut self, id: u64, kind: Kind, until: u64) {
        let request = Request { key: KEY.into(), kind, until };
        self.session.submit(self.now, request, self.recorder(id));
    }

    /// An acquire whose number and owner are the same, with a lease of 10 s.
    fn acquire(&mut self, owner: u64, wait_secs: u64) {
        let until = self.now + wait_secs.max(1) * SEC;
        let wait_secs = u8::try_from(wait_secs).unwrap();
        self.submit(owner, Kind::Acquire { owner, wait_secs, lease_secs: 10 }, until);
    }

    /// Goes on with an acquire of a lease of 10 s.
    fn attach(&mut self, owner: u64, wait_secs: u64) {
        let until = self.now + wait_secs.max(1) * SEC;
        self.submit(owner, Kind::Attach { owner, lease_secs: 10 }, until);
    }

    /// With a lease of 10 s.
    fn renew(&mut self, id: u64, token: u64) {
        self.submit(id, Kind::Renew { token, lease_secs: 10 }, self.now + 5 * SEC);
    }

    fn release(&mut self, id: u64, token: u64) {
        self.submit(id, Kind::Release { token }, self.now + 5 * SEC);
    }

    fn verify(&mut self, id: u64, owner: u64, sent_at: u64) {
        self.submit(id, Kind::Verify { owner, lease_secs: 10, sent_at }, self.now + 3 * SEC);
    }

    /// The socket takes up to `most` bytes; what it took, as the server's
    /// decoder sees it.
    fn write(&mut self, most: usize) -> Vec<String> {
        let bytes = self.session.transmit(self.now).to_vec();
        let taken = bytes.len().min(most);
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

    fn hear<'a>(&mut self, message: impl Into<ServerMessage<'a>>) -> Result<(), ConnectionError> {
        let mut bytes = Vec::new();
        message.into().encode(&mut bytes);
        self.session.read(self.now, &bytes)
    }

    fn pass(&mut self, nanos: u64) -> Result<(), ConnectionError> {
        self.now += nanos;
        self.session.handle_timeout(self.now)
    }

    fn end(&mut self) {
        let why = Arc::new(At { address: "here:1".into(), what: ConnectionError::Closed });
        self.session.end(&why);
    }

    /// What was told since the last call.
    fn told(&mut self) -> Vec<String> {
        let told = std::mem::take(&mut *self.told.borrow_mut());
        told.iter().map(|(id, outcome)| format!("{id} {}", self.show_fate(outcome))).collect()
    }

    /// Times are shown in milliseconds since the start.
    fn show_fate(&self, outcome: &Outcome) -> String {
        let ms = |at: u64| (at - START) / MILLISECOND;
        match outcome {
            Outcome::Granted { token, ends_at } => format!("granted {token} ends {}", ms(*ends_at)),
            Outcome::TimedOut => "timed out".to_owned(),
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

fn show(message: ClientMessage<'_>) -> String {
    let frame = match message {
        ClientMessage::Frame(frame) => frame,
        ClientMessage::Attach { lease, owner, .. } => return format!("W {owner} lease {lease}"),
        ClientMessage::Renew { lease, token, .. } => return format!("K {token} lease {lease}"),
    };
    match frame {
        ClientFrame::Acquire { wait, lease, owner, .. } => format!("A {owner} wait {wait} lease {lease}"),
        ClientFrame::Release { token, .. } => format!("R {token}"),
        ClientFrame::Cancel { owner, .. } => format!("C {owner}"),
        ClientFrame::Place { owner, .. } => format!("P {owner}"),
        ClientFrame::Verify { owner, .. } => format!("V {owner}"),
    }
}

fn granted(owner: u64, token: u64) -> ServerFrame<'static> {
    ServerFrame::Granted { token, owner, key: key() }
}

fn granted_until(owner: u64, token: u64, ends_ms: u32) -> ServerFrame<'static> {
    ServerFrame::GrantedUntil { token, owner, ends_ms, key: key() }
}

fn busy(owner: u64) -> ServerFrame<'static> {
    ServerFrame::Busy { owner, key: key() }
}

fn timed_out(owner: u64) -> ServerFrame<'static> {
    ServerFrame::TimedOut { owner, key: key() }
}

fn released(token: u64) -> ServerFrame<'static> {
    ServerFrame::Released { token, key: key() }
}

fn not_held(token: u64) -> ServerFrame<'static> {
    ServerFrame::NotHeld { token, key: key() }
}
