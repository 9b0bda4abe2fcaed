//! Parses client and peer secrets.

use crate::env_file::without_comment;
use crate::text::{NotText, credential_text};

/// The minimum length of a secret that a server accepts. A shorter one could be guessed.
pub const MIN_SECRET_BYTES: usize = 16;

/// Why the input yields no secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSecrets {
    /// The input is empty or has only comments.
    #[error("no secret found: provide one line of at least {MIN_SECRET_BYTES} bytes from a random source")]
    None,
    /// This line could be either a comment or a secret.
    #[error(
        "line {0} could be either a secret or a comment: start a comment with # and a space; in a multi-line \
         file, start a secret with a letter or digit"
    )]
    Doubtful(usize),
    /// The text encoding is not supported.
    #[error(transparent)]
    NotText(#[from] NotText),
}

/// Parses the secrets in a file or environment variable; there is at least one. During rotation
/// there are several, one per line.
///
/// The encoding, line endings and surrounding whitespace are not part of a secret. Empty lines and
/// comments are skipped. A comment is a line that starts with `#` and either contains whitespace or
/// is too short to be a secret. A secret may start with `#` only if it is the only line. Other
/// comment styles, such as `; the shop's`, are not recognized and are an error in a multi-line
/// file.
///
/// ```
/// let both = ticketing_inputs::secrets(b"the old one, with blanks \n\nthe-new-one\n").unwrap();
/// assert_eq!(both, [&b"the old one, with blanks"[..], b"the-new-one"]);
/// ```
///
/// # Errors
/// [`BadSecrets`] describes the problem and how to fix it.
pub fn secrets(bytes: &[u8]) -> Result<Vec<Vec<u8>>, BadSecrets> {
    let text = credential_text(bytes)?;
    let lines = text.lines().map(str::trim).zip(1..).filter(|(line, _)| !line.is_empty());
    let lines = lines.filter(|(line, _)| !is_comment(line)).collect::<Vec<_>>();
    let is_single_line = text.lines().filter(|line| !line.trim().is_empty()).count() == 1;
    match lines.iter().find(|(line, _)| may_be_comment(line)) {
        Some(&(_, number)) if !is_single_line => Err(BadSecrets::Doubtful(number)),
        _ if lines.is_empty() => Err(BadSecrets::None),
        _ => Ok(lines.into_iter().map(|(line, _)| line.into()).collect()),
    }
}

/// Returns the lines of a text without anything that may be a comment, and without surrounding whitespace.
/// Only these make a text hard to guess that is used as one secret.
///
/// ```
/// let lines = ticketing_inputs::uncommented_lines(b"; the cluster\nk3Jt9xQ2 # part 1\nmZ7wP4vL\n").unwrap();
/// assert_eq!(lines, ["k3Jt9xQ2", "mZ7wP4vL"]);
/// ```
///
/// # Errors
/// [`NotText`] if the encoding is not supported.
pub fn uncommented_lines(bytes: &[u8]) -> Result<Vec<String>, NotText> {
    let text = credential_text(bytes)?;
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>();
    let is_skipped = if lines.len() == 1 { is_comment } else { may_be_comment };
    let lines = lines.into_iter().filter(|line| !is_skipped(line));
    Ok(lines.map(|line| without_comment(line).trim_end().to_owned()).collect())
}

fn may_be_comment(line: &str) -> bool {
    line.starts_with('#') || is_foreign_comment(line)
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

    const OLD: &str = "an old secret";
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
        assert_eq!(secrets(hidden.as_bytes()).unwrap(), [hidden.as_bytes()]);
        for (file, line) in [(format!("{NEW}\n{hidden}\n"), 2), (format!("{hidden}\n# a comment"), 1)] {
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
            assert_eq!(secrets(comment.as_bytes()).unwrap(), [comment.as_bytes()], "the only line");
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
        fn plain_lines_are_returned_unchanged(lines in prop::collection::vec("[!a-zA-Q0-9~][ -~]{0,40}[!-~]", 1..4)) {
            let expected = lines.iter().map(|line| line.as_bytes().to_vec()).collect::<Vec<_>>();
            prop_assert_eq!(secrets(lines.join("\n").as_bytes()).unwrap(), expected);
        }

        #[test]
        fn arbitrary_input_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let _ = secrets(&bytes);
        }
    }
}
