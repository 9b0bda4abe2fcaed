//! Console events. The console sends them to all attached processes, so none need forwarding.

use std::io;

use tokio::signal::windows::{CtrlBreak, CtrlC, CtrlClose, ctrl_break, ctrl_c, ctrl_close};

/// Signal numbers of the C runtime.
const SIGINT: i32 = 2;
const SIGBREAK: i32 = 21;

/// Handlers for the events that would terminate this process. With these installed, the events
/// terminate only the command.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: CtrlC,
    terminate: CtrlBreak,
    closed: CtrlClose,
    has_received: bool,
}

impl Signals {
    pub(crate) fn install() -> io::Result<Self> {
        Ok(Self {
            interrupt: ctrl_c()?,
            terminate: ctrl_break()?,
            closed: ctrl_close()?,
            has_received: false,
        })
    }

    /// Waits for the next event and returns its signal number. Every event is a termination request.
    pub(crate) async fn next_termination(&mut self) -> i32 {
        let signal = tokio::select! {
            _ = self.interrupt.recv() => SIGINT,
            _ = self.terminate.recv() => SIGBREAK,
            _ = self.closed.recv() => SIGBREAK,
        };
        self.has_received = true;
        signal
    }

    pub(crate) const fn has_received(&self) -> bool {
        self.has_received
    }

    /// Whether the user wants the command to stay stopped, whatever its exit code.
    pub(crate) const fn is_stop_requested(&self, _code: i32) -> bool {
        self.has_received
    }
}
