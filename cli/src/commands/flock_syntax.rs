//! Warns of a command that has been parsed as keys.
//!
//! `flock`, `etcdctl lock` and `consul lock` take `KEY COMMAND`. Here that is a usage error, unless the command has a `--`
//! of its own: `hold deploy kubectl exec web -- touch x` locks four keys, and runs `touch` on the local host.
//!
//! Those keys are valid, so this only warns. It is not enough that the second key names a program, because ordinary keys
//! such as `test`, `users` and `install` do too.

use std::path::Path;

use crate::output;
use crate::supervise::system::exec;

/// Prints a warning if the keys after the first look like the start of a command.
pub(super) fn warn(keys: &[String]) {
    let keys: Vec<_> = keys.iter().map(String::as_str).collect();
    let [key, program, arguments @ ..] = keys.as_slice() else { return };
    let is_program = |name: &str| exec::find(&[name.into()]).is_ok();
    let is_script = |name: &str| (name.starts_with('.') || Path::new(name).has_root()) && is_program(name);
    // A list of paths is not a command, even if the files are executable.
    if is_script(program) && !is_script(key)
        || is_launcher(program, arguments, is_program) && is_program(program)
    {
        output::note(&format!(
            "warning: {program:?} is locked as a key, and is not run; to run it, put `--` before it; if it is a key, \
             list it first"
        ));
    }
}

/// Whether these words start a command that passes its own arguments on after a `--`.
///
/// Names such as `ssh` and `sudo` are plausible keys too, so the next word must also fit the command.
fn is_launcher(program: &str, arguments: &[&str], is_program: impl Fn(&str) -> bool) -> bool {
    match (program, arguments) {
        (_, ["exec", ..])
        | ("kubectl" | "oc" | "npx", [_, ..])
        | (
            "docker" | "podman" | "cargo" | "npm" | "pnpm" | "yarn" | "uv" | "poetry",
            ["run" | "compose", ..],
        ) => true,
        ("sudo" | "doas" | "nohup" | "xargs", [command, ..]) => is_program(command),
        ("ssh", [host, ..]) => host.contains(['@', '.']),
        _ => false,
    }
}
