//! Loss notification for auto-renewed locks.

use pyo3::prelude::*;
use ticketing::Kept;

use crate::call::Call;
use crate::completion_queue::CompletionQueue;
use crate::failure::Failure;
use crate::process::{Own, SharedBroker};
use crate::refusal::Refusal;
use crate::seconds::{self, Seconds};

/// The auto-renewal of a lock. Renewal stops with the ticket, not with this object.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Keeping {
    kept: Own<Kept>,
    broker: SharedBroker,
}

impl Keeping {
    pub(crate) fn new(broker: SharedBroker, kept: Kept) -> Self {
        Self { kept: Own::new(kept), broker }
    }
}

#[pymethods]
impl Keeping {
    /// Whether the lock is lost. Always true in a forked child, because the parent holds the lock.
    fn is_lost(&self) -> bool {
        self.kept.get().is_none_or(Kept::is_lost)
    }

    /// Describes why the lock is lost, if it is.
    fn loss_reason(&self) -> Option<String> {
        self.kept.get()?.loss_reason().map(|reason| reason.to_string())
    }

    /// Waits until the lock is no longer held: `True` if it was lost, `False` if it was released.
    fn lost(&self, queue: Option<&Bound<'_, CompletionQueue>>, number: u64) -> Call {
        let end = self.kept.get().cloned().map(|kept| async move { kept.lost().await });
        Call::start(&self.broker, queue.map(Bound::get), number, end.ok_or(Refusal::Forked))
    }
}

/// The result of parsing a duration argument.
#[derive(IntoPyObject)]
pub(crate) enum Secs {
    Secs(f64),
    Failure(Failure),
}

/// Parses a duration that the Python layer needs itself, and returns it in seconds.
#[pyfunction]
pub(crate) fn read_secs(name: &str, value: Seconds<'_, '_>) -> PyResult<Secs> {
    let duration = seconds::read(name, value)?;
    Ok(duration.map_or_else(|refusal| Secs::Failure(refusal.into()), |it| Secs::Secs(it.as_secs_f64())))
}
