//! Generates completion scripts and man pages from the clap definition.

use std::io::{self, ErrorKind, Write as _};
use std::path::Path;
use std::{fs, iter};

use clap::{Command, CommandFactory as _};
use clap_mangen::Man;

use crate::args::{self, Cli, Completions};
use crate::output::exit::Exit;
use crate::output::failure::Failure;

/// Prints a completion script. Returns the exit code.
pub(crate) fn completions(args: &Completions) -> Result<u8, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "ticketing", &mut script);
    to_stdout(&script)
}

/// Prints or writes man pages. Returns the exit code.
pub(crate) fn man(args: &args::Man) -> Result<u8, Failure> {
    let mut command = Cli::command();
    command.build();
    if let Some(dir) = &args.dir {
        let what = format!("--dir {}", dir.display());
        write_all(&command, dir).map_err(|error| Failure::system(&what, error))?;
        return Ok(0);
    }
    if let Some(name) = &args.page {
        let Some(page) = command.find_subcommand(name) else {
            return Err(Failure::new(Exit::Usage, format!("unknown command {name:?}; see ticketing --help")));
        };
        command = page.clone();
    }
    let text = render(command).map_err(|error| Failure::system("cannot render the man page", error))?;
    to_stdout(&text)
}

/// Builds a page with the program name as its source (the default for `hold` would be "hold") and
/// with the usage line of `--help`, which shows values and the `--` separator.
fn page(mut command: Command) -> Man {
    let usage = command.render_usage().to_string();
    let usage = usage.strip_prefix("Usage: ").unwrap_or(&usage).to_owned();
    let command = command.override_usage(usage);
    Man::new(command).source(concat!("ticketing ", env!("CARGO_PKG_VERSION"))).manual("Ticketing")
}

/// Renders a page. That of `hold` also has sections that are too long for `--help`.
fn render(command: Command) -> io::Result<Vec<u8>> {
    let sections = if command.get_name() == "hold" { include_str!("hold.roff") } else { "" };
    let mut text = Vec::new();
    page(command).render(&mut text)?;
    text.extend(sections.bytes());
    Ok(text)
}

fn write_all(command: &Command, dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let others = command.get_subcommands().filter(|command| command.get_name() != "help");
    for command in iter::once(command).chain(others) {
        fs::write(dir.join(page(command.clone()).get_filename()), render(command.clone())?)?;
    }
    Ok(())
}

fn to_stdout(bytes: &[u8]) -> Result<u8, Failure> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        // The reader exited early, as `head` does.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(0),
        result => result.map(|()| 0).map_err(|error| Failure::system("cannot write to stdout", error)),
    }
}
