//! Reports the result of an acquire to the client's subscribers.

use crate::lock::ticket::Ticket;
use crate::operation::error::TicketError;
use crate::telemetry::WaitRecorder;

/// Ends the wait. After a grant, the tickets report the rest.
#[inline]
pub(crate) fn record(wait: &mut WaitRecorder, result: Result<&[Ticket], &TicketError>) {
    match result {
        Ok([first, ..]) if let Some(recorder) = wait.acquired(first.token()) => {
            let _ = first.holder().acquisition.recorder.set(recorder);
        }
        Ok(_) => {}
        Err(error) => wait.failed(error.kind()),
    }
}
