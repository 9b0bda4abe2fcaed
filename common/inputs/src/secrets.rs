//! The parser of every secret file and variable, for servers and clients.

use crate::doubt::guessable;
use crate::text::{NotText, credential_text};

/// The minimum length of a secret. A shorter one could be guessed.
pub const MIN_SECRET_BYTES: usize = 16;

/// Two secrets are valid during a rotation.
pub const MAX_SECRETS: usize = 2;

/// `base64` wraps its output after 76 characters.
const WRAPPED: &str = "each line is one secret: join a wrapped one, and start a comment with # and a space";

/// Why the input is rejected. It reveals no part of a secret. Lines are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSecrets {
    /// The input is empty or has only comments.
    #[error(
        "no secret found: write a line of at least {MIN_SECRET_BYTES} random bytes (lines that start with # are comments)"
    )]
    None,
    /// This line could be either a comment or a secret.
    #[error(
        "line {0} could be either a secret or a comment: start a comment with # and a space, and a secret with a \
         letter or digit"
    )]
    Doubtful(usize),
    /// This line is short enough to be guessed.
    #[error("line {0} is too short: a secret needs at least {MIN_SECRET_BYTES} random bytes ({WRAPPED})")]
    TooShort(usize),
    /// This line is one secret more than a rotation needs.
    #[error("line {0} is a third secret: a rotation needs only the old and the new one ({WRAPPED})")]
    TooMany(usize),
    /// This line is a placeholder, a path or a title, as the text explains.
    #[error("line {0} {1}")]
    Guessable(usize, &'static str),
    /// The text encoding is not supported.
    #[error(transparent)]
    NotText(#[from] NotText),
}

/// Parses the secrets in a file or environment variable: one, or two during a rotation, each on its own line.
///
/// The encoding, line endings and surrounding whitespace are not part of a secret. Empty lines and
/// comments are skipped. A comment is a line that starts with `#` and either contains whitespace or
/// is too short to be a secret. Any other line that resembles a comment, such as `; the shop's`, is an error.
///
/// ```
/// let both = ticketing_inputs::secrets(b"k3Jt9xQ2mZ7wP4vL \n\n# since May\nwP4vLk3Jt9xQ2mZ7\n").unwrap();
/// assert_eq!(both, [b"k3Jt9xQ2mZ7wP4vL", b"wP4vLk3Jt9xQ2mZ7"]);
/// ```
///
/// # Errors
/// [`BadSecrets`] names the first invalid line and how to fix it.
pub fn secrets(bytes: &[u8]) -> Result<Vec<Vec<u8>>, BadSecrets> {
    let text = credential_text(bytes)?;
    let lines = text.lines().map(str::trim).zip(1..);
    let lines = lines.filter(|(line, _)| !line.is_empty() && !is_comment(line)).collect::<Vec<_>>();
    // First, because such a line would make the other lines count as several secrets.
    if let Some(&(_, number)) =
        lines.iter().find(|(line, _)| line.starts_with('#') || is_foreign_comment(line))
    {
        return Err(BadSecrets::Doubtful(number));
    }
    for (index, &(line, number)) in lines.iter().enumerate() {
        if line.len() < MIN_SECRET_BYTES {
            return Err(BadSecrets::TooShort(number));
        }
        if let Some(cause) = guessable(line, lines.len() > 1) {
            return Err(BadSecrets::Guessable(number, cause));
        }
        if index == MAX_SECRETS {
            return Err(BadSecrets::TooMany(number));
        }
    }
    if lines.is_empty() {
        return Err(BadSecrets::None);
    }
    Ok(lines.into_iter().map(|(line, _)| line.into()).collect())
}

fn is_comment(line: &str) -> bool {
    line.starts_with('#') && (line.len() < MIN_SECRET_BYTES || line.contains(char::is_whitespace))
}

/// Detects other comment styles. Treating such a line as a secret would let anyone who guesses the
/// comment authenticate.
fn is_foreign_comment(line: &str) -> bool {
    let begins = [";", "//", "--", "/*", "<!--", "REM ", "rem "].iter().any(|mark| line.starts_with(mark));
    begins && line.contains(char::is_whitespace)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::text::tests::utf16;

    const OLD: &str = "k3Jt9xQ2mZ7wP4vL";
    const NEW: &str = "8f3a9c01d2e4b567";

    #[test]
    fn encoding_and_whitespace_are_not_part_of_a_secret() {
        let [little_endian, big_endian] = utf16(&format!("# für den Laden\r\n{NEW}\r\n"));
        for file in [
            NEW.into(),
            format!("{NEW}\n").into_bytes(),
            format!("{NEW}\r\n").into_bytes(),
            format!("  {NEW} \t\r\n\r\n").into_bytes(),
            format!("\u{feff}{NEW}\r\n").into_bytes(),
            format!("# since May\n#\n\n{NEW}\n").into_bytes(),
            format!("{NEW}\n# the old one is gone").into_bytes(),
            little_endian,
            big_endian,
        ] {
            assert_eq!(secrets(&file).unwrap(), [NEW.as_bytes()], "{file:x?}");
        }
    }

    #[test]
    fn parses_two_secrets() {
        let both = format!("{OLD}\r\n# the new one\r\n{NEW}\r\n");
        assert_eq!(secrets(both.as_bytes()).unwrap(), [OLD.as_bytes(), NEW.as_bytes()]);
    }

    #[test]
    fn possible_secret_is_not_treated_as_a_comment() {
        let hidden = format!("#{NEW}");
        for (file, line) in [
            (format!("{NEW}\n{hidden}\n"), 2),
            (format!("{hidden}\n# a comment"), 1),
            (format!("{hidden}\n{OLD}"), 1),
            (hidden.clone(), 1),
        ] {
            assert_eq!(secrets(file.as_bytes()), Err(BadSecrets::Doubtful(line)), "{file}");
        }
    }

    #[test]
    fn foreign_comment_is_not_treated_as_a_secret() {
        for comment in
            ["; the shop's", "// the shop's", "-- since May", "<!-- the shop's -->", "REM the shop's"]
        {
            let file = format!("{comment}\r\n{NEW}\r\n");
            assert_eq!(secrets(file.as_bytes()), Err(BadSecrets::Doubtful(1)), "{file}");
            assert_eq!(secrets(comment.as_bytes()), Err(BadSecrets::Doubtful(1)), "the only line");
        }
        let file = format!(";{NEW}\n{OLD}");
        assert_eq!(secrets(file.as_bytes()).unwrap().len(), 2, "not a comment without whitespace");
    }

    #[test]
    fn rejects_input_without_a_secret() {
        for file in
            [&b""[..], b"\n \r\n", b"\xef\xbb\xbf", b"# put the secret of the shop here\n", b"#short\n"]
        {
            assert_eq!(secrets(file), Err(BadSecrets::None), "{file:x?}");
        }
    }

    #[test]
    fn every_line_is_checked_and_the_error_has_its_number() {
        for (file, expected) in [
            (format!("# a comment\n\n{OLD}\nfifteen bytes..\n"), BadSecrets::TooShort(4)),
            (format!("{OLD}{NEW}\nk3/t\n"), BadSecrets::TooShort(2)),
            (format!("{OLD}\n# a comment\n{NEW}\n{OLD}\n"), BadSecrets::TooMany(4)),
        ] {
            assert_eq!(secrets(file.as_bytes()), Err(expected), "{file}");
        }
    }

    #[test]
    fn other_encodings_never_yield_a_secret() {
        for file in [&b"k\0t\0J\0"[..], b"Schl\xfcssel-f\xfcr-den-Laden", b"\x9c\x00 # \xff\x80\x01\x02"] {
            assert_eq!(secrets(file), Err(NotText(1).into()), "{file:x?}");
        }
    }

    /// A shell appends UTF-8 to a file that an editor saved as UTF-16.
    #[test]
    fn a_file_with_two_encodings_is_rejected() {
        for old in [OLD.to_owned(), format!("{OLD}\r\n")].iter().flat_map(|old| utf16(old)) {
            for new in [NEW.to_owned(), format!("{NEW}\n"), format!("\n{NEW}\n")] {
                let error = secrets(&[&old, new.as_bytes()].concat()).unwrap_err();
                assert!(error.to_string().ends_with("save the file as UTF-8"), "{old:x?} {new:?}");
            }
        }
    }

    proptest! {
        /// Lines that need no normalization are returned unchanged.
        #[test]
        fn plain_lines_are_returned_unchanged(lines in prop::collection::vec("[!a-zA-Q0-9~][!-~]{14,40}[!?@]", 1..3)) {
            let expected = lines.iter().map(|line| line.as_bytes().to_vec()).collect::<Vec<_>>();
            prop_assert_eq!(secrets(lines.join("\n").as_bytes()).unwrap(), expected);
        }

        #[test]
        fn arbitrary_input_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let _ = secrets(&bytes);
        }
    }
}
