//! A file descriptor that becomes readable when a request completes.

use std::io::{PipeReader, PipeWriter, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::Weak;

use crate::error::TicketError;

/// Owns both ends of a pipe, so that a write never hits a closed read end.
#[derive(Debug)]
pub(crate) struct PipeWaker {
    reader: PipeReader,
    writer: PipeWriter,
}

impl PipeWaker {
    pub(crate) fn new() -> Result<Self, TicketError> {
        let (reader, writer) = std::io::pipe().map_err(|error| TicketError::no_descriptor(&error))?;
        Ok(Self { reader, writer })
    }

    pub(crate) fn descriptor(&self) -> RawFd {
        self.reader.as_raw_fd()
    }

    /// Makes the descriptor readable by writing one byte.
    ///
    /// Closing the write end would not work, because a forked child may hold a copy of it. The pipe is
    /// empty, so the write cannot block.
    pub(crate) fn wake(waker: &Weak<Self>) {
        if let Some(waker) = waker.upgrade() {
            let _ = (&waker.writer).write(&[0]);
        }
    }
}
