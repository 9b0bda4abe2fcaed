//! Call failures, and the last failure of each thread.

use std::ffi::{CString, c_int};
use std::sync::Arc;

use ticketing::TicketError;
use ticketing::bridge::{ErrorInfo, catch_panic};

use crate::cancellation::without_cancellation;
use crate::status::{self, TICKETING_NULL_ARGUMENT, TICKETING_OK};
#[cfg(unix)]
use crate::thread_slot::ThreadSlot;

/// An error with its status. Cheap to clone; clones share the strings that C points to.
#[derive(Clone)]
pub(crate) struct Failure {
    pub(crate) status: c_int,
    pub(crate) error: ErrorInfo,
    /// Those of the error, followed by those of its `others`.
    pub(crate) strings: Arc<[Strings]>,
}

pub(crate) struct Strings {
    pub(crate) message: CString,
    /// Each part ends with a NUL.
    pub(crate) message_parts: Vec<u8>,
    pub(crate) key: Option<CString>,
    pub(crate) loss_reason: Option<CString>,
}

#[cfg(unix)]
static LAST: ThreadSlot<Failure> = ThreadSlot::new();

// Windows runs a program's `atexit` handlers before it destroys this.
#[cfg(windows)]
thread_local! {
    static LAST: std::cell::RefCell<Option<Failure>> = const { std::cell::RefCell::new(None) };
}

impl Failure {
    pub(crate) fn new(status: c_int, message: impl Into<String>) -> Self {
        Self { status, ..Self::invalid(message) }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        ErrorInfo::invalid(message).into()
    }

    pub(crate) fn null(name: &str) -> Self {
        Self::new(TICKETING_NULL_ARGUMENT, format!("{name} is NULL or zero"))
    }

    /// Returns the last failure of this thread.
    pub(crate) fn last() -> Option<Self> {
        #[cfg(unix)]
        return LAST.get();
        #[cfg(windows)]
        LAST.try_with(|last| last.borrow().clone()).ok()?
    }

    /// Makes this the last failure of this thread, and returns its status.
    pub(crate) fn record(self) -> c_int {
        let status = self.status;
        #[cfg(unix)]
        LAST.set(self);
        #[cfg(windows)]
        let _ = LAST.try_with(|last| last.replace(Some(self)));
        status
    }
}

impl From<ErrorInfo> for Failure {
    fn from(error: ErrorInfo) -> Self {
        let strings = [&error].into_iter().chain(error.others()).map(|error| Strings {
            message: c_string(error.message()),
            message_parts: error.parts().flat_map(|part| c_string(part).into_bytes_with_nul()).collect(),
            key: error.key().map(c_string),
            loss_reason: error.loss_reason().map(|reason| c_string(reason.as_str())),
        });
        Self { status: status::of(error.code()), strings: strings.collect(), error }
    }
}

impl From<TicketError> for Failure {
    fn from(error: TicketError) -> Self {
        ErrorInfo::from(error).into()
    }
}

/// Replaces each interior NUL, which would truncate the string.
pub(crate) fn c_string(text: &str) -> CString {
    CString::new(text.replace('\0', "\u{fffd}")).unwrap_or_default()
}

/// Runs the body of an exported function and returns its status. A panic also becomes a status.
pub(crate) fn guarded(body: impl FnOnce() -> Result<(), Failure>) -> c_int {
    caught(body).map_or_else(Failure::record, |()| TICKETING_OK)
}

/// Turns a panic into a failure, and defers the cancellation of the thread.
pub(crate) fn caught<T>(body: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    without_cancellation(|| catch_panic(body))?
}

#[test]
fn a_panic_is_a_status() {
    assert_eq!(guarded(|| panic!("injected")), status::TICKETING_PANIC);
}
