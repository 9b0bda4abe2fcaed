//! Reports the result of an acquire to the client's subscribers.

use crate::lock::ticket::Ticket;
use crate::operation::error::TicketError;
use crate::telemetry::WaitRecorder;

/// Ends the wait. After a grant, the tickets report the rest.
#[inline]
pub(crate) fn record(wait: &mut WaitRecorder, result: Result<&[Ticket], &TicketError>) {
    match result {
        _ if !wait.is_active() => {}
        Ok(tickets) => start_hold(wait, tickets),
        Err(error) => wait.failed(error.kind()),
    }
}

#[cold]
fn start_hold(wait: &mut WaitRecorder, tickets: &[Ticket]) {
    if let Some(first) = tickets.first()
        && let Some(recorder) = wait.acquired(first.token())
    {
        let _ = first.holder().acquisition.recorder.set(recorder);
    }
}
