//! Parses client and peer secrets.

use crate::text::{NotText, text};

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
/// The same rules apply to Windows code pages. Binary input is split into lines and used verbatim.
///
/// ```
/// let both = ticketing_inputs::secrets(b"the old one, with blanks \n\nthe-new-one\n").unwrap();
/// assert_eq!(both, [&b"the old one, with blanks"[..], b"the-new-one"]);
/// ```
///
/// # Errors
/// [`BadSecrets`] describes the problem and how to fix it.
pub fn secrets(bytes: &[u8]) -> Result<Vec<Vec<u8>>, BadSecrets> {
    let found = match text(bytes) {
        Ok(text) => parse_text(&text)?,
        Err(NotText::NotUtf8(_)) if is_printable(bytes) => parse_code_page(bytes)?,
        // Raw random bytes are a valid secret.
        Err(NotText::NotUtf8(_) | NotText::NotUtf16) => parse_binary(bytes),
        Err(problem @ (NotText::Nul(_) | NotText::Appended(_))) => return Err(problem.into()),
    };
    if found.is_empty() { Err(BadSecrets::None) } else { Ok(found) }
}

fn parse_text(text: &str) -> Result<Vec<Vec<u8>>, BadSecrets> {
    let lines = text.lines().map(str::trim).zip(1..).filter(|(line, _)| !line.is_empty());
    let lines = lines.filter(|(line, _)| !is_comment(line)).collect::<Vec<_>>();
    let is_single_line = text.lines().filter(|line| !line.trim().is_empty()).count() == 1;
    match lines.iter().find(|(line, _)| line.starts_with('#') || is_foreign_comment(line)) {
        Some(&(_, number)) if !is_single_line => Err(BadSecrets::Doubtful(number)),
        _ => Ok(lines.into_iter().map(|(line, _)| line.into()).collect()),
    }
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

/// Returns whether the bytes could be text in a single-byte encoding, such as a Windows code page.
fn is_printable(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace())
}

/// Parses text in an unknown code page. Non-ASCII bytes do not affect what is a comment, so they
/// are mapped to private-use characters for parsing and then mapped back.
fn parse_code_page(bytes: &[u8]) -> Result<Vec<Vec<u8>>, BadSecrets> {
    const PRIVATE_USE: u32 = 0xe000;
    let to_char = |&byte: &u8| match byte {
        0..0x80 => char::from(byte),
        _ => char::from_u32(PRIVATE_USE + u32::from(byte)).unwrap_or(char::REPLACEMENT_CHARACTER),
    };
    let to_byte = |character: char| u8::try_from(u32::from(character) % PRIVATE_USE).unwrap_or_default();
    let text = bytes.iter().map(to_char).collect::<String>();
    let found = parse_text(&text)?
        .into_iter()
        .map(|secret| String::from_utf8_lossy(&secret).chars().map(to_byte).collect());
    Ok(found.collect())
}

fn parse_binary(bytes: &[u8]) -> Vec<Vec<u8>> {
    let lines = bytes.split(|&byte| byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    lines.filter(|line| !line.is_empty()).map(<[u8]>::to_vec).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OLD: &str = "an old secret";
    const NEW: &str = "8f3a9c01d2e4b567";

    #[test]
    fn encoding_and_whitespace_are_not_part_of_a_secret() {
        let utf16 = |text: &str| {
            std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect::<Vec<_>>()
        };
        for file in [
            NEW.into(),
            format!("{NEW}\n").into_bytes(),
            format!("{NEW}\r\n").into_bytes(),
            format!("  {NEW} \t\r\n\r\n").into_bytes(),
            format!("\u{feff}{NEW}\r\n").into_bytes(),
            format!("# since May\n#\n\n{NEW}\n").into_bytes(),
            format!("{NEW}\n# the old one is gone").into_bytes(),
            // Windows-1252.
            [b"# Schl\xfcssel \x96 von Ren\xe9\r\n", NEW.as_bytes(), b" \r\n"].concat(),
            utf16(&format!("{NEW}\r\n")),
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
        for file in [
            &b""[..],
            b"\n \r\n",
            b"\xef\xbb\xbf",
            b"# put the secret of the shop here\n",
            b"#short\n",
            b"# f\xfcr den Laden\n",
        ] {
            assert_eq!(secrets(file), Err(BadSecrets::None), "{file:x?}");
        }
        assert_eq!(secrets(b"k\0t\0J\0"), Err(BadSecrets::NotText(NotText::Nul(1))));
        // UTF-8 appended by a shell to a file that an editor saved as UTF-16.
        let utf16 =
            format!("\u{feff}{OLD}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        for end in ["", "\n"] {
            let file = [&utf16, NEW.as_bytes(), end.as_bytes()].concat();
            assert_eq!(secrets(&file), Err(BadSecrets::NotText(NotText::Appended(2))));
        }
        let file = [OLD.as_bytes(), b"\n", &utf16].concat();
        assert_eq!(secrets(&file), Err(BadSecrets::NotText(NotText::Nul(2))));
    }

    #[test]
    fn binary_secrets_are_used_verbatim() {
        let random = b"\x9c\x00 # \xff\x80\x01\x02\x03\x04\x05\x06\x07 ";
        assert_eq!(secrets(random).unwrap(), [random]);
        let code_page = b"Schl\xfcssel-f\xfcr-den-Laden\x85";
        assert_eq!(secrets(code_page).unwrap(), [code_page]);
        assert_eq!(secrets(b"\xff\xfe\x00\xd8\x01").unwrap(), [b"\xff\xfe\x00\xd8\x01"]);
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
