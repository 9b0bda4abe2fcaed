//! Detects environment variables that are named after a flag without an environment
//! equivalent, such as `TICKETING_LEASE=120`, so that the user is warned that they have no effect.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use ticketing_inputs::{CLIENT_VARIABLES, SERVER_VARIABLES};

/// The help heading of the flags whose variables the client reads and checks.
pub(super) const CONNECTION_HEADING: &str = "Connection";

/// Words that are ignored when comparing a variable name with a flag name.
const FILLERS: [&str; 6] = ["ENABLE", "ENABLED", "SECONDS", "SECS", "SERVER", "USE"];

/// Values that disable a switch. That is the default, so they need no warning.
const OFF: [&str; 4] = ["0", "false", "no", "off"];

/// An environment variable that has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IgnoredVariable {
    variable: String,
    /// The flag that the user probably meant, without leading dashes.
    flag: String,
}

impl std::fmt::Display for IgnoredVariable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { variable, flag } = self;
        write!(f, "the environment variable {variable} has no effect; use the flag --{flag}")
    }
}

/// Finds variables that are named after a flag which this subcommand accepts but was not given.
/// `command` must be built.
pub(crate) fn find_ignored(
    command: &Command,
    matches: &ArgMatches,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Vec<IgnoredVariable> {
    let flags = missing_flags(command, matches);
    let mut ignored = Vec::new();
    for (variable, value) in environment {
        let variable = ticketing_inputs::canonical_name(variable);
        let (Some(variable), value) = (variable.to_str(), value.to_string_lossy()) else { continue };
        let Some(own) = variable.strip_prefix("TICKETING_") else { continue };
        if value.is_empty() || CLIENT_VARIABLES.iter().chain(SERVER_VARIABLES).any(|known| *known == variable)
        {
            continue;
        }
        let is_meant = |(flag, is_switch): &&(&str, bool)| {
            words(&flag.to_uppercase().replace('-', "_")) == words(&own.to_uppercase())
                && !(*is_switch && OFF.iter().any(|off| value.eq_ignore_ascii_case(off)))
        };
        if let Some((flag, _)) = flags.iter().find(is_meant) {
            ignored.push(IgnoredVariable { variable: variable.to_owned(), flag: (*flag).to_owned() });
        }
    }
    ignored.sort_by(|one, other| one.variable.cmp(&other.variable));
    ignored
}

/// Returns the flags that have no environment variable and were not given, and whether each is a switch.
fn missing_flags<'a>(command: &'a Command, matches: &ArgMatches) -> Vec<(&'a str, bool)> {
    let is_missing = |arg: &&Arg| {
        let is_help = matches!(
            arg.get_action(),
            ArgAction::Help | ArgAction::HelpShort | ArgAction::HelpLong | ArgAction::Version
        );
        arg.get_env().is_none()
            && arg.get_help_heading() != Some(CONNECTION_HEADING)
            && !is_help
            && matches.value_source(arg.get_id().as_str()) != Some(ValueSource::CommandLine)
    };
    let own = command.get_arguments().filter(is_missing);
    let mut flags =
        own.filter_map(|arg| Some((arg.get_long()?, !arg.get_action().takes_values()))).collect::<Vec<_>>();
    if let Some((name, matches)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        flags.extend(missing_flags(command, matches));
    }
    flags
}

fn words(name: &str) -> BTreeSet<String> {
    name.split('_').filter(|word| !FILLERS.contains(word)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Cli;

    fn suggested_flag(line: &str, variable: &str, value: &str) -> Option<String> {
        let mut command = Cli::command();
        command.build();
        let matches = command.clone().get_matches_from(line.split(' '));
        let ignored = find_ignored(&command, &matches, [(variable.into(), value.into())]);
        assert!(ignored.len() < 2, "{ignored:?}");
        ignored.into_iter().next().map(|ignored| ignored.flag)
    }

    #[test]
    fn variables_named_after_flags_are_detected() {
        let hold = "ticketing hold k -- true";
        for (line, variable, value, flag) in [
            (hold, "TICKETING_SHARED", "1", Some("shared")),
            (hold, "TICKETING_USE_SHARED", "yes", Some("shared")),
            (hold, "TICKETING_SHARED", "False", None),
            (hold, "TICKETING_LEASE_SECS", "120", Some("lease")),
            // The client reads these.
            (hold, "TICKETING_TLS", "1", None),
            (hold, "TICKETING_TLS_NAME", "locks", None),
            (hold, "TICKETING_LEASE", "120", Some("lease")),
            (hold, "TICKETING_MIN_REMAINING", "0", Some("min-remaining")),
            ("ticketing hold k --lease 9 -- true", "TICKETING_LEASE", "120", None),
            // A flag of another subcommand.
            ("ticketing ping", "TICKETING_LEASE", "120", None),
            ("ticketing release k --token 7", "TICKETING_TOKEN", "7", None),
            // Commonly set by container images.
            (hold, "TICKETING_VERSION", "1.2", None),
            (hold, "TICKETING_HELP", "1", None),
            (hold, "TICKETING_SERVER", "locks:5225", None),
            (hold, "TICKETING_NAME", "shop", None),
            (hold, "TICKETING_LEASE", "", None),
        ] {
            assert_eq!(suggested_flag(line, variable, value).as_deref(), flag, "{line}: {variable}={value}");
        }
    }
}
