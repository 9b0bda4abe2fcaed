//! A connection to one server: its setup, and the handle through which requests are sent.

mod availability;
mod connect;
mod credential;
mod handshake;
mod late;
mod lent_stream;
mod race;
mod reply;
mod resolver;
mod socket;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ticketing_protocol::Extensions;
use tokio::sync::mpsc;

use crate::session::{LeaderStatus, Outcome, Reply as _, Request, Urgency};
use crate::system::mutex::Mutex;
use crate::types::connection_error::ConnectionError;
use availability::Availability;
use late::LateResponses;

pub(crate) use connect::{Config, Dialled, Sources, Stream, connect};
pub(crate) use credential::Credential;
pub(crate) use handshake::ServerInfo;
pub(crate) use lent_stream::Readiness;
pub(crate) use reply::{Caller, GrantClaim, GrantGuard, Response, Unanswered};
pub(crate) use socket::TcpSocket;

/// A handle to an open session.
#[derive(Debug)]
pub(crate) struct SessionHandle {
    /// The ID of the connection within the client.
    pub(crate) connection: usize,
    pub(crate) address: Arc<str>,
    pub(crate) server_info: ServerInfo,
    pub(crate) late: LateResponses,
    /// In an outage, the server has missed a keep-alive, or reports that there is no leader.
    pub(crate) availability: Mutex<Availability>,
    commands: mpsc::UnboundedSender<Command>,
    is_stalled: AtomicBool,
}

/// A command for the task that owns the socket.
#[derive(Debug)]
pub(crate) enum Command {
    /// Send a request and report its outcome to the caller.
    Submit(Request, Caller),
    /// Send these requests with no other request between them.
    SubmitAll(Vec<(Request, Caller)>),
    /// The caller of this acquire or observation has gone away.
    Abandon { owner: u64, key: Arc<str> },
    /// Remove this acquire from the server's queue. Its caller still awaits the response.
    Withdraw { owner: u64, key: Arc<str> },
    /// Another server's notice changed this session's leadership status.
    LeaderStatus(LeaderStatus),
    /// Check that the connection still carries data.
    Probe(Urgency),
    /// Probe urgently, and report the next input to the directory.
    Suspect,
    /// The session is no longer needed: close it once it is idle.
    Retire,
    /// The client is closing: cancel the waiters.
    Drain,
    /// Close the session.
    Stop,
}

impl Command {
    /// Recovers the caller of the first request.
    pub(crate) fn into_first_caller(self) -> Option<Caller> {
        if let Self::Submit(_, caller) = self {
            Some(caller)
        } else if let Self::SubmitAll(requests) = self {
            requests.into_iter().next().map(|(_, caller)| caller)
        } else {
            None
        }
    }

    /// Completes the requests of a command that no session will process, so that their callers can reroute them.
    pub(crate) fn return_unsent(self) {
        let unsent = |(request, mut caller): (Request, Caller)| caller.notify(&request, Outcome::Unsent);
        if let Self::Submit(request, caller) = self {
            unsent((request, caller));
        } else if let Self::SubmitAll(requests) = self {
            requests.into_iter().for_each(unsent);
        }
    }
}

impl SessionHandle {
    pub(crate) fn new(
        connection: usize,
        address: Arc<str>,
        server_info: ServerInfo,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<Command>) {
        let (commands, queue) = mpsc::unbounded_channel();
        let (late, is_stalled) = (LateResponses::default(), AtomicBool::new(false));
        let availability = Mutex::new(Availability::new());
        (Arc::new(Self { connection, address, server_info, late, availability, commands, is_stalled }), queue)
    }

    /// Whether the socket stays open for [`late`](Self::late) responses if the session closes for this reason.
    pub(crate) fn lingers_after(&self, why: &ConnectionError) -> bool {
        matches!(why, ConnectionError::Replaced | ConnectionError::ReadTimeout)
            && self.server_info.extensions.has(Extensions::PLACES)
    }

    /// Whether the session is open but has stopped responding.
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// Whether the session is open and not stalled.
    pub(crate) fn is_healthy(&self) -> bool {
        !self.commands.is_closed() && !self.is_stalled()
    }

    pub(crate) fn set_stalled(&self, is_stalled: bool) {
        // Every request reads the flag, so avoid invalidating its cache line.
        if self.is_stalled() != is_stalled {
            self.is_stalled.store(is_stalled, Ordering::Relaxed);
        }
    }

    /// Sends a command to the task.
    ///
    /// The channel can be unbounded: each request holds a quota permit, and is followed by at most one
    /// position query, one `Withdraw` and one `Abandon`.
    ///
    /// # Errors
    /// Returns the command if the session has closed.
    pub(crate) fn send(&self, command: Command) -> Result<(), Command> {
        self.commands.send(command).map_err(|refused| refused.0)
    }
}
