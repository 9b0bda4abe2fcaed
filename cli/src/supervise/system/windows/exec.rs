//! Command lookup.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use crate::output::exit::Exit;
use crate::output::failure::Failure;

/// Looks up the command as a shell would. The `.exe` or `.cmd` extension is optional.
pub(crate) fn find(words: &[OsString]) -> Result<Command, Failure> {
    let Some((name, arguments)) = words.split_first() else {
        return Err(Failure::new(Exit::Usage, "no command given"));
    };
    let program = which::which(name).map_err(|_| {
        let name = Path::new(name).display();
        let hint = "run shell built-ins through the shell, as in cmd /c dir";
        Failure::new(Exit::NotFound, format!("{name}: command not found; nothing was locked; {hint}"))
    })?;
    let mut command = Command::new(program);
    command.args(arguments);
    Ok(command)
}
