//! Error reporting: one line of text, or one JSON object.

use std::error::Error as _;
use std::io;

use serde_json::json;
use ticketing::bridge::ErrorInfo;
use ticketing::{LossReason, TicketError};

use crate::output::exit::{self, Exit};
use crate::output::{self, Format};

/// The error of a subcommand, with its exit code.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    kind: String,
    message: String,
    key: Option<String>,
    owner: Option<u64>,
    token: Option<u64>,
    loss_reason: Option<LossReason>,
    /// Whether the cause is a shortage of processes, descriptors or memory, which may pass.
    pub(crate) is_shortage: bool,
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self {
            code: exit.code(),
            kind: exit.name(),
            message: message.into(),
            key: None,
            owner: None,
            token: None,
            loss_reason: None,
            is_shortage: false,
        }
    }

    /// An error of the client, followed by `advice` unless that is empty.
    pub(crate) fn with_advice(error: &TicketError, advice: &str) -> Self {
        let separator = if advice.is_empty() { "" } else { "; " };
        Self {
            key: error.key().map(str::to_owned),
            owner: error.owner(),
            token: error.token(),
            ..Self::new(error.kind().into(), chain(error) + separator + advice)
        }
    }

    /// An acquire of `names` that was abandoned long after its wait, which `error` reports as a missed deadline.
    pub(crate) fn unanswered(error: &TicketError, names: &str) -> Self {
        let what = "the request was sent, but its outcome is unknown: timed out waiting for a response";
        let message = format!("lock {names}: {what}; {}", Exit::Indeterminate.advice());
        Self {
            key: error.key().map(str::to_owned),
            owner: error.owner(),
            ..Self::new(Exit::Indeterminate, message)
        }
    }

    /// A local system error.
    pub(crate) fn system(what: &str, error: impl std::fmt::Display) -> Self {
        Self::new(Exit::System, format!("{what}: {error}"))
    }

    /// A signal cancelled `what`. This is how a standby normally stops, so the message does not read as a fault.
    pub(crate) fn interrupted(signal: i32, what: &str) -> Self {
        Self {
            code: exit::of_signal(signal),
            kind: "interrupted".to_owned(),
            ..Self::new(Exit::System, format!("stopping on request (signal {signal}); cancelled {what}"))
        }
    }

    /// Replaces the exit code and its name.
    pub(crate) fn with_exit(self, exit: Exit) -> Self {
        Self { code: exit.code(), kind: exit.name(), ..self }
    }

    /// Attaches the lock's key and token.
    pub(crate) fn with_lock(mut self, key: &str, token: u64) -> Self {
        self.key = Some(key.to_owned());
        self.token = Some(token);
        self
    }

    pub(crate) const fn with_loss_reason(mut self, reason: LossReason) -> Self {
        self.loss_reason = Some(reason);
        self
    }

    /// Records whether `cause` is a shortage.
    #[cfg(unix)]
    pub(crate) fn with_shortage(mut self, cause: &io::Error) -> Self {
        use rustix::io::Errno;
        let errno = Errno::from_io_error(cause);
        self.is_shortage = matches!(errno, Some(Errno::AGAIN | Errno::MFILE | Errno::NFILE | Errno::NOMEM));
        self
    }

    /// Whether this is the timeout of a wait, which `--quiet` does not report.
    pub(crate) const fn is_timeout(&self) -> bool {
        self.code == Exit::Timeout.code()
    }

    /// The message, without the program name.
    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    /// Prints the message to stderr and, in JSON mode, an object to stdout.
    pub(crate) fn report(&self, format: Format) {
        output::note(&self.message);
        if format == Format::Json {
            output::line(&self.to_json());
        }
    }

    /// Reports to stderr only, for use when stdout belongs to the child command.
    pub(crate) fn report_to_stderr(&self, format: Format) {
        match format {
            Format::Human => output::note(&self.message),
            Format::Json => output::stderr_line(&self.to_json()),
        }
    }

    fn to_json(&self) -> String {
        // Strings, because many JSON parsers cannot represent 64-bit integers.
        let number = |number: Option<u64>| number.map(|number| number.to_string());
        let mut object = json!({
            "error": self.kind,
            "exit_code": self.code,
            "message": self.message,
        });
        for (name, value) in [
            ("key", self.key.clone()),
            ("owner", number(self.owner)),
            ("token", number(self.token)),
            ("reason", self.loss_reason.map(|reason| reason.as_str().to_owned())),
        ] {
            if let Some(value) = value {
                object[name] = value.into();
            }
        }
        object.to_string()
    }
}

/// Prints a subcommand's main output. A broken pipe is not an error.
pub(crate) fn print_result(text: &str) -> Result<(), Failure> {
    match output::try_line(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(|error| Failure::system("cannot write the result", error)),
    }
}

/// Formats an error and its causes on one line.
pub(crate) fn chain(error: &TicketError) -> String {
    match error.key() {
        // The library's message gives advice that applies only to API callers.
        Some(key) if error.is_indeterminate() => {
            format!("lock {key:?}: the request was sent, but its outcome is unknown{}", causes(error))
        }
        _ => ErrorInfo::from(error).message_with(|name| format!("--{}", name.replace('_', "-"))),
    }
}

/// Formats the causes of an error, each after a colon.
pub(crate) fn causes(error: &TicketError) -> String {
    let mut text = String::new();
    let mut cause = error.source();
    while let Some(deeper) = cause {
        text += &format!(": {deeper}");
        cause = deeper.source();
    }
    text
}

impl From<TicketError> for Failure {
    fn from(error: TicketError) -> Self {
        Self::with_advice(&error, Exit::from(error.kind()).advice())
    }
}
