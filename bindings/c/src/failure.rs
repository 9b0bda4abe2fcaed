//! Call failures, and the last failure of each thread.

use std::cell::RefCell;
use std::ffi::{CString, c_int};
use std::sync::{Arc, Weak};

use ticketing::TicketError;
use ticketing::embed::{self, Embedded};

use crate::status::{self, TICKETING_INVALID_INPUT, TICKETING_NULL_ARGUMENT, TICKETING_PANIC};

pub(crate) struct Failure {
    pub(crate) status: c_int,
    pub(crate) message: String,
    /// The underlying core error, if any.
    pub(crate) about: Option<About>,
}

/// A core error and the client it came from. Does not keep the client alive.
#[derive(Clone)]
pub(crate) struct About {
    pub(crate) error: Arc<TicketError>,
    pub(crate) broker: Weak<Embedded>,
}

impl Failure {
    pub(crate) fn new(status: c_int, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), about: None }
    }

    pub(crate) fn null(name: &str) -> Self {
        Self::new(TICKETING_NULL_ARGUMENT, format!("{name} is NULL or zero"))
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(TICKETING_INVALID_INPUT, message)
    }

    pub(crate) fn panicked() -> Self {
        Self::new(
            TICKETING_PANIC,
            "the ticketing library panicked (this is a bug); if the call was an acquire, its outcome is unknown",
        )
    }

    /// Wraps an error that `broker` returned.
    pub(crate) fn told(error: TicketError, broker: &Arc<Embedded>) -> Self {
        let about = About { error: Arc::new(error), broker: Arc::downgrade(broker) };
        Self {
            status: status::of(about.error.kind()),
            message: embed::message(&about.error),
            about: Some(about),
        }
    }
}

/// For a client that could not be opened.
impl From<TicketError> for Failure {
    fn from(error: TicketError) -> Self {
        Self::new(status::of(error.kind()), embed::message(&error))
    }
}

/// A thread's last failure, in a form that C can read.
pub(crate) struct Last {
    pub(crate) status: c_int,
    /// The strings of the failure, then those of each further error it contains.
    pub(crate) texts: Vec<Texts>,
    pub(crate) about: Option<About>,
}

pub(crate) struct Texts {
    pub(crate) message: CString,
    pub(crate) key: Option<CString>,
}

thread_local! {
    pub(crate) static LAST: RefCell<Option<Last>> = const { RefCell::new(None) };
}

/// Records a failure and returns its status.
pub(crate) fn set_last(failure: Failure) -> c_int {
    let Failure { status, message, about } = failure;
    let error = about.as_ref().map(|about| &*about.error);
    let mut texts = vec![Texts { message: text(&message), key: error.and_then(TicketError::key).map(text) }];
    texts.extend(
        error
            .into_iter()
            .flat_map(TicketError::others)
            .map(|other| Texts { message: text(&embed::message(other)), key: other.key().map(text) }),
    );
    let last = Last { status, texts, about };
    // An exiting thread has no caller left to read it.
    let before = LAST.try_with(|slot| slot.borrow_mut().replace(last));
    drop(before);
    status
}

fn text(text: &str) -> CString {
    // An interior NUL would truncate the string.
    CString::new(text.replace('\0', "\u{fffd}")).unwrap_or_default()
}
