//! Detects a secret that is probably something else.
//!
//! One that others can guess is an error. One with quotes or a label only causes a warning, because it may be in use.

use std::fmt;
use std::path::Path;

use crate::env_file::{QUOTES, unquote, without_comment};
use crate::secrets::MIN_SECRET_BYTES;

const PLACEHOLDER: &str =
    "is a placeholder, which anyone can guess: replace it with the output of `openssl rand -hex 32`";

const PATH: &str = "is a path, or has the form of one, so anyone can guess it: pass a path in the setting for a \
                    secret file, and generate a secret with `openssl rand -hex 32`";

const TITLE: &str = "looks like a title or a note, and is not the only secret: start a comment with # and a space, \
                     and generate a secret with `openssl rand -hex 32`";

/// The reason to doubt a secret. It reveals no part of the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Doubt {
    /// The 1-based position among the secrets, or `None` if there is only one.
    position: Option<usize>,
    cause: &'static str,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.position {
            Some(position) => write!(f, "secret {position} {}", self.cause),
            None => write!(f, "the secret {}", self.cause),
        }
    }
}

/// Returns the first doubt about the result of [`secrets`](crate::secrets).
///
/// ```
/// let secrets = ticketing_inputs::secrets(b"'k3Jt9xQ2mZ7wP4vL'\n").unwrap();
/// assert!(ticketing_inputs::doubt(&secrets).unwrap().to_string().starts_with("the secret includes its quotes"));
/// ```
#[must_use]
pub fn doubt(secrets: &[Vec<u8>]) -> Option<Doubt> {
    secrets.iter().zip(1..).find_map(|(secret, position)| {
        let line = String::from_utf8_lossy(secret);
        let cause = if QUOTES.iter().any(|&(open, close)| line.starts_with(open) && line.ends_with(close)) {
            "includes its quotes, so a copy without them is rejected: remove them everywhere"
        } else if has_label(&line) {
            "includes a name, as in NAME=value, so a copy without it is rejected: remove it everywhere"
        } else if without_comment(&line) != line {
            "includes a trailing comment, so a copy without it is rejected: remove it everywhere"
        } else {
            return None;
        };
        Some(Doubt { position: (secrets.len() > 1).then_some(position), cause })
    })
}

/// Returns why others can guess a line. Words are a passphrase if they are the only secret, and otherwise a title.
pub(crate) fn guessable(line: &str, is_one_of_several: bool) -> Option<&'static str> {
    if is_encoded(line) {
        None
    } else if is_placeholder(line) {
        Some(PLACEHOLDER)
    // The file need not exist, because a path is just as easy to guess when its volume is not mounted.
    } else if Path::new(unquote(line)).exists() || has_path_form(unquote(without_comment(line))) {
        Some(PATH)
    } else {
        (is_one_of_several && is_prose(line)).then_some(TITLE)
    }
}

/// Whether the text has the form of random bytes in hexadecimal or base64. The other checks must skip it, because
/// random letters can resemble words.
pub(crate) fn is_encoded(text: &str) -> bool {
    let digits = text.trim_end_matches('=');
    let is_base64 = digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte));
    let is_padded = matches!(text.len() - digits.len(), 1 | 2) && text.len().is_multiple_of(4);
    let is_long = text.len() >= 2 * MIN_SECRET_BYTES && !has_path_form(text);
    text.len() >= MIN_SECRET_BYTES
        && (text.bytes().all(|byte| byte.is_ascii_hexdigit()) || is_base64 && (is_padded || is_long))
}

/// A slash proves little, because base64 has slashes too. But base64 has none of the other punctuation of file
/// names, and it has capital letters in random positions.
pub(crate) fn has_path_form(text: &str) -> bool {
    let path = without_root(text).unwrap_or(text);
    let is_punctuation = |c: char| "._-~\\".contains(c);
    let separators = path.matches(['/', '\\']).count();
    let is_hexadecimal = path.trim_start_matches('/').chars().all(|c| c.is_ascii_hexdigit());
    let has_plain_names = path.chars().all(|c| c == '/' || c.is_alphanumeric() || is_punctuation(c))
        && (path.contains(is_punctuation) || !path.contains(char::is_uppercase));
    // Such as `/Users/zoe/secret` or `C:\Program Files\secret`.
    let has_words = path.starts_with(['/', '\\']) && separators > 1 && is_prose(&path.replace('\\', "/"));
    separators > 0 && !is_hexadecimal && (has_plain_names || has_words)
}

/// Removes a drive, a URL scheme, an unexpanded variable, or a systemd specifier such as `%d`.
fn without_root(text: &str) -> Option<&str> {
    let is_letter = |c: char| c.is_ascii_alphabetic();
    (text.strip_prefix(is_letter).and_then(|rest| rest.strip_prefix(':')))
        .or_else(|| text.trim_start_matches(is_letter).strip_prefix("://"))
        .or_else(|| Some(text.strip_prefix("${")?.split_once('}')?.1))
        .or_else(|| text.strip_prefix('%')?.strip_prefix(is_letter).filter(|rest| rest.starts_with('/')))
}

fn is_placeholder(line: &str) -> bool {
    let line = unquote(line);
    let marks =
        [("${", "}"), ("$(", ")"), ("{{", "}}"), ("<", ">"), ("%", "%"), ("`", "`"), ("__", "__"), ("$", "")];
    let is_marked = marks.iter().any(|(open, close)| {
        let name = line.strip_prefix(open).and_then(|rest| rest.strip_suffix(close));
        // A random password can start with one punctuation mark, and URL-safe base64 has underscores.
        name.is_some_and(|name| open.ends_with(['{', '(']) || is_prose(name))
    });
    let letters = line.to_ascii_lowercase().replace(['-', '_', ' '], "");
    is_marked
        || ["changeme", "replaceme", "placeholder", "yoursecret", "secrethere"]
            .iter()
            .any(|it| letters.contains(it))
}

fn has_label(line: &str) -> bool {
    line.split_once(['=', ':']).is_some_and(|(name, value)| {
        let name = name.to_ascii_lowercase();
        // Base64 ends with `=`.
        !value.trim_matches('=').is_empty()
            && ["secret", "token", "password"].iter().any(|it| name.trim_end().ends_with(it))
    })
}

/// Whether the line consists of words and numbers, or has no letter or digit at all.
fn is_prose(line: &str) -> bool {
    let is_number = |part: &str| part.len() <= 8 && part.chars().all(char::is_numeric);
    let is_word = |part: &str| {
        let capitals = part.chars().filter(|c| c.is_uppercase()).count();
        part.chars().all(char::is_alphabetic)
            && (capitals * 5 <= part.len() + 4 || capitals == part.len() && capitals <= 12)
    };
    // These are common in generated passwords.
    let has_symbol = line.contains(|c| "!\"$%&'<>?@\\^`{|};".contains(c));
    line.contains(char::is_whitespace)
        || !has_symbol
            && line.split(|c: char| !c.is_alphanumeric()).all(|part| is_word(part) || is_number(part))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secrets;

    const RANDOM: &str = "k3Jt9xQ2mZ7wP4vL";

    /// The error or the warning.
    fn message(lines: &[&str]) -> Option<String> {
        match secrets(lines.join("\n").as_bytes()) {
            Ok(secrets) => doubt(&secrets).map(|doubt| doubt.to_string()),
            Err(error) => Some(error.to_string()),
        }
    }

    fn is_error(lines: &[&str]) -> bool {
        secrets(lines.join("\n").as_bytes()).is_err()
    }

    #[test]
    fn a_path_is_an_error_whether_or_not_it_exists() {
        for path in [
            concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"),
            "Cargo.toml",
            "/run/secrets/lock",
            "/etc/ticketing/client-secret",
            "/var/run/secrets/k8s/s3cret",
            "/run/secrets/TICKETING_SECRET",
            "/run/secrets/LockSecret",
            "/Users/zoe/secret",
            "/srv/lock server/secret",
            "/home/jürgen/schlüssel",
            "./secrets/client.secret",
            "../Secrets/Client",
            "~/.config/ticketing/secret",
            "secrets/client-secret",
            "secrets/production",
            r"C:\ProgramData\ticketing\secret",
            r"C:\Program Files (x86)\Ticketing\secret",
            "d:/ticketing/secret",
            "${CREDENTIALS_DIRECTORY}/client-secret",
            "%d/client-secret",
            "file:///run/secrets/lock",
            "op://prod/ticketing/password",
            r"\\files\share\secret",
        ] {
            for line in [path.to_owned(), format!("'{path}'")] {
                assert!(is_error(&[&line]) && is_error(&[RANDOM, &line]), "{line}");
                assert_eq!(guessable(&line, false), Some(PATH), "{line}");
            }
        }
        assert!(is_error(&["secrets/client-secret # mounted"]));
    }

    #[test]
    fn a_slash_does_not_make_a_secret_a_path() {
        for line in [
            "/8f3a9c01d2e4b5678f3a9c01d2e4b567",
            "/8F3A9C01D2E4B5678F3A9C01D2E4B567",
            "/k3Jt9xQ2mZ7wP4vL/q0Zr8m1nTauVb3xYk7cW2gHdE=",
            "/qZrm/nTuVxYkcWgkJtxQmZwPvLaBcDe",
            "q0zr8m1nt+uv/3xyk7cw2g==",
            r"q!Rt/7^mz\Kp?w;4",
            "correct horse and/or battery staple",
        ] {
            assert_eq!(message(&[line]), None, "{line}");
        }
    }

    #[test]
    fn a_warning_does_not_hide_an_error() {
        assert!(is_error(&["'k3Jt9xQ2mZ7wP4vL'", "${TICKETING_SECRET}"]));
    }

    proptest::proptest! {
        #[test]
        fn hexadecimal_and_base64_secrets_always_pass(
            line in "/?[0-9a-f]{32,64}|/?[A-Za-z0-9+/]{22,86}={0,2}|[A-Za-z0-9_-]{22,86}"
        ) {
            proptest::prop_assert!(!is_error(&[&line]));
        }

        /// The alphabets favor what resembles a word, a path or a placeholder.
        #[test]
        fn generated_secrets_pass_during_a_rotation_whatever_their_letters(
            line in "[a-f]{16,64}|[0-9a-f]{64}|/[a-z/]{21}==|[a-z/+]{43}=|changeme[a-z]{35}=|[a-z]{48}|[a-z]{31}[+][a-z/]{32}"
        ) {
            proptest::prop_assert_eq!(message(&[RANDOM, &line]), None);
            proptest::prop_assert_eq!(message(&[&line]), None);
        }
    }

    #[test]
    fn a_title_or_note_is_an_error_only_next_to_another_secret() {
        for note in [
            "Production client secret",
            "rotated at the end of March",
            "rotated-2026-03-01",
            "ProductionClientSecret",
            "[production-clients]",
            "TICKETING_CLIENT_SECRET",
            "TICKETING_CLIENT_SECRET=",
            "ticketing_client_secret:",
            "production-client-secret",
            "====================",
            "Schlüssel für den Laden",
            "k3Jt9xQ2mZ7wP4vL (the old one)",
        ] {
            for (lines, start) in [([note, RANDOM], "line 1 "), ([RANDOM, note], "line 2 ")] {
                let message = message(&lines).unwrap();
                assert!(message.starts_with(start) && message.contains("like a title"), "{note}");
                assert!(is_error(&lines) && !message.contains(note), "{note}");
            }
            assert_eq!(message(&[note]), None, "a passphrase");
        }
    }

    #[test]
    fn placeholders_quotes_and_names_are_reported() {
        for (line, cause) in [
            ("${TICKETING_SECRET}", "placeholder"),
            ("\"${TICKETING_SECRET:-}\"", "placeholder"),
            ("$TICKETING_SECRET", "placeholder"),
            ("$(cat /run/secrets/client)", "placeholder"),
            ("{{ .Values.clientSecret }}", "placeholder"),
            ("<your client secret>", "placeholder"),
            ("%TICKETING_SECRET%", "placeholder"),
            ("__CLIENT_SECRET__", "placeholder"),
            ("`openssl rand -hex 32`", "placeholder"),
            ("CHANGE_ME_IN_PRODUCTION", "placeholder"),
            ("\"k3Jt9xQ2mZ7wP4vL\"", "quotes"),
            ("TICKETING_CLIENT_SECRET=k3Jt9xQ2mZ7wP4vL", "a name"),
            ("k3Jt9xQ2mZ7wP4vL # production", "comment"),
            ("password: k3Jt9xQ2mZ7wP4vL", "a name"),
        ] {
            let message = message(&[line]).unwrap_or_default();
            assert!(message.contains(cause) && !message.contains("k3Jt"), "{line}: {message}");
            assert_eq!(is_error(&[line]), cause == "placeholder", "{line}");
        }
    }

    #[test]
    fn generated_secrets_are_not_reported() {
        for line in [
            "q0Zr8m1nT+uV/3xYk7cW2g==",
            "/0Zr8m1nT+uV/3xYk7cW2g==",
            "__Zr8m1nT-uV_3xYk7cW2g__",
            "QzRkXmNbTuVwXyKcWgHaLpEs",
            "8f3a9c01d2e4b5678f3a9c01d2e4b567",
            "123e4567-e89b-12d3-a456-426614174000",
            "JBSWYDPEHPKPXPJBSWYDPEHPKP",
            "19294382498107228161",
            "$x9!Qm2#vL7@pZ4^",
            "q!Rt@7^mz&Kp?w;4",
        ] {
            assert_eq!(message(&[RANDOM, line]), None, "{line}");
        }
    }
}
