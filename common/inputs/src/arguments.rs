//! Command lines of which each setting may also come from the environment.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, Error};

use crate::older_names::only_older;

/// Reads a command line, and what the environment of this process adds to it.
///
/// # Errors
/// As clap has them, with the name of the variable where one is to blame. A variable that is set to
/// nothing is an error, and not the same as none: it was meant to hold something.
pub fn arguments(command: Command, line: impl IntoIterator<Item = OsString>) -> Result<ArgMatches, Error> {
    let mut command = command.mut_args(by_its_older_name);
    command.build();
    let found = match command.clone().try_get_matches_from(line) {
        Ok(found) => found,
        Err(error) => return Err(name_the_variable(&mut command, error)),
    };
    let empty = empty_variable(&command, &found);
    empty.map_or(Ok(found), |name| Err(is_empty(&mut command, &name)))
}

/// The argument, with the variable by which it is set in this environment.
fn by_its_older_name(argument: Arg) -> Arg {
    let is_set = |name: &str| std::env::var_os(name).is_some();
    match variable(&argument).and_then(|name| only_older(&name, is_set)) {
        Some(older) => argument.env(older),
        None => argument,
    }
}

fn is_empty(command: &mut Command, variable: &str) -> Error {
    let problem = format!("the environment variable {variable} is empty: give it a value, or unset it");
    command.error(ErrorKind::InvalidValue, problem)
}

/// Clap names only the flag that could have given the value.
fn name_the_variable(command: &mut Command, mut error: Error) -> Error {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else { return error };
    let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue) else { return error };
    let all = command.get_subcommands().chain([&*command]).flat_map(Command::get_arguments);
    // A subcommand may have a flag of the same name that no variable gives.
    let variable = all.filter(|argument| argument.to_string() == *flag).find_map(variable);
    let Some(variable) = variable.filter(|name| std::env::var(name).is_ok_and(|set| set == *value)) else {
        return error;
    };
    if value.is_empty() {
        return is_empty(command, &variable);
    }
    let flag = format!("{flag}', given by '{variable}");
    error.insert(ContextKind::InvalidArg, ContextValue::String(flag));
    error
}

fn variable(argument: &Arg) -> Option<String> {
    argument.get_env()?.to_str().map(str::to_owned)
}

/// The first variable that gave a setting of this command, or of its subcommand, and is empty.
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
