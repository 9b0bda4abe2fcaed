//! Secrets: that of the clients, that of the peers.

use crate::text::{NotText, text};

/// The fewest bytes of a secret that a server takes; a shorter one could be guessed.
pub const MIN_SECRET_BYTES: usize = 16;

/// Why there is no secret to be had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSecrets {
    /// Nothing, or comments.
    #[error(
        "there is no secret in it: write one line of at least {MIN_SECRET_BYTES} bytes, from a random source"
    )]
    None,
    /// A line that could be a comment and could be a secret.
    #[error(
        "line {0} could be a secret as well as a comment: a comment begins with # and a blank, and a secret beside \
         other lines with a letter or a digit"
    )]
    Doubtful(usize),
    /// It was saved as something else.
    #[error(transparent)]
    NotText(#[from] NotText),
}

/// The secrets in a file or a variable, at least one. While one replaces the other there
/// are several, each on a line of its own.
///
/// How the text was saved is no part of a secret, and neither are blanks around it. Empty
/// lines and comments do not count. A comment is a line that begins with `#`, if it is too
/// short for a secret or has a blank in it; the only line of a file may be a secret that
/// begins with `#`. What other files have for a comment, like `; the shop's`, is none here, and
/// beside a secret it is an error. All that holds in an encoding of Windows too; bytes that are no text are taken as
/// they are, line by line.
///
/// ```
/// let both = ticketing_inputs::secrets(b"the old one, with blanks \n\nthe-new-one\n").unwrap();
/// assert_eq!(both, [&b"the old one, with blanks"[..], b"the-new-one"]);
/// ```
///
/// # Errors
/// [`BadSecrets`] says what to do about it.
pub fn secrets(bytes: &[u8]) -> Result<Vec<Vec<u8>>, BadSecrets> {
    let found = match text(bytes) {
        Ok(text) => in_text(&text)?,
        Err(NotText::NotUtf8(_)) if is_printable(bytes) => in_ansi(bytes)?,
        // Random bytes are a good secret, too.
        Err(NotText::NotUtf8(_) | NotText::NotUtf16) => in_bytes(bytes),
        Err(problem @ (NotText::Nul(_) | NotText::Appended(_))) => return Err(problem.into()),
    };
    if found.is_empty() { Err(BadSecrets::None) } else { Ok(found) }
}

fn in_text(text: &str) -> Result<Vec<Vec<u8>>, BadSecrets> {
    let lines = text.lines().map(str::trim).zip(1..).filter(|(line, _)| !line.is_empty());
    let lines = lines.filter(|(line, _)| !is_comment(line)).collect::<Vec<_>>();
    let alone = text.lines().filter(|line| !line.trim().is_empty()).count() == 1;
    match lines.iter().find(|(line, _)| line.starts_with('#') || is_comment_elsewhere(line)) {
        Some(&(_, number)) if !alone => Err(BadSecrets::Doubtful(number)),
        _ => Ok(lines.into_iter().map(|(line, _)| line.into()).collect()),
    }
}

fn is_comment(line: &str) -> bool {
    line.starts_with('#') && (line.len() < MIN_SECRET_BYTES || line.contains(char::is_whitespace))
}

/// Taken for a secret, it would open the server to whoever guesses the comment.
fn is_comment_elsewhere(line: &str) -> bool {
    let begins = [";", "//", "--", "/*", "<!--", "REM ", "rem "].iter().any(|mark| line.starts_with(mark));
    begins && line.contains(char::is_whitespace)
}

/// Whether it can be text in an encoding of one byte for each character, such as that of Windows.
fn is_printable(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace())
}

/// Which letters the bytes stand for makes no difference to what is a comment, so those beyond ASCII are
/// taken for characters without a meaning, and back.
fn in_ansi(bytes: &[u8]) -> Result<Vec<Vec<u8>>, BadSecrets> {
    const BEYOND: u32 = 0xe000;
    let there = |&byte: &u8| match byte {
        0..0x80 => char::from(byte),
        _ => char::from_u32(BEYOND + u32::from(byte)).unwrap_or(char::REPLACEMENT_CHARACTER),
    };
    let back = |character: char| u8::try_from(u32::from(character) % BEYOND).unwrap_or_default();
    let text = bytes.iter().map(there).collect::<String>();
    let found = in_text(&text)?
        .into_iter()
        .map(|secret| String::from_utf8_lossy(&secret).chars().map(back).collect());
    Ok(found.collect())
}

fn in_bytes(bytes: &[u8]) -> Vec<Vec<u8>> {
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
    fn how_it_was_saved_is_no_part_of_a_secret() {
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
            // As Windows saves it in Western Europe.
            [b"# Schl\xfcssel \x96 von Ren\xe9\r\n", NEW.as_bytes(), b" \r\n"].concat(),
            utf16(&format!("{NEW}\r\n")),
        ] {
            assert_eq!(secrets(&file).unwrap(), [NEW.as_bytes()], "{file:x?}");
        }
    }

    #[test]
    fn two_are_told_apart() {
        let both = format!("{OLD}\r\n# the new one\r\n{NEW}\r\n");
        assert_eq!(secrets(both.as_bytes()).unwrap(), [OLD.as_bytes(), NEW.as_bytes()]);
    }

    #[test]
    fn what_could_be_a_secret_is_not_taken_for_a_comment() {
        let hidden = format!("#{NEW}");
        assert_eq!(secrets(hidden.as_bytes()).unwrap(), [hidden.as_bytes()]);
        for (file, line) in [(format!("{NEW}\n{hidden}\n"), 2), (format!("{hidden}\n# a comment"), 1)] {
            assert_eq!(secrets(file.as_bytes()), Err(BadSecrets::Doubtful(line)), "{file}");
        }
    }

    #[test]
    fn a_comment_of_another_kind_of_file_is_no_secret() {
        for comment in
            ["; the shop's", "// the shop's", "-- since May", "<!-- the shop's -->", "REM the shop's"]
        {
            let file = format!("{comment}\r\n{NEW}\r\n");
            assert_eq!(secrets(file.as_bytes()), Err(BadSecrets::Doubtful(1)), "{file}");
            assert_eq!(secrets(comment.as_bytes()).unwrap(), [comment.as_bytes()], "all that there is");
        }
        let file = format!(";{NEW}\n{OLD}");
        assert_eq!(secrets(file.as_bytes()).unwrap().len(), 2, "no blank, no comment");
    }

    #[test]
    fn what_has_no_secret_is_told() {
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
        // As a shell appends to a file that an editor saved.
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
    fn random_bytes_stay_what_they_are() {
        let random = b"\x9c\x00 # \xff\x80\x01\x02\x03\x04\x05\x06\x07 ";
        assert_eq!(secrets(random).unwrap(), [random]);
        let in_ansi = b"Schl\xfcssel-f\xfcr-den-Laden\x85";
        assert_eq!(secrets(in_ansi).unwrap(), [in_ansi]);
        assert_eq!(secrets(b"\xff\xfe\x00\xd8\x01").unwrap(), [b"\xff\xfe\x00\xd8\x01"]);
    }

    proptest! {
        /// What needs no leniency is read as it stands.
        #[test]
        fn plain_lines_are_their_own_secrets(lines in prop::collection::vec("[!a-zA-Q0-9~][ -~]{0,40}[!-~]", 1..4)) {
            let expected = lines.iter().map(|line| line.as_bytes().to_vec()).collect::<Vec<_>>();
            prop_assert_eq!(secrets(lines.join("\n").as_bytes()).unwrap(), expected);
        }

        #[test]
        fn anything_is_read_without_a_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let _ = secrets(&bytes);
        }
    }
}
