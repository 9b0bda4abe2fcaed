//! Diagnoses a script whose `#!` line cannot work. `execve` reports only "No such file or directory".

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// Linux reads this much of a script to find its interpreter.
const MAX_LINE_BYTES: u64 = 256;

/// Describes why the script's interpreter will not be found. `None` if the file may be executable.
pub(crate) fn problem(script: &Path) -> Option<String> {
    let mut start = Vec::new();
    File::open(script).ok()?.take(MAX_LINE_BYTES).read_to_end(&mut start).ok()?;
    let line = start.strip_prefix(b"#!")?;
    let (line, _) = line.split_at(line.iter().position(|byte| *byte == b'\n')?);
    let mut words = line.split(|byte| b" \t".contains(byte)).filter(|word| !word.is_empty());
    let path = words.next()?;
    // Some interpreters accept a carriage return after their options, but it is never part of their name.
    let name =
        if path.ends_with(b"/env") { words.next().filter(|word| !word.starts_with(b"-")) } else { None };
    if name.unwrap_or(path).ends_with(b"\r") {
        return Some(
            "its #! line has a Windows line ending (CRLF); convert the file with dos2unix".to_owned(),
        );
    }
    let path = Path::new(OsStr::from_bytes(path));
    matches!(path.try_exists(), Ok(false))
        .then(|| format!("the interpreter {path:?} in its #! line does not exist"))
}
