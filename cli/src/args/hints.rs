//! Adds a remedy to clap's errors for common mistakes, such as the flags of `flock`.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

const MISSING_SEPARATOR: &str = "put `--` before the command: KEY [OPTIONS] -- COMMAND [ARGS]";
const FURTHER_KEYS: &str = "to lock several keys, use: KEY --key KEY -- COMMAND";

/// Flags of `flock` and other lock tools, and what replaces them.
const FOREIGN_FLAGS: [(&[&str], &str); 9] = [
    (
        &["-n", "--nb", "--nonblock", "--nonblocking", "--no-wait", "--nowait", "--try"],
        "to fail immediately if the lock is held, use --wait 0",
    ),
    (&["-w", "--timeout"], "to limit the wait for the lock, use --wait DURATION"),
    (&["--ttl", "--expire"], "to set the lock's TTL, use --lease DURATION"),
    (&["-x", "-e", "--exclusive"], "locks are exclusive by default; omit this flag"),
    (&["-u", "--unlock"], "to release a lock, use: ticketing release KEY --token TOKEN"),
    (&["-c", "--command"], "to run a shell command, use: KEY -- sh -c 'COMMAND'"),
    (&["-E", "--conflict-exit-code"], "the exit code is always 102 if the lock is held; test it with $?"),
    (
        &["-o", "--close"],
        "if background processes must outlive the command, use --leave-background; otherwise omit this flag",
    ),
    (
        &["-F", "--no-fork"],
        "the lock belongs to ticketing, not to a descriptor that the command inherits; omit this flag",
    ),
];

/// Replaces clap's suggestions if a better one is known. `line` includes the program name.
pub(crate) fn with_hints(mut error: Error, command: Command, line: &[OsString]) -> Error {
    let hints = hints(&error, command, line);
    if hints.iter().any(|hint| ![MISSING_SEPARATOR, FURTHER_KEYS].contains(hint)) {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::SuggestedSubcommand);
    }
    if !hints.is_empty() {
        let hints = hints.into_iter().map(Into::into).collect();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(hints));
    }
    error
}

fn hints(error: &Error, command: Command, line: &[OsString]) -> Vec<&'static str> {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    if error.kind() == ErrorKind::InvalidSubcommand {
        return subcommand_hint(&context(ContextKind::InvalidSubcommand)).into_iter().collect();
    }
    let is_unknown = error.kind() == ErrorKind::UnknownArgument;
    if !is_unknown && error.kind() != ErrorKind::MissingRequiredArgument {
        return Vec::new();
    }
    let argument = context(ContextKind::InvalidArg);
    // Clap would suggest --token, which is the fencing token.
    if argument == "--token-file" {
        return vec!["to read the client secret from a file, use --secret-file FILE"];
    }
    let Ok(matches) = command.ignore_errors(true).try_get_matches_from(line) else { return Vec::new() };
    let Some(subcommand) = matches.subcommand_name() else { return Vec::new() };
    let hint = argument_hint(subcommand, &argument).filter(|_| is_unknown);
    // A word after the key either starts the command or was meant as another key.
    let is_stray_word = is_unknown && !argument.starts_with('-');
    let has_separator = line.iter().any(|word| word == "--");
    let syntax: &[_] = match subcommand {
        "hold" if is_stray_word && has_separator => &[MISSING_SEPARATOR, FURTHER_KEYS],
        "hold" | "elect" if is_stray_word || !has_separator => &[MISSING_SEPARATOR],
        _ => &[],
    };
    hint.into_iter().chain(syntax.iter().copied()).collect()
}

fn subcommand_hint(name: &str) -> Option<&'static str> {
    Some(match name {
        "unlock" => "to release a lock, use: ticketing release KEY --token TOKEN",
        "run" | "exec" => "to run a command under a lock, use: ticketing hold KEY -- COMMAND",
        "try-hold" | "try_hold" => "to skip a held lock, use: ticketing hold KEY --wait 0 -- COMMAND",
        "extend" | "refresh" | "adopt" => "to extend a lease, use: ticketing renew KEY --token TOKEN",
        "campaign" => "to run a command as a leader, use: ticketing elect NAME --value TEXT -- COMMAND",
        "watch" | "observe" => "to follow an election, use: ticketing leader NAME --watch",
        "list" => "to list the held locks, use: ticketing ls",
        _ => return None,
    })
}

fn argument_hint(subcommand: &str, argument: &str) -> Option<&'static str> {
    let is_flag = argument.starts_with('-');
    match (subcommand, argument) {
        ("acquire" | "renew", "--keep" | "--grace" | "--hold-at-least") => Some(
            "only `ticketing hold` has this flag; a detached lock lasts for its --lease, \
             which `ticketing renew` extends",
        ),
        ("acquire", _) if !is_flag => {
            Some("acquire takes one key and no command; use: ticketing hold KEY -- COMMAND")
        }
        ("release" | "renew", _) if !is_flag => Some("pass one key, and its token with --token TOKEN"),
        ("key-for", _) => Some("quote the name: ticketing key-for -- \"NAME\""),
        ("hold" | "acquire", _) | ("renew", "--ttl" | "--expire") => {
            FOREIGN_FLAGS.iter().find(|(flags, _)| flags.contains(&argument)).map(|(_, hint)| *hint)
        }
        _ => None,
    }
}
