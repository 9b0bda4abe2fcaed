//! The state that a session shares with the driver: outgoing responses and the count of pending requests.
//!
//! A connection has at most one batch of requests at the driver. This bounds every queue between
//! them, and makes the driver serve connections round-robin.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use ticketing_engine::{Answer, ConnId, Engine, Input, Nanos, Quotas};
use ticketing_protocol::frame::Response;
use ticketing_protocol::{Extensions, HolderReport};

use crate::client::closing::Ending;
use crate::client::requests::{Outstanding, Requests};
use crate::client::responses::frame_of;

/// A grant of which no byte was written to the socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UndeliveredGrant {
    pub(crate) token: u64,
    pub(crate) key: Box<[u8]>,
}

impl UndeliveredGrant {
    /// The engine input for this grant. `keeper` is the connection, if its queue positions outlive it.
    pub(crate) fn input(&self, keeper: Option<ConnId>) -> Input<'_> {
        let Self { token, key } = self;
        match keeper {
            Some(connection) => Input::Unclaimed { connection, token: *token, key },
            None => Input::Undelivered { token: *token, key },
        }
    }
}

/// A message to the driver.
#[derive(Debug)]
pub(crate) enum Message {
    /// A batch of requests.
    Requests(Arc<Mailbox>, Requests),
    /// The client sends nothing more. It receives the responses that are already decided, and is
    /// then [`settled`](State::settled).
    HalfClosed(Arc<Mailbox>),
    /// The connection closed.
    Closed(ConnId),
    /// These grants were never sent.
    Undelivered(Vec<UndeliveredGrant>),
    /// These grants were never sent, and are reserved for the client to reattach.
    Unclaimed(ConnId, Vec<UndeliveredGrant>),
    /// Like `Unclaimed`, and the connection closed: its queue positions are reserved too.
    Detached(ConnId, Vec<UndeliveredGrant>),
    /// From the server: start draining.
    Drain,
    /// From the server: the tenants' quotas, at startup and after a reload.
    Quotas(Arc<Quotas>),
    /// From the admin API: read the engine.
    Inspect(Inspect),
}

/// A callback that reads the leader's engine, or gets `None` on other nodes. It blocks the driver.
pub(crate) struct Inspect(pub(crate) Box<InspectFn>);

type InspectFn = dyn FnOnce(Nanos, Option<&Engine>) + Send;

impl fmt::Debug for Inspect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inspect").finish_non_exhaustive()
    }
}

/// The shared state of one connection.
#[derive(Debug)]
pub(crate) struct Mailbox {
    pub(crate) id: ConnId,
    extensions: Extensions,
    credential_name: Option<Arc<str>>,
    contents: Mutex<Contents>,
}

#[derive(Debug, Default)]
struct Contents {
    /// Encoded responses, as complete frames.
    frames: Vec<u8>,
    outstanding: Outstanding,
    /// The driver has not finished the last batch of requests.
    busy: bool,
    /// Nothing more will be decided for this connection, and all its responses are in `frames`.
    settled: bool,
    /// The session no longer sends what is added to `frames`.
    closed: bool,
    /// Set when the driver or an eviction closes the connection.
    ending: Option<Ending>,
    /// Wakes the session when one of these fields changes.
    session: Option<Waker>,
}

/// A snapshot of the mailbox for the session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct State {
    pub(crate) outstanding: Outstanding,
    pub(crate) busy: bool,
    /// A closing connection has received its last responses.
    pub(crate) settled: bool,
    pub(crate) ending: Option<Ending>,
    /// Response bytes that the session has not taken yet.
    pub(crate) queued: usize,
}

/// The buffer capacity that an idle connection retains.
pub(crate) const IDLE_CAPACITY: usize = 4096;

impl Mailbox {
    pub(crate) fn new(id: ConnId, extensions: Extensions) -> Self {
        Self { id, extensions, credential_name: None, contents: Mutex::default() }
    }

    pub(crate) fn with_credential(self, credential_name: Option<Arc<str>>) -> Self {
        Self { credential_name, ..self }
    }

    /// The name of the session's credential; `None` without tenants.
    pub(crate) fn credential_name(&self) -> Option<Arc<str>> {
        self.credential_name.clone()
    }

    pub(crate) const fn extensions(&self) -> Extensions {
        self.extensions
    }

    /// This connection's ID, if its queue positions outlive it.
    pub(crate) fn keeper(&self) -> Option<ConnId> {
        self.extensions.has(Extensions::PLACES).then_some(self.id)
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        // The data is consistent at all times, so poisoning is harmless.
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the session submits a batch. Returns the previous count of pending requests.
    pub(crate) fn submit(&self, outstanding: Outstanding) -> Outstanding {
        let mut contents = self.lock();
        let before = contents.outstanding;
        contents.outstanding.acquires += outstanding.acquires;
        contents.outstanding.others += outstanding.others;
        contents.busy = true;
        before
    }

    /// Moves the responses to `output` if it is empty, and registers `session` to be woken on the
    /// next change.
    pub(crate) fn take(&self, output: &mut Vec<u8>, session: &Waker) -> State {
        let mut contents = self.lock();
        if output.is_empty() {
            std::mem::swap(&mut contents.frames, output);
        }
        if !contents.session.as_ref().is_some_and(|waker| waker.will_wake(session)) {
            contents.session = Some(session.clone());
        }
        let Contents { outstanding, busy, settled, ending, .. } = *contents;
        State { outstanding, busy, settled, ending, queued: contents.frames.len() }
    }

    /// Takes the last responses. From now on, the driver itself treats new grants as undelivered.
    pub(crate) fn close(&self, output: &mut Vec<u8>) {
        let mut contents = self.lock();
        contents.closed = true;
        contents.session = None;
        output.append(&mut contents.frames);
        contents.frames = Vec::new();
    }

    /// Locks the mailbox for the driver to add responses. On a node that is not the leader,
    /// `leader_hint` is the leader's address, or empty if it is unknown.
    pub(crate) fn writer<'a>(&'a self, leader_hint: Option<&'a str>) -> ResponseWriter<'a> {
        ResponseWriter { contents: self.lock(), extensions: self.extensions, leader_hint }
    }

    /// Makes the session close.
    pub(crate) fn end(&self, ending: Ending) {
        let mut contents = self.lock();
        contents.ending.get_or_insert(ending);
        let session = contents.session.take();
        drop(contents);
        session.into_iter().for_each(Waker::wake);
    }

    /// Whether a request awaits its response.
    pub(crate) fn has_outstanding(&self) -> bool {
        self.lock().outstanding != Outstanding::default()
    }

    /// Marks the batch as finished. Returns the waker to call.
    pub(crate) fn served(&self) -> Option<Waker> {
        let mut contents = self.lock();
        contents.busy = false;
        contents.session.take()
    }

    /// Marks that a closing connection has its last responses. Returns the waker to call.
    pub(crate) fn settled(&self) -> Option<Waker> {
        let mut contents = self.lock();
        contents.settled = true;
        contents.session.take()
    }
}

/// Adds responses to a locked mailbox.
#[derive(Debug)]
pub(crate) struct ResponseWriter<'a> {
    contents: MutexGuard<'a, Contents>,
    extensions: Extensions,
    leader_hint: Option<&'a str>,
}

impl ResponseWriter<'_> {
    /// Adds the report that precedes a timeout, if the session has extension 11.
    pub(crate) fn push_holder<'r>(&mut self, report: impl FnOnce() -> Option<HolderReport<'r>>) {
        if self.extensions.has(Extensions::HOLDERS)
            && !self.contents.closed
            && let Some(report) = report()
        {
            Response::Holder(report).encode(&mut self.contents.frames);
        }
    }

    /// # Errors
    /// Returns the grant, if the response is one and the connection has closed.
    pub(crate) fn push(&mut self, answer: Answer<'_>) -> Result<(), UndeliveredGrant> {
        let contents = &mut *self.contents;
        if contents.closed {
            return match answer {
                Answer::Granted { token, key, .. } | Answer::Claimed { token, key, .. } => {
                    Err(UndeliveredGrant { token, key: key.into() })
                }
                Answer::TimedOut { .. }
                | Answer::Busy { .. }
                | Answer::Released { .. }
                | Answer::Renewed { .. }
                | Answer::NotHeld { .. }
                | Answer::Place { .. }
                | Answer::Verified { .. }
                | Answer::VerifiedBusy { .. }
                | Answer::Elsewhere { .. }
                | Answer::Unknown { .. }
                | Answer::AcquireRejected { .. }
                | Answer::Extended { .. }
                | Answer::Declared { .. }
                | Answer::ReleaseDeferred { .. }
                | Answer::Adopted { .. }
                | Answer::DeclareRejected { .. }
                | Answer::Observed { .. }
                | Answer::ObserveRejected { .. }
                | Answer::Rejected { .. }
                | Answer::NotLeader
                | Answer::CloseUnknown => Ok(()),
            };
        }
        let outstanding = match answer {
            Answer::Rejected { operation, .. } => contents.outstanding.of(operation),
            Answer::Granted { .. }
            | Answer::TimedOut { .. }
            | Answer::Busy { .. }
            | Answer::Claimed { .. }
            | Answer::Elsewhere { .. }
            | Answer::Unknown { .. }
            | Answer::AcquireRejected { .. }
            | Answer::Observed { .. }
            | Answer::ObserveRejected { .. } => &mut contents.outstanding.acquires,
            Answer::Released { .. }
            | Answer::Renewed { .. }
            | Answer::NotHeld { .. }
            | Answer::Place { .. }
            | Answer::Verified { .. }
            | Answer::VerifiedBusy { .. }
            | Answer::Extended { .. }
            | Answer::Declared { .. }
            | Answer::ReleaseDeferred { .. }
            | Answer::Adopted { .. }
            | Answer::DeclareRejected { .. }
            | Answer::NotLeader
            | Answer::CloseUnknown => &mut contents.outstanding.others,
        };
        *outstanding = outstanding.saturating_sub(1);
        match frame_of(answer, self.extensions, self.leader_hint.unwrap_or_default()) {
            Ok(frame) => frame.encode(&mut contents.frames),
            Err(ending) => contents.ending = contents.ending.or(Some(ending)),
        }
        // An acquire or observer gets its rejection first, then the redirect.
        if let (Answer::Busy { .. } | Answer::ObserveRejected { .. }, Some(address)) =
            (answer, self.leader_hint)
        {
            Response::Moved { address }.encode(&mut contents.frames);
        }
        Ok(())
    }

    /// Unlocks the mailbox. Returns the waker to call.
    pub(crate) fn done(mut self) -> Option<Waker> {
        self.contents.session.take()
    }
}
