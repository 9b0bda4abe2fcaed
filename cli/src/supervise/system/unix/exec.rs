//! Command lookup and `exec`.
//!
//! With a `pre_exec` hook, the standard library uses `execvp`, which runs a file without a
//! `#!` line through the shell. This module calls `execve` itself, so that such a file is
//! rejected with a hint.

#![allow(unsafe_code, reason = "calls libc between fork and exec")]

use std::collections::BTreeMap;
use std::env;
use std::ffi::{CString, OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::ptr;

use nix::libc::{c_char, execve};
use rustix::fs::{Access, access};

use crate::output::exit::Exit;
use crate::output::failure::Failure;
use crate::supervise::system::unix::shebang;

/// A null-terminated array of C strings.
struct CStringArray {
    /// Owns the memory that `pointers` refers to.
    _owned: Vec<CString>,
    pointers: Vec<*const c_char>,
}

// SAFETY: the pointers refer to memory that this value owns and never mutates.
unsafe impl Send for CStringArray {}
// SAFETY: as above.
unsafe impl Sync for CStringArray {}

impl CStringArray {
    fn new(strings: impl Iterator<Item = OsString>) -> io::Result<Self> {
        let owned =
            strings.map(|string| Ok(CString::new(string.into_vec())?)).collect::<io::Result<Vec<_>>>()?;
        let pointers = owned.iter().map(|string| string.as_ptr()).chain([ptr::null()]).collect();
        Ok(Self { _owned: owned, pointers })
    }
}

/// Candidate paths for a command, in shell lookup order.
fn candidates(name: &OsStr) -> Vec<PathBuf> {
    if name.as_bytes().contains(&b'/') {
        return vec![name.into()];
    }
    let path = env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    env::split_paths(&path).map(|dir| dir.join(name)).collect()
}

/// Whether the path is a file that this user can execute.
fn is_executable(path: &Path) -> bool {
    path.is_file() && access(path, Access::EXEC_OK).is_ok()
}

/// Looks up the command as a shell would, and fails with the shell's exit codes (126, 127).
pub(crate) fn find(words: &[OsString]) -> Result<Command, Failure> {
    let Some((name, arguments)) = words.split_first() else {
        return Err(Failure::new(Exit::Usage, "no command given"));
    };
    let fail = |exit, problem: &str, hint: &str| {
        Err(Failure::new(exit, format!("{}: {problem}; nothing was locked{hint}", name.display())))
    };
    let candidates = candidates(name);
    match candidates.iter().find(|path| is_executable(path)) {
        Some(path) => {
            if let Some(problem) = shebang::problem(path) {
                return fail(Exit::NotFound, &problem, "");
            }
        }
        None if candidates.iter().any(|path| path.is_file()) => {
            return fail(Exit::NotExecutable, "not executable", "; check its permissions (chmod +x)");
        }
        None => return fail(Exit::NotFound, "command not found", not_found_hint(name)),
    }
    let mut command = Command::new(name);
    command.args(arguments);
    Ok(command)
}

fn not_found_hint(name: &OsStr) -> &'static str {
    let bytes = name.as_bytes();
    if Path::new(name).is_file() {
        "; to run the file in the current directory, put ./ before its name"
    } else if bytes.starts_with(b"-") {
        "; options of ticketing belong before the `--`"
    } else if bytes.iter().any(|byte| b" =;|&<>$".contains(byte)) || name == "cd" || name == "source" {
        "; the command is not run by a shell, so use: -- sh -c 'COMMAND'"
    } else {
        ""
    }
}

/// Runs `before` in the child between fork and exec. If it fails, the command is not started.
///
/// # Safety
/// `before` runs after a fork, so it must be async-signal-safe. In particular, it must not allocate.
pub(crate) unsafe fn with_pre_exec(
    command: &mut Command,
    before: impl Fn() -> io::Result<()> + Send + Sync + 'static,
) -> io::Result<()> {
    let name = command.get_program().to_owned();
    let path =
        candidates(&name).into_iter().find(|path| is_executable(path)).ok_or(io::ErrorKind::NotFound)?;
    let path = CString::new(path.into_os_string().into_vec())?;
    let arguments = CStringArray::new([name].into_iter().chain(command.get_args().map(OsStr::to_owned)))?;
    let mut variables = env::vars_os().collect::<BTreeMap<_, _>>();
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => variables.insert(name.to_owned(), value.to_owned()),
            None => variables.remove(name),
        };
    }
    let variables = variables.into_iter().map(|(mut name, value)| {
        name.push("=");
        name.push(value);
        name
    });
    let variables = CStringArray::new(variables)?;
    let exec = move || {
        before()?;
        let (arguments, variables) = (&arguments, &variables);
        // SAFETY: the path and both arrays are null-terminated and outlive the call, which returns
        // only on failure.
        unsafe { execve(path.as_ptr(), arguments.pointers.as_ptr(), variables.pointers.as_ptr()) };
        Err(io::Error::last_os_error())
    };
    // SAFETY: the closure makes one async-signal-safe system call, and the caller guarantees the
    // safety of `before`.
    unsafe { command.pre_exec(exec) };
    Ok(())
}
