//! Exit codes of `ticketing` itself. The code, the help, the man pages and the manual share this table.
//!
//! The values avoid codes that commands commonly return: small numbers, `sysexits`
//! (except the two used here with their standard meaning), 100 and 101 (package
//! managers, Rust panics), 124 to 127 (`timeout`, shells), and 128 and above (signals).

use clap::ValueEnum;
use ticketing::ErrorKind;

/// Failure exit codes. The variants' doc comments appear in `--help`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
#[repr(u8)]
pub(crate) enum Exit {
    /// invalid command line or value; no lock was changed
    Usage = 64,
    /// local system error (file, pipe or process)
    System = 71,
    /// bench: two tasks held the same lock at the same time
    Violation = 80,
    /// the wait timed out; the lock was not acquired
    Timeout = 102,
    /// the server rejected the request as busy, or limited a renewal; status: none is ready
    Busy = 103,
    /// no server responded in time; it is safe to retry
    NotConnected = 104,
    /// the response was lost; the lock may stay held until its lease expires
    Indeterminate = 105,
    /// the lock or leadership was lost; a running command was terminated
    Lost = 106,
    /// the grant arrived with too little of its lease remaining
    InsufficientLease = 107,
    /// the lock to release or renew was not held with this token; leader: there is none
    NotHeld = 108,
    /// no response to the release; at worst, the lease expires
    ReleaseUnconfirmed = 109,
    /// the server rejected the credential, or denied access to the key
    Auth = 110,
    /// the TLS handshake or certificate verification failed
    Tls = 111,
    /// the server is not in the expected fencing domain
    WrongDomain = 112,
    /// rejected by the client: too many pending requests, or the server lacks a feature
    Unavailable = 113,
    /// the command succeeded, but its background processes were terminated
    BackgroundTerminated = 114,
    /// the command was found but could not be executed
    NotExecutable = 126,
    /// the command was not found
    NotFound = 127,
}

impl Exit {
    pub(crate) const fn code(self) -> u8 {
        self as u8
    }

    /// The name used in JSON output and in the docs.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().unwrap_or_default().get_name().to_owned()
    }

    /// A hint to append to the error message. Empty if the error already says what to do.
    pub(crate) fn advice(self) -> &'static str {
        ADVICE.iter().find(|(exit, _)| *exit == self).map_or("", |(_, advice)| advice)
    }
}

const ADVICE: [(Exit, &str); 7] = [
    (Exit::Timeout, "increase --wait or retry later"),
    (Exit::NotConnected, "check --server and the server's status"),
    (Exit::Indeterminate, "nothing was run; retry after the requested lease has expired"),
    (Exit::InsufficientLease, "increase --lease"),
    (Exit::NotHeld, "check the state of the protected resource"),
    (
        Exit::Auth,
        "check --secret-file or TICKETING_CLIENT_SECRET, any required --tls-cert, and the credential's rights",
    ),
    (Exit::Tls, "check --tls, --tls-ca, --tls-cert and the name in --server"),
];

impl From<ErrorKind> for Exit {
    fn from(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Timeout => Self::Timeout,
            ErrorKind::Busy => Self::Busy,
            ErrorKind::NotConnected => Self::NotConnected,
            ErrorKind::Indeterminate => Self::Indeterminate,
            ErrorKind::InsufficientLease => Self::InsufficientLease,
            ErrorKind::NotHeld => Self::NotHeld,
            ErrorKind::ReleaseUnconfirmed => Self::ReleaseUnconfirmed,
            ErrorKind::Auth => Self::Auth,
            ErrorKind::Tls => Self::Tls,
            ErrorKind::WrongDomain => Self::WrongDomain,
            ErrorKind::InvalidInput => Self::Usage,
            ErrorKind::ClientCapacity | ErrorKind::Closed | ErrorKind::Unsupported => Self::Unavailable,
        }
    }
}

/// The shell's exit code for termination by a signal: 128 + n.
pub(crate) fn of_signal(signal: i32) -> u8 {
    128 + u8::try_from(signal).unwrap_or(127).min(127)
}

/// Renders the exit code table for `--help`.
pub(crate) fn table() -> String {
    let mut text = String::from("Exit codes:\n    0  success; for hold and elect: the command's exit code\n");
    for exit in Exit::value_variants() {
        let value = exit.to_possible_value().unwrap_or_default();
        let meaning = value.get_help().map(ToString::to_string).unwrap_or_default();
        text += &format!("  {:3}  {}: {meaning}\n", exit.code(), value.get_name());
    }
    text + "128+n  terminated by signal n: the command, or ticketing while waiting"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_names_match_the_shared_error_kinds() {
        for kind in ErrorKind::ALL {
            let exit = Exit::from(kind);
            let is_grouped = [Exit::Usage, Exit::Unavailable].contains(&exit);
            assert!(is_grouped || exit.name() == kind.as_str(), "{kind}");
        }
    }

    #[test]
    fn signal_exit_codes_follow_shell_convention() {
        assert_eq!((of_signal(2), of_signal(9), of_signal(64)), (130, 137, 192));
    }
}
