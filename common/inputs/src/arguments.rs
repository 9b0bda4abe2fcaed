//! Command-line parsing where any option may also come from an environment variable.

use std::ffi::OsString;
use std::path::Path;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, Error};

use crate::env_file::{unquote, without_comment};
use crate::secret_path::{is_path, names_secret_file};
use crate::variables::check_removed_variables;

/// Parses a command line together with the environment of this process.
///
/// # Errors
/// Returns clap's errors, naming the environment variable if it supplied the invalid value. An
/// empty variable is an error rather than treated as unset, because it was probably meant to have a
/// value. So is a variable that no longer exists.
pub fn arguments(
    mut command: Command,
    line: impl IntoIterator<Item = OsString>,
) -> Result<ArgMatches, Error> {
    command = without_secrets_in_help(command);
    command.build();
    let line = line.into_iter().collect::<Vec<_>>();
    let found = match command.clone().try_get_matches_from(&line) {
        Ok(found) => found,
        Err(error) => {
            let error = without_file_contents(&mut command, &line, error);
            return Err(without_credentials(with_variable_name(&mut command, error)));
        }
    };
    check_removed_variables(std::env::vars_os())
        .map_err(|removed| command.error(ErrorKind::InvalidValue, removed))?;
    let empty = empty_variable(&command, &found);
    empty.map_or(Ok(found), |name| Err(empty_variable_error(&mut command, &name)))
}

/// Returns each variable of `command` or its subcommands that an env file has left with quotes, surrounding whitespace or
/// a comment, with the value that was meant. Set them before calling [`arguments`]: clap reads the environment itself.
///
/// A path that exists as written is not returned, because a server may have stored data there.
#[must_use]
pub fn unquoted_variables(command: &Command) -> Vec<(String, String)> {
    let own = command.get_arguments().filter_map(|argument| {
        let name = variable(argument)?;
        let written = std::env::var(&name).ok()?;
        let is_path =
            argument.get_value_names().is_some_and(|it| it.iter().any(|it| it == "FILE" || it == "DIR"));
        // These can contain ` #`. In a list of key prefixes, `#` may start the next one.
        let is_text = is_path
            || name == "TICKETING_CLIENT_NAME"
            || name == "TICKETING_EVENT_LOG_PREFIX" && !written.contains(" # ");
        let meant = unquote(if is_text { &written } else { without_comment(&written) });
        let is_kept = meant == written || meant.is_empty() || is_path && Path::new(&written).exists();
        (!is_kept).then(|| (name, meant.to_owned()))
    });
    own.chain(command.get_subcommands().flat_map(unquoted_variables)).collect()
}

fn empty_variable_error(command: &mut Command, variable: &str) -> Error {
    let problem = format!("the environment variable {variable} is empty: give it a value, or unset it");
    command.error(ErrorKind::InvalidValue, problem)
}

/// Adds the variable's name to an error. Clap names only the corresponding flag.
fn with_variable_name(command: &mut Command, mut error: Error) -> Error {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else { return error };
    let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue) else { return error };
    let all = command.get_subcommands().chain([&*command]).flat_map(Command::get_arguments);
    // A subcommand may have a flag with the same name and no environment variable.
    let variable = all.filter(|argument| argument.to_string() == *flag).find_map(variable);
    let Some(variable) = variable.filter(|name| std::env::var(name).is_ok_and(|set| set == *value)) else {
        return error;
    };
    if value.is_empty() {
        return empty_variable_error(command, &variable);
    }
    let flag = format!("{flag}', given by '{variable}");
    error.insert(ContextKind::InvalidArg, ContextValue::String(flag));
    error
}

/// The help shows the current value of each variable.
fn without_secrets_in_help(command: Command) -> Command {
    let hide = |argument: Arg| {
        if argument
            .get_env()
            .and_then(|name| name.to_str())
            .is_some_and(|name| names_secret_file(&name.to_lowercase()))
        {
            argument.hide_env_values(true)
        } else {
            argument
        }
    };
    command.mut_args(hide).mut_subcommands(without_secrets_in_help)
}

/// Clap takes a PEM key for an unknown flag, or a second secret for a subcommand, and prints it.
fn without_file_contents(command: &mut Command, line: &[OsString], error: Error) -> Error {
    let is_flag = |text: &str| {
        text.starts_with("--") && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')
    };
    let is_typo = matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::String(it)) if is_flag(it));
    let is_unexpected =
        !is_typo && matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand);
    let misused = line.iter().zip(line.iter().skip(1)).find_map(|(flag, value)| {
        flag.to_str()
            .filter(|flag| flag.starts_with("--") && names_secret_file(flag) && !is_path(Path::new(value)))
    });
    match misused {
        Some(flag) if is_unexpected => command
            .error(ErrorKind::InvalidValue, format!("{flag} needs the path of a file, not its contents")),
        Some(_) | None => error,
    }
}

/// Clap prints an invalid value, which may be a URL with a password.
fn without_credentials(mut error: Error) -> Error {
    if let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue)
        && let Some((credentials, host)) = value.rsplit_once('@')
        && credentials.contains(':')
        // A member list has the same punctuation.
        && !error.get(ContextKind::InvalidArg).is_some_and(|flag| flag.to_string().starts_with("--cluster "))
    {
        error.insert(ContextKind::InvalidValue, ContextValue::String(format!("***@{host}")));
    }
    error
}

fn variable(argument: &Arg) -> Option<String> {
    argument.get_env()?.to_str().map(str::to_owned)
}

/// Returns the first empty variable that supplied an option of this command or its subcommand.
fn empty_variable(command: &Command, found: &ArgMatches) -> Option<String> {
    let is_empty = |argument: &&Arg| {
        let id = argument.get_id().as_str();
        found.value_source(id) == Some(ValueSource::EnvVariable)
            && found.get_raw(id).is_some_and(|mut values| values.all(std::ffi::OsStr::is_empty))
    };
    let mut own = command.get_arguments().filter(|argument| argument.get_env().is_some());
    own.find(is_empty).and_then(variable).or_else(|| {
        let (name, found) = found.subcommand()?;
        empty_variable(command.find_subcommand(name)?, found)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_url::AdminUrl;

    #[test]
    fn errors_show_a_whole_member_list() {
        let command =
            Command::new("test").arg(Arg::new("cluster").long("cluster").value_parser(str::parse::<u8>));
        let error =
            arguments(command, ["test".into(), "--cluster=a=h:1@h:2".into()]).unwrap_err().to_string();
        assert!(error.contains("'a=h:1@h:2'"), "{error}");
    }

    #[test]
    fn errors_omit_the_password_in_a_url() {
        let command = Command::new("test").arg(Arg::new("admin").value_parser(str::parse::<AdminUrl>));
        for url in ["https://user:hunter2@host", "tcp://:@hunter2@host", "user:hunter2@host:1"] {
            let error = arguments(command.clone(), ["test".into(), url.into()]).unwrap_err().to_string();
            assert!(error.contains("'***@host") && !error.contains("hunter2"), "{error}");
        }
    }
}
