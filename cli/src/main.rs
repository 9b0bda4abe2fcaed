//! `ticketing`: the command-line client of the lock service.
//!
//! Each directory imports only those after it: `commands`, `admin`, `supervise`, `client`, `args`, `output`.

mod admin;
mod args;
mod client;
mod commands;
mod output;
mod runtime;
mod supervise;

use std::io::{ErrorKind, Write as _};
use std::process::ExitCode;

use clap::CommandFactory as _;
use ticketing_inputs::{arguments, unquoted_variables};

use crate::admin::{forced_releases, history, locks, password, status, top};
use crate::args::{Acquire, Cli, Command, with_hints};
use crate::commands::{acquire, bench, elect, generate, hold, key_for, leader, ping, release, renew};
use crate::output::Format;
use crate::output::exit::Exit;
use crate::supervise::system::guard;
#[cfg(unix)]
use crate::supervise::system::{relay, signals};

fn main() -> ExitCode {
    // Internal entry points, deliberately absent from the clap definition.
    if std::env::args_os().nth(1).is_some_and(|first| first == guard::ARGUMENT) {
        guard::run();
        return ExitCode::SUCCESS;
    }
    #[cfg(unix)]
    if std::env::args_os().nth(1).is_some_and(|first| first == relay::ARGUMENT) {
        let _ = relay::run();
        return ExitCode::SUCCESS;
    }
    let line = std::env::args_os().collect::<Vec<_>>();
    let command = Cli::command();
    for (name, value) in unquoted_variables(&command) {
        // SAFETY: no other thread has started yet.
        #[allow(unsafe_code, reason = "clap reads variables only from the environment")]
        unsafe {
            std::env::set_var(name, value);
        };
    }
    let matches = arguments(command, line.clone()).map_err(|error| with_hints(error, Cli::command(), &line));
    let cli = match matches.and_then(|matches| Cli::read(&matches)) {
        Ok(cli) => cli,
        Err(error) => {
            // clap also returns `--help` and `--version` as errors.
            let printed = error.print().and_then(|()| std::io::stdout().flush());
            return match printed {
                _ if error.use_stderr() => Exit::Usage.code().into(),
                Err(problem) if problem.kind() != ErrorKind::BrokenPipe => Exit::System.code().into(),
                _ => ExitCode::SUCCESS,
            };
        }
    };
    output::log::start(cli.output.verbose);
    let code = run(&cli);
    #[cfg(unix)]
    signals::reraise_interrupt(code);
    // Windows exit codes can exceed 255.
    u8::try_from(code).map_or_else(|_| std::process::exit(code), ExitCode::from)
}

/// Runs the subcommand. Returns the exit code.
fn run(cli: &Cli) -> i32 {
    // Here stdout belongs to the child command or carries a single word, so JSON requires an
    // explicit `--json`.
    let is_stdout_reserved = matches!(
        cli.command,
        Command::Hold(_)
            | Command::Elect(_)
            | Command::KeyFor(_)
            | Command::AdminPassword
            | Command::Acquire(Acquire { token_only: true, .. })
    );
    let format = Format::choose(cli.output.json, is_stdout_reserved || cli.output.human);
    #[cfg(unix)]
    if !matches!(cli.command, Command::Hold(_) | Command::Elect(_) | Command::Acquire(_))
        && let Err(error) = signals::exit_on_stop_as_pid_1()
    {
        tracing::warn!(%error, "cannot install signal handlers");
    }
    let result = match &cli.command {
        Command::Hold(hold) => return hold::run(hold, &cli.connection, format),
        Command::Elect(elect) => return elect::run(elect, &cli.connection, format),
        Command::Acquire(acquire) => acquire::acquire(acquire, &cli.connection, format),
        Command::Renew(renew) => renew::run(renew, &cli.connection, format),
        Command::Release(release) if release.force => locks::release(release, format),
        Command::Release(release) => release::run(release, &cli.connection, format),
        Command::Leader(leader) => leader::run(leader, &cli.connection, format),
        Command::KeyFor(key_for) => key_for::run(key_for, format),
        Command::Ls(ls) => locks::list(ls, format),
        Command::Show(show) => locks::show(show, format),
        Command::History(args) => history::run(args, format),
        Command::ForcedReleases(releases) => forced_releases::run(releases, format),
        Command::Status(status) => status::run(status, format),
        Command::Top(top) => top::run(top, format),
        Command::AdminPassword => password::run(&cli.connection, format),
        Command::Ping(ping) => ping::run(ping, &cli.connection, format),
        Command::Bench(bench) => bench::run(bench, &cli.connection, format),
        Command::Completions(completions) => generate::completions(completions),
        Command::Man(man) => generate::man(man),
    };
    let code = result.unwrap_or_else(|failure| {
        if !matches!(&cli.command, Command::Acquire(acquire) if acquire.request.quiet && failure.is_timeout())
        {
            failure.report(format);
        }
        failure.code
    });
    code.into()
}
