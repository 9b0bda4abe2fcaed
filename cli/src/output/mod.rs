//! Writes to stdout and stderr.
//!
//! After a subcommand has changed a lock, a closed pipe is not a failure: the change
//! has happened, and the exit code reports it.

pub(crate) mod exit;
pub(crate) mod failure;
pub(crate) mod grant_format;
pub(crate) mod log;
pub(crate) mod stderr;
pub(crate) mod time_format;

use std::io::{self, IsTerminal as _, Write as _};

use ticketing_inputs::{escape_invisible, is_invisible};

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Human-readable text.
    Human,
    /// One JSON object per line.
    Json,
}

impl Format {
    /// Defaults to text on a terminal and to JSON elsewhere.
    pub(crate) fn choose(json: bool, human: bool) -> Self {
        if json || !(human || io::stdout().is_terminal()) { Self::Json } else { Self::Human }
    }
}

/// Writes a line to stdout, ignoring errors.
pub(crate) fn line(text: &str) {
    let _ = try_line(text);
}

/// Writes a line to stdout and flushes it.
pub(crate) fn try_line(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    writeln!(stdout, "{}", escape_invisible(text))?;
    stdout.flush()
}

/// Writes a message to stderr, prefixed with the program name.
pub(crate) fn note(message: &str) {
    stderr_line(&format!("ticketing: {message}"));
}

/// Writes a line to stderr.
pub(crate) fn stderr_line(text: &str) {
    let _ = stderr::Stderr.write_all(format!("{}\n", escape_invisible(text)).as_bytes());
}

/// Escapes text that contains control, bidirectional or invisible characters, which could
/// manipulate the terminal or disguise a key.
pub(crate) fn escaped(text: &str) -> String {
    let is_plain = |character| character == ' ' || !is_invisible(character);
    if text.chars().all(is_plain) { text.to_owned() } else { format!("{text:?}") }
}
