//! The default client name that servers show to operators.

use std::env;
use std::ffi::OsString;
use std::path::Path;
use std::sync::LazyLock;

/// Interpreters, for which the script name is more useful than the program name.
const INTERPRETERS: [&str; 5] = ["python", "node", "ruby", "java", "php"];

/// Returns `program@host`, such as `payroll.py@db3`.
pub(crate) fn default_name() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        let program = program(env::args_os(), Path::exists).unwrap_or_default();
        format!("{program}@{}", gethostname::gethostname().to_string_lossy())
    });
    &NAME
}

/// Returns the name of the program, or of the script if the program is an interpreter. Other arguments may
/// contain secrets and are never returned.
fn program(mut arguments: impl Iterator<Item = OsString>, exists: impl Fn(&Path) -> bool) -> Option<String> {
    let name = |path: &Path| Some(path.file_name()?.to_string_lossy().into_owned());
    let program = name(Path::new(&arguments.next()?))?;
    if !INTERPRETERS.iter().any(|interpreter| program.starts_with(interpreter)) {
        return Some(program);
    }
    while let Some(argument) = arguments.next() {
        let path = Path::new(&argument);
        match argument.to_str() {
            Some("-m") => return arguments.next()?.into_string().ok(),
            // The next argument is inline code.
            Some("-p" | "-r" | "--eval" | "--print" | "-") => break,
            // Combined short options, as in `python3 -uc`.
            Some(option)
                if !option.starts_with("--") && option.starts_with('-') && option.ends_with(['c', 'e']) =>
            {
                break;
            }
            Some(option) if option.starts_with('-') => {}
            _ if exists(path) => return name(path),
            // An option value.
            _ => {}
        }
    }
    Some(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interpreters_are_named_after_their_script() {
        for (line, expected) in [
            ("/usr/bin/seat-sale --secret x", "seat-sale"),
            ("/usr/bin/python3.12 -X dev /srv/payroll.py secret", "payroll.py"),
            ("python3 -m celery worker", "celery"),
            ("node --inspect /srv/app.js", "app.js"),
            ("python3 -c secret /srv/payroll.py", "python3"),
            ("python3 -uc secret /srv/payroll.py", "python3"),
            ("ruby", "ruby"),
        ] {
            let found = program(line.split(' ').map(OsString::from), |path| path.starts_with("/srv"));
            assert_eq!(found.as_deref(), Some(expected), "{line}");
        }
        assert_eq!(program(std::iter::empty(), |_| false), None);
        assert!(default_name().contains('@'));
    }
}
