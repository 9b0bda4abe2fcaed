//! Resolves the settings that are paths.
//!
//! A relative path in the config file is relative to that file, so that the working directory does not
//! decide which data a server opens. If the working directory has a server's files under that name, the
//! setting is rejected, because a server that starts on an empty directory grants held locks again.
//! For the same reason, no new directory is created relative to the working directory.

use std::path::{Path, PathBuf};

use ticketing_inputs::{is_path, names_secret_file, path_defect, quote_path};
use tracing::{info, warn};

use super::error::ConfigError;
use super::settings::Settings;

/// The kind of object that a path setting refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    File,
    DataDir,
    StateDir,
}

impl Kind {
    /// Whether a server can have used this path. An unrelated directory of the same name does not count.
    fn is_in_use(self, path: &Path) -> bool {
        match self {
            Self::File => path.exists(),
            Self::DataDir => path.join("lock").is_file() || path.join("node").is_dir(),
            Self::StateDir => path.join("marker.lock").is_file() || path.join("marker").is_file(),
        }
    }
}

/// The outcome for one setting, kept until logging has started.
#[derive(Debug)]
pub(crate) struct Resolved {
    setting: &'static str,
    path: PathBuf,
    warning: Option<&'static str>,
}

impl Resolved {
    pub(crate) fn log(&self) {
        let (setting, path) = (self.setting, self.path.display());
        match self.warning {
            Some(warning) => warn!(setting, %path, "{warning}: set an absolute path"),
            None => info!(setting, %path, "using path"),
        }
    }
}

fn paths(settings: &mut Settings) -> [(&'static str, Kind, &mut Option<PathBuf>); 15] {
    [
        ("data-dir", Kind::DataDir, &mut settings.data_dir),
        ("state-dir", Kind::StateDir, &mut settings.state_dir),
        ("tenants-file", Kind::File, &mut settings.tenants_file),
        ("client-secret-file", Kind::File, &mut settings.client_secret_file),
        ("tls-cert", Kind::File, &mut settings.tls_cert),
        ("tls-key", Kind::File, &mut settings.tls_key),
        ("tls-client-ca", Kind::File, &mut settings.tls_client_ca),
        ("admin-tls-cert", Kind::File, &mut settings.admin_tls_cert),
        ("admin-tls-key", Kind::File, &mut settings.admin_tls_key),
        ("peer-secret-file", Kind::File, &mut settings.peer_secret_file),
        ("peer-tls-cert", Kind::File, &mut settings.peer_tls_cert),
        ("peer-tls-key", Kind::File, &mut settings.peer_tls_key),
        ("peer-tls-ca", Kind::File, &mut settings.peer_tls_ca),
        ("event-log", Kind::File, &mut settings.event_log),
        ("admin-secret-file", Kind::File, &mut settings.admin_secret_file),
    ]
}

/// Makes the paths of `settings` absolute. They come from the config file `file`, or else from flags and
/// the environment. Paths that `overriding` sets are skipped.
pub(super) fn resolve(
    settings: &mut Settings,
    file: Option<&Path>,
    overriding: &Settings,
) -> Result<Vec<Resolved>, ConfigError> {
    let base = file.and_then(directory_of);
    let mut overriding = overriding.clone();
    let mut all = Vec::new();
    for ((setting, kind, value), (.., overridden)) in paths(settings).into_iter().zip(paths(&mut overriding))
    {
        let Some(value) = value.as_mut().filter(|_| overridden.is_none()) else { continue };
        // It may be the secret itself, which would look like a path once it is absolute. Reading it fails later.
        let may_be_secret = names_secret_file(setting) && !is_path(value);
        let is_invalid = matches!(value.as_os_str().as_encoded_bytes().first(), None | Some(b'~' | b'$'));
        if may_be_secret && !is_invalid && !base.is_some_and(|base| base.join(&*value).exists()) {
            continue;
        }
        let resolved = resolve_one(setting, kind, value, base).map_err(|problem| match file {
            Some(file) => {
                ConfigError::File { path: file.to_owned(), problem: format!("{setting}: {problem}") }
            }
            None if may_be_secret => ConfigError::File {
                path: quote_path(value).into(),
                problem: format!("--{setting}: {problem}"),
            },
            None => ConfigError::File {
                path: value.to_string_lossy().replace(char::is_control, "").into(),
                problem: format!("--{setting}: {problem}"),
            },
        })?;
        // Errors quote the file that a flag names as it was typed.
        if file.is_some() || kind != Kind::File {
            value.clone_from(&resolved.path);
        }
        all.push(resolved);
    }
    Ok(all)
}

/// `None` for a pipe or an inherited descriptor, which is in no meaningful directory. A symbolic link is
/// not followed: the target of one in a Kubernetes volume moves with every update.
fn directory_of(file: &Path) -> Option<&Path> {
    let is_descriptor = ["/dev/stdin", "/dev/fd", "/proc"].iter().any(|prefix| file.starts_with(prefix));
    file.parent().filter(|_| file.is_file() && !is_descriptor)
}

fn resolve_one(
    setting: &'static str,
    kind: Kind,
    value: &Path,
    base: Option<&Path>,
) -> Result<Resolved, String> {
    let first = match value.as_os_str().as_encoded_bytes().first() {
        Some(first) => char::from(*first),
        None => return Err("the path is empty: set a path, or remove the setting".to_owned()),
    };
    let absolute = |path: &Path| {
        std::path::absolute(path).map_err(|error| format!("cannot resolve {}: {error}", path.display()))
    };
    let (path, in_working_directory) =
        (absolute(&base.unwrap_or(Path::new("")).join(value))?, absolute(value)?);
    // Expanding these would make the path depend on the user and environment that start the server.
    let is_unexpanded = matches!(first, '~' | '$');
    let is_elsewhere = match kind {
        Kind::File => !path.exists(),
        Kind::DataDir | Kind::StateDir => {
            path.canonicalize().ok() != in_working_directory.canonicalize().ok()
        }
    };
    if (is_unexpanded || is_elsewhere) && kind.is_in_use(&in_working_directory) {
        return Err(format!(
            "{} does not refer to the existing {} in the working directory: set an absolute path",
            value.display(),
            in_working_directory.display()
        ));
    }
    if is_unexpanded {
        return Err(format!("`{first}` is not expanded: set an absolute path"));
    }
    let warning = match path_defect(&value.to_string_lossy()) {
        None => None,
        Some(_) if has_only_existing_defects(&path) => {
            Some("path has quotes, spaces or a placeholder, using its literal name")
        }
        Some(defect) => {
            return Err(format!(
                "the path {:?} {defect}, and does not exist: correct it",
                value.to_string_lossy()
            ));
        }
    };
    if kind != Kind::File && base.is_none() && !value.has_root() && !kind.is_in_use(&path) {
        return Err(format!(
            "a new directory needs an absolute path, such as {}; the working directory has no server's data \
             under this name",
            path.display()
        ));
    }
    Ok(Resolved { setting, path, warning })
}

/// Whether the part of the path that does not exist yet is ordinary. The name of an existing directory is no accident.
fn has_only_existing_defects(path: &Path) -> bool {
    let new = path.ancestors().find(|it| it.exists()).and_then(|existing| path.strip_prefix(existing).ok());
    new.is_some_and(|new| path_defect(&new.to_string_lossy()).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::command_line::command;

    #[test]
    fn every_path_setting_is_resolved() {
        let command = command();
        let is_path = |arg: &&clap::Arg| {
            arg.get_value_names()
                .is_some_and(|names| names.iter().any(|name| name == "FILE" || name == "DIR"))
        };
        let mut flags: Vec<_> =
            command.get_arguments().filter(is_path).filter_map(clap::Arg::get_long).collect();
        flags.retain(|flag| *flag != "config");
        let mut resolved = paths(&mut Settings::default()).map(|(setting, ..)| setting);
        flags.sort_unstable();
        resolved.sort_unstable();
        assert_eq!(flags, resolved);
    }
}
