//! A connection to one server: how it is opened, and the handle that requests are sent through.

mod connect;
mod handshake;
mod reply;
mod unvectored;

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::session::{Leadership, Request};

pub(crate) use connect::{Config, Stream, connect};
pub(crate) use handshake::ServerInfo;
pub(crate) use reply::{Caller, Claim, GrantGuard, Response, Unanswered};

/// The way to an open session.
#[derive(Debug)]
pub(crate) struct SessionHandle {
    /// Which of the broker's connections it is.
    pub(crate) connection: usize,
    pub(crate) address: Arc<str>,
    pub(crate) server_info: ServerInfo,
    commands: mpsc::UnboundedSender<Command>,
}

/// What the task that owns the socket is told.
#[derive(Debug)]
pub(crate) enum Command {
    /// Send this, and tell the caller how it ends.
    Submit(Request, Caller),
    /// The caller of that acquire has gone.
    Abandon { owner: u64, key: Arc<str> },
    /// Another server has said who leads.
    Leadership(Leadership),
    /// Nobody needs this session any more: end it as soon as nothing is pending.
    Retire,
    /// The broker closes: end what waits.
    Drain,
    /// End the session.
    Stop,
}

impl SessionHandle {
    pub(crate) fn new(
        connection: usize,
        address: Arc<str>,
        server_info: ServerInfo,
    ) -> (Arc<Self>, mpsc::UnboundedReceiver<Command>) {
        let (commands, queue) = mpsc::unbounded_channel();
        (Arc::new(Self { connection, address, server_info, commands }), queue)
    }

    /// Hands a command to the task.
    ///
    /// The queue needs no bound of its own: a request brings the permit that
    /// bounds how many there are, and is followed by at most one `Abandon`.
    ///
    /// # Errors
    /// The command comes back if the session is over.
    pub(crate) fn send(&self, command: Command) -> Result<(), Command> {
        self.commands.send(command).map_err(|refused| refused.0)
    }
}
