//! Turns the command line, the environment and the config file into an [`Invocation`].

use std::path::Path;

use clap::builder::Resettable;
use clap::{ArgMatches, Error, FromArgMatches as _};
use ticketing_inputs::arguments;

use super::command::{Command, Operation, Page};
use super::command_line::{CommandLine, command};
use super::environment::Secrets;
use super::error::ConfigError;
use super::extended::ExtendedOptions;
use super::options::Options;
use super::page::settings_page;
use super::paths::{Resolved, resolve};
use super::resources::Resources;
use super::server::Config;
use super::sizing::fit;

/// The action that the command line selects.
#[derive(Debug)]
pub enum Invocation {
    /// Run a server.
    Serve(Box<Config>),
    /// Run a subcommand and exit.
    Operate(Operation),
    /// Print this page and exit.
    Print(String),
}

/// Details of the command line that an [`Invocation`] does not record, such as where each setting came from.
#[derive(Debug, Default)]
pub struct Sources {
    explicit: Options,
    extended: ExtendedOptions,
    paths: Vec<Resolved>,
    /// Kept here because [`Operation`] and its settings are exhaustive, so they cannot be extended.
    forces_init: bool,
}

impl Sources {
    /// Whether an [`Operation::Init`] was requested with `--force`.
    #[must_use]
    pub const fn forces_init(&self) -> bool {
        self.forces_init
    }

    /// Logs the absolute path of every file and directory, with a warning for each ambiguous one.
    pub fn log_paths(&self) {
        self.paths.iter().for_each(Resolved::log);
    }

    /// Lowers the default limits in `config` to what `resources` can sustain, and logs them. Warns about
    /// explicit limits that exceed the resources.
    pub fn fit_limits(&self, config: &mut Config, resources: Resources) {
        fit(config, &self.explicit, self.extended, resources);
    }
}

/// Reads the command line, the environment and the config file. Exits the process on `--help`,
/// `--version` or a usage error.
///
/// `init --force` is returned as a plain [`Operation::Init`]; [`invocation_with_sources`] reports the flag.
///
/// # Errors
/// [`ConfigError`] names the invalid setting and the fix.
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
    let forces_init = matches!(&line.command, Some(Command::Init(args)) if args.force);
    let operation = match line.command {
        Some(Command::Docs { page: Page::Settings }) => {
            return Ok((Invocation::Print(settings_page()), Sources::default()));
        }
        Some(Command::Init(args)) => {
            let path = args.config.as_deref().or(line.config.as_deref());
            // This command opens no directory, so their paths need not be valid from here.
            let mut file = Options { data_dir: None, state_dir: None, ..read(path)?.0 };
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
        return Ok((Invocation::Operate(operation), Sources { forces_init, ..Sources::default() }));
    }
    let (mut flags, (mut file, extended)) = (line.options, read(line.config.as_deref())?);
    let mut paths = resolve(&mut flags, None, &Options::default())?;
    paths.extend(resolve(&mut file, line.config.as_deref(), &flags)?);
    let (explicit, extended) = (flags.or(file), line.extended.or(extended));
    let config = Config::with_extended(explicit.clone(), extended, Secrets::read())?;
    Ok((Invocation::Serve(Box::new(config)), Sources { explicit, extended, paths, forces_init }))
}

/// Subcommands ignore the server's environment variables, so they do not fail on a variable that
/// they do not use, or that they interpret differently.
fn matches() -> Result<ArgMatches, Error> {
    let without_variables =
        command().mut_args(|arg| if arg.get_id() == "config" { arg } else { arg.env(Resettable::Reset) });
    let found = arguments(without_variables, std::env::args_os());
    if found.as_ref().is_ok_and(|found| found.subcommand().is_some()) {
        return found;
    }
    arguments(command(), std::env::args_os()).map_err(|error| match found {
        // Help must list the variables too.
        Err(first) if first.use_stderr() => first,
        _ => error,
    })
}

/// Reads the config file, if there is one.
fn read(file: Option<&Path>) -> Result<(Options, ExtendedOptions), ConfigError> {
    file.map(super::file::read).transpose().map(Option::unwrap_or_default)
}
