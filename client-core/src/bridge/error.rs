//! Errors as plain values.
//!
//! # Adding an error kind or a loss reason
//! Users can match the error kinds of Rust and Java exhaustively, and also Java's loss reasons. A new one can
//! therefore break a program that follows the manual, so prefer a new cause under an existing name. Otherwise
//! change these files, and run `cargo xtask docs`.
//!
//! | Layer | Error kind | Loss reason |
//! |---|---|---|
//! | Core | `types/error_kind.rs` | `types/loss_reason.rs` |
//! | Python | `_errors.py`, and its export | A docstring |
//! | Node.js | `errors.js`, and its export | `errors.js` |
//! | C | `status.rs` | A comment |
//! | Go | `errors.go` | `errors.go` |
//! | Java | `TicketException.java` | `TicketException.java` |
//! | Ruby | `errors.rb`, and `error.rs` in `bindings/uniffi` | A comment |
//! | CLI | `exit.rs` | |

use std::error::Error as _;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Weak};

use super::lock_info::LockInfo;
use crate::config::options::StartPlan;
use crate::operation::input::Invalid;
use crate::runtime::Embedded;
use crate::system::fork::ForkGuard;
use crate::system::padded::Padded;
use crate::types::connection_error::chain;
use crate::types::message::Message;
use crate::{ErrorKind, LossReason, TicketError};

/// The client and its thread, in the process that started them.
pub(super) type Core = Arc<Padded<ForkGuard<Embedded>>>;

/// The category of an [`ErrorInfo`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorCode {
    /// An error that the Rust API also has.
    Kind(ErrorKind),
    /// The call was cancelled.
    Cancelled,
    /// The object belongs to the parent process.
    Forked,
    /// The library panicked, which is a bug. If the call was an acquire, its outcome is unknown.
    Panic,
}

impl ErrorCode {
    /// Returns the name of the code, which is the same in every language.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Kind(kind) => kind.as_str(),
            Self::Cancelled => "cancelled",
            Self::Forked => "forked",
            Self::Panic => "panic",
        }
    }

    /// See [`ErrorKind::is_transient`].
    #[must_use]
    pub const fn is_transient(self) -> bool {
        matches!(self, Self::Kind(kind) if kind.is_transient())
    }
}

/// The failure of a request. Cheap to clone, and does not keep the client running.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}", self.message())]
pub struct ErrorInfo(Arc<Details>);

#[derive(Debug)]
struct Details {
    code: ErrorCode,
    message: Message,
    key: Option<Arc<str>>,
    owner: Option<u64>,
    token: Option<u64>,
    may_have_released: bool,
    loss_reason: Option<LossReason>,
    others: Vec<ErrorInfo>,
    unresolved: Option<Unresolved>,
}

/// What is needed to verify an indeterminate acquire.
#[derive(Debug)]
pub(super) struct Unresolved {
    pub(super) error: ForkGuard<TicketError>,
    pub(super) core: Weak<Padded<ForkGuard<Embedded>>>,
    pub(super) plan: StartPlan,
}

impl Details {
    const fn new(code: ErrorCode, message: Message) -> Self {
        Self {
            code,
            message,
            key: None,
            owner: None,
            token: None,
            may_have_released: false,
            loss_reason: None,
            others: Vec::new(),
            unresolved: None,
        }
    }

    fn of(error: &TicketError) -> Self {
        let causes = error.source().map(|cause| format!(": {}", chain(cause))).unwrap_or_default();
        Self {
            key: error.key().map(Into::into),
            owner: error.owner(),
            token: error.token(),
            may_have_released: error.may_have_released(),
            loss_reason: error.loss_reason(),
            others: error.others().iter().map(ErrorInfo::from).collect(),
            ..Self::new(ErrorCode::Kind(error.kind()), error.message().text(causes))
        }
    }
}

impl ErrorInfo {
    /// Creates an error that a binding detects itself.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self(Arc::new(Details::new(code, message.into().into())))
    }

    /// Creates an `InvalidInput` error. The message should name the argument.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Kind(ErrorKind::InvalidInput), message)
    }

    /// Creates the `InvalidInput` error for a key that a binding rejects itself. It adds the remedy to the problem.
    #[must_use]
    pub fn invalid_key(problem: &str) -> Self {
        Self::of_invalid(Invalid::key(problem))
    }

    pub(super) fn of_invalid(invalid: Invalid) -> Self {
        TicketError::from(invalid).into()
    }

    pub(super) fn closed() -> Self {
        Self::new(ErrorCode::Kind(ErrorKind::Closed), "client is closed")
    }

    pub(super) fn cancelled() -> Self {
        Self::new(ErrorCode::Cancelled, "the call was cancelled")
    }

    pub(super) fn forked() -> Self {
        let message = "this ticket or call belongs to the parent process: locks are not inherited across fork; \
                       acquire the lock in the child, or pass it a detached grant to adopt";
        Self::new(ErrorCode::Forked, message)
    }

    pub(super) fn panicked() -> Self {
        let message =
            "the client panicked (a bug in this library); if the call was an acquire, its outcome is unknown";
        Self::new(ErrorCode::Panic, message)
    }

    /// Creates an error about a ticket, identified by its first lock.
    pub(super) fn of_ticket(
        kind: ErrorKind,
        message: Message,
        lock: Option<&LockInfo>,
        has_owner: bool,
        loss_reason: Option<LossReason>,
    ) -> Self {
        let details = Details::new(ErrorCode::Kind(kind), message);
        let (key, token) = lock.map(|lock| (Arc::clone(&lock.key), lock.token)).unzip();
        let owner = lock.filter(|_| has_owner).map(|lock| lock.owner);
        Self(Arc::new(Details { key, token, owner, loss_reason, ..details }))
    }

    /// Converts the error of an acquire, so that it can be verified.
    pub(super) fn of_acquire(error: TicketError, core: &Core, plan: StartPlan) -> Self {
        let details = Details::of(&error);
        let unresolved = error.is_indeterminate().then(|| Unresolved {
            error: ForkGuard::new(error),
            core: Arc::downgrade(core),
            plan,
        });
        Self(Arc::new(Details { unresolved, ..details }))
    }

    pub(super) fn unresolved(&self) -> Option<&Unresolved> {
        self.0.unresolved.as_ref()
    }

    /// The category of the error.
    #[must_use]
    pub fn code(&self) -> ErrorCode {
        self.0.code
    }

    /// The message and all its causes, on one line. It names options and methods in snake case.
    #[must_use]
    pub fn message(&self) -> &str {
        self.0.message.as_str()
    }

    /// The parts of the [`message`](Self::message): text and names in alternation, starting and ending with
    /// text. A name is that of an option or a method. A key or a path is always text.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        self.0.message.parts()
    }

    /// The message, with each name as `spell` returns it.
    ///
    /// ```
    /// use ticketing::bridge::{camel_case, seconds};
    ///
    /// let error = seconds("hold_at_least", -1.0).unwrap_err();
    /// assert!(error.message_with(camel_case).starts_with("invalid holdAtLeast -1"));
    /// ```
    pub fn message_with(&self, spell: impl Fn(&str) -> String) -> String {
        let spelled =
            |(index, part): (usize, &str)| if index % 2 == 0 { part.to_owned() } else { spell(part) };
        self.parts().enumerate().map(spelled).collect()
    }

    /// The key of the lock, if it was valid.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.0.key.as_deref()
    }

    /// The owner ID of the acquire.
    #[must_use]
    pub fn owner(&self) -> Option<u64> {
        self.0.owner
    }

    /// The fencing token of the ticket.
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        self.0.token
    }

    /// See [`TicketError::may_have_released`].
    #[must_use]
    pub fn may_have_released(&self) -> bool {
        self.0.may_have_released
    }

    /// Why the lock was lost, if this error reports a loss.
    #[must_use]
    pub fn loss_reason(&self) -> Option<LossReason> {
        self.0.loss_reason
    }

    /// The errors for the other locks of a multi-lock call.
    #[must_use]
    pub fn others(&self) -> &[Self] {
        &self.0.others
    }
}

impl From<TicketError> for ErrorInfo {
    fn from(error: TicketError) -> Self {
        Self::from(&error)
    }
}

impl From<&TicketError> for ErrorInfo {
    fn from(error: &TicketError) -> Self {
        Self(Arc::new(Details::of(error)))
    }
}

/// Converts a name from snake case to camel case. See [`ErrorInfo::message_with`].
#[must_use]
pub fn camel_case(name: &str) -> String {
    let mut words = name.split('_').map(str::chars);
    let first = words.next().into_iter().flatten();
    let rest =
        words.flat_map(|mut word| word.next().map(|it| it.to_ascii_uppercase()).into_iter().chain(word));
    first.chain(rest).collect()
}

/// Calls `work`, so that a panic does not unwind into foreign code.
///
/// # Errors
/// [`ErrorCode::Panic`].
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Result<T, ErrorInfo> {
    panic::catch_unwind(AssertUnwindSafe(work)).map_err(|payload| {
        // Its drop could panic again.
        std::mem::forget(payload);
        ErrorInfo::panicked()
    })
}
