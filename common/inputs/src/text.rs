//! Decodes text in the encodings that editors commonly use.

use std::borrow::Cow;

/// UTF-16 data of at least this many bytes is unlikely to be valid UTF-8 by chance.
const MIN_APPENDED: usize = 12;

/// Why the input cannot be decoded as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// This line uses an unsupported encoding or is binary.
    #[error("invalid UTF-8 at line {0}: save the file as UTF-8")]
    NotUtf8(usize),
    /// A UTF-16 byte order mark is followed by invalid UTF-16.
    #[error("invalid UTF-16 after the byte order mark: save the file as UTF-8")]
    NotUtf16,
    /// UTF-8 was appended to a UTF-16 file at this line.
    #[error("encoding changes from UTF-16 to UTF-8 at line {0}: save the file as UTF-8")]
    Appended(usize),
    /// This line has a NUL character, which suggests UTF-16 without a byte order mark.
    #[error("NUL character at line {0} (UTF-16 without a byte order mark?): save the file as UTF-8")]
    Nul(usize),
}

/// Decodes UTF-8 with or without a byte order mark, or UTF-16 with one.
///
/// ```
/// assert_eq!(ticketing_inputs::text(b"\xff\xfeh\0i\0").unwrap(), "hi");
/// ```
///
/// # Errors
/// [`NotText`] describes the problem and how to fix it.
pub fn text(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    if let [0xff, 0xfe, ..] | [0xfe, 0xff, ..] = bytes
        && let Some(line) = appended(bytes)
    {
        return Err(NotText::Appended(line));
    }
    let text = match bytes {
        [0xff, 0xfe, units @ ..] => utf16(units, u16::from_le_bytes)?.into(),
        [0xfe, 0xff, units @ ..] => utf16(units, u16::from_be_bytes)?.into(),
        [0xef, 0xbb, 0xbf, text @ ..] | text => {
            let wrong = |error: std::str::Utf8Error| {
                let (before, rest) = text.split_at(error.valid_up_to());
                let is_wide = is_like_utf16(text) || is_like_utf16(rest);
                if is_wide { NotText::Nul(line_at(before)) } else { NotText::NotUtf8(line_at(before)) }
            };
            Cow::Borrowed(std::str::from_utf8(text).map_err(wrong)?)
        }
    };
    match text.split_once('\0') {
        Some((before, _)) => Err(NotText::Nul(line_at(before.as_bytes()))),
        None => Ok(text),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (units, rest) = bytes.as_chunks();
    let units = units.iter().copied().map(unit).collect::<Vec<_>>();
    if rest.is_empty() {
        String::from_utf16(&units).map_err(|_| NotText::NotUtf16)
    } else {
        Err(NotText::NotUtf16)
    }
}

/// In most UTF-16 text every other byte is NUL. Random bytes do not have that pattern.
fn is_like_utf16(bytes: &[u8]) -> bool {
    let (pairs, _) = bytes.as_chunks::<2>();
    let is_wide = |pair: &&[u8; 2]| pair.contains(&0) && **pair != [0, 0];
    pairs.len() > 2 && pairs.iter().filter(is_wide).count() > pairs.len() / 2
}

/// Returns the line at which UTF-16 changes to UTF-8. Otherwise such a tail would decode as half as
/// many arbitrary characters.
fn appended(bytes: &[u8]) -> Option<usize> {
    let utf16 = bytes.iter().rposition(|&byte| byte == 0)?;
    let tail = bytes.get(utf16 + 1..)?;
    let line = tail.trim_ascii_start();
    let is_text = line.len() >= MIN_APPENDED && std::str::from_utf8(line).is_ok();
    is_text.then(|| line_at(&bytes[..bytes.len() - line.len()]))
}

/// Returns the 1-based line number at the end of `before`.
fn line_at(before: &[u8]) -> usize {
    before.split(|&byte| byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_all_supported_encodings() {
        let utf16 = |mark: u16, bytes: fn(u16) -> [u8; 2]| {
            std::iter::once(mark).chain("é\r\n𝄞".encode_utf16()).flat_map(bytes).collect::<Vec<_>>()
        };
        for bytes in [
            "é\r\n𝄞".as_bytes().to_vec(),
            "\u{feff}é\r\n𝄞".as_bytes().to_vec(),
            utf16(0xfeff, u16::to_le_bytes),
            utf16(0xfeff, u16::to_be_bytes),
        ] {
            assert_eq!(text(&bytes).unwrap(), "é\r\n𝄞", "{bytes:x?}");
        }
        assert_eq!(text(b"").unwrap(), "");
    }

    #[test]
    fn decoding_errors_report_the_line() {
        for (bytes, expected) in [
            (&b"one\ntwo\nM\xfcller"[..], NotText::NotUtf8(3)),
            (b"\xff\xfea\0b", NotText::NotUtf16),
            (b"\xff\xfe\0\xd8", NotText::NotUtf16),
            (b"\xff\xfea\0\r\0\n\0an even line\r\n", NotText::Appended(2)),
            (b"\xff\xfea\0\r\0\n\0an odd line, too\n", NotText::Appended(2)),
            (b"\xfe\xff\0a\0\nan even line", NotText::Appended(2)),
            (b"\xff\xfea\0an even line\n", NotText::Appended(1)),
            (b"a line that is longer\n\xff\xfel\0i\0n\0e\0", NotText::Nul(2)),
            (b"a\0b\0", NotText::Nul(1)),
            (b"one\n\0t\0w\0o", NotText::Nul(2)),
            (b"M\0\xfc\0l\0l\0e\0r\0", NotText::Nul(1)),
        ] {
            assert_eq!(text(bytes), Err(expected), "{bytes:x?}");
        }
    }
}
