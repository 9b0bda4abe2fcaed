//! What the process is asked to do.

use std::path::Path;

use clap::builder::Resettable;
use clap::{ArgMatches, Error, FromArgMatches as _};
use ticketing_inputs::arguments;

use super::command::{Command, Operation, Page};
use super::command_line::{CommandLine, command};
use super::environment::Secrets;
use super::error::ConfigError;
use super::options::Options;
use super::page::settings_page;
use super::paths::{Resolved, resolve};
use super::resources::Resources;
use super::server::Config;
use super::sizing::fit;

/// What the command line asks for.
#[derive(Debug)]
pub enum Invocation {
    /// Serve.
    Serve(Box<Config>),
    /// Do this and end.
    Operate(Operation),
    /// Print this page and end.
    Print(String),
}

/// Where the settings of a server came from, which its [`Config`] does not record.
#[derive(Debug, Default)]
pub struct Sources {
    explicit: Options,
    paths: Vec<Resolved>,
}

impl Sources {
    /// Logs the absolute path of every file and directory, with a warning for each ambiguous one.
    pub fn log_paths(&self) {
        self.paths.iter().for_each(Resolved::log);
    }

    /// Lowers the default limits in `config` to what `resources` can sustain, and logs them. Warns about
    /// explicit limits that exceed the resources.
    pub fn fit_limits(&self, config: &mut Config, resources: Resources) {
        fit(config, &self.explicit, resources);
    }
}

/// Reads the command line, the environment and the file that they name.
/// `--help`, `--version` and a command line that makes no sense end the process.
///
/// # Errors
/// [`ConfigError`] says which setting is wrong and what to do about it.
pub fn invocation() -> Result<Invocation, ConfigError> {
    let (invocation, sources) = invocation_with_sources()?;
    sources.log_paths();
    Ok(invocation)
}

/// Like [`invocation`], but logs nothing, for a caller that configures logging from the result.
///
/// # Errors
/// As for [`invocation`].
pub fn invocation_with_sources() -> Result<(Invocation, Sources), ConfigError> {
    let matches = matches().unwrap_or_else(|error| error.exit());
    let line = CommandLine::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let operation = match line.command {
        Some(Command::Docs { page: Page::Settings }) => {
            return Ok((Invocation::Print(settings_page()), Sources::default()));
        }
        Some(Command::Init(args)) => {
            let path = args.config.as_deref().or(line.config.as_deref());
            // This command opens no directory, so their paths need not be valid from here.
            let mut file = Options { data_dir: None, state_dir: None, ..read(path)? };
            resolve(&mut file, path, &Options::default())?;
            Some(Operation::init(args, file, Secrets::read())?)
        }
        Some(Command::Status(args)) => Some(Operation::status(args)),
        Some(Command::Replace(args)) => Some(Operation::replace(args)),
        Some(Command::Transfer(args)) => Some(Operation::transfer(args)),
        Some(Command::FinishUpgrade(args)) => Some(Operation::finish_upgrade(args)),
        Some(Command::Dev(args)) => Some(Operation::dev(args)),
        None => None,
    };
    if let Some(operation) = operation {
        return Ok((Invocation::Operate(operation), Sources::default()));
    }
    let (mut flags, mut file) = (line.options, read(line.config.as_deref())?);
    let mut paths = resolve(&mut flags, None, &Options::default())?;
    paths.extend(resolve(&mut file, line.config.as_deref(), &flags)?);
    let explicit = flags.or(file);
    let config = Config::new(explicit.clone(), Secrets::read())?;
    Ok((Invocation::Serve(Box::new(config)), Sources { explicit, paths }))
}

/// A command beside serving does not read the variables of the server's own settings: what is wrong with one
/// that it does not use, or uses in another way, is no reason to refuse it.
fn matches() -> Result<ArgMatches, Error> {
    let without_variables =
        command().mut_args(|arg| if arg.get_id() == "config" { arg } else { arg.env(Resettable::Reset) });
    let found = arguments(without_variables, std::env::args_os());
    if found.as_ref().is_ok_and(|found| found.subcommand().is_some()) {
        return found;
    }
    arguments(command(), std::env::args_os()).map_err(|error| match found {
        // Help shows the variables, too.
        Err(first) if first.use_stderr() => first,
        _ => error,
    })
}

/// The settings of the file, if one is named.
fn read(file: Option<&Path>) -> Result<Options, ConfigError> {
    file.map(Options::read).transpose().map(Option::unwrap_or_default)
}
