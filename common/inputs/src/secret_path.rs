//! The settings that name a secret file or a key file. A common mistake is to set one to the file's contents, so
//! messages must not quote just any value.

use std::path::Path;

use crate::doubt::has_path_form;
use crate::env_file::{unquote, without_comment};
use crate::secrets::MIN_SECRET_BYTES;

const HIDDEN: &str = "(value hidden, because it may be a secret instead of a path)";

/// Whether a flag or a key in a TOML file names a secret file or a key file.
#[must_use]
pub fn names_secret_file(setting: &str) -> bool {
    let setting = setting.replace('_', "-");
    setting.ends_with("secret-file") || setting.ends_with("tls-key")
}

/// Whether the value names an existing file, or has the form of a path. Check it before joining it to a directory,
/// which gives any value that form.
#[must_use]
pub fn is_path(value: &Path) -> bool {
    let text = value.to_string_lossy();
    let text = unquote(without_comment(&text));
    // Base64 has slashes, so a secret can resemble a path, and two of them a path with a space.
    value.symlink_metadata().is_ok() || has_path_form(text) && !text.split_whitespace().all(is_base64)
}

fn is_base64(text: &str) -> bool {
    let digits = text.trim_end_matches('=');
    let is_padded = digits != text;
    text.len() >= MIN_SECRET_BYTES
        && digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte))
        && (is_padded || !has_path_form(text))
}

/// Returns the value for a message if it [is a path](is_path), and otherwise a note in its place.
///
/// ```
/// use ticketing_inputs::quote_path;
/// assert_eq!(quote_path("/run/secrets/lock".as_ref()), "/run/secrets/lock");
/// assert!(quote_path("k3Jt9xQ2mZ7wP4vL".as_ref()).contains("value hidden"));
/// ```
#[must_use]
pub fn quote_path(value: &Path) -> String {
    if is_path(value) { value.display().to_string() } else { HIDDEN.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_path_is_quoted() {
        for path in ["Cargo.toml", "/missing/key.pem", "secrets/client", r"C:\Program Files\a", "'/run/a'\r"]
        {
            assert_eq!(quote_path(Path::new(path)), path);
        }
        for secret in [
            "8f3a9c01d2e4b5678f3a9c01d2e4b567",
            "/0Zr8m1nT+uV/3xYk7cW2g==",
            "/abcdefghij/klmnopqrst==",
            "/0Zr8m1nT+uV/3xYk7cW2g==\nq0Zr8m1nT+uV/3xYk7cW2g==",
            "correct-horse-battery-staple",
            "-----BEGIN PRIVATE KEY-----\nMIGH/AgEA\n-----END PRIVATE KEY-----\n",
            r"-----BEGIN PRIVATE KEY-----\nMIGH/AgEA\n-----END PRIVATE KEY-----",
        ] {
            assert_eq!(quote_path(Path::new(secret)), HIDDEN, "{secret}");
        }
    }
}
