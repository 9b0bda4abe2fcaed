//! Detects invisible characters, which often end up in a secret through copy and paste.

use std::borrow::Cow;
use std::fmt::{self, Write as _};

/// An invisible character and its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invisible {
    /// The 1-based character position in the secret.
    pub place: usize,
    /// The character.
    pub character: char,
}

impl Invisible {
    /// Returns the code point and, if known, its name, such as `U+00A0, no-break space`.
    #[must_use]
    pub fn name(&self) -> String {
        let code = format!("U+{:04X}", u32::from(self.character));
        let names = [
            (' ', "leading or trailing space"),
            ('\u{a0}', "no-break space"),
            ('\u{ad}', "soft hyphen"),
            ('\u{200b}', "zero width space"),
            ('\u{202f}', "narrow no-break space"),
            ('\u{2060}', "word joiner"),
            ('\u{feff}', "byte order mark"),
        ];
        match names.iter().find(|(known, _)| *known == self.character) {
            Some((_, name)) => format!("{code}, {name}"),
            None => code,
        }
    }
}

impl fmt::Display for Invisible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invisible character at position {}: {}", self.place, self.name())
    }
}

/// Returns the first invisible character of a secret, if the secret is valid UTF-8. Such a
/// character is legal but rarely intended. An ASCII space counts only if it is leading or trailing.
///
/// ```
/// let found = ticketing_inputs::invisible("k3Jt\u{200b}9xQ2".as_bytes()).unwrap();
/// assert_eq!(found.to_string(), "invisible character at position 5: U+200B, zero width space");
/// assert_eq!(ticketing_inputs::invisible(b"two words"), None);
/// ```
#[must_use]
pub fn invisible(secret: &[u8]) -> Option<Invisible> {
    let secret = std::str::from_utf8(secret).ok()?;
    let inside = secret.len() - secret.trim_start_matches(' ').len()..secret.trim_end_matches(' ').len();
    let mut characters = secret.char_indices().zip(1..);
    let ((_, character), place) = characters.find(|((at, character), _)| match character {
        ' ' => !inside.contains(at),
        character => is_invisible(*character),
    })?;
    Some(Invisible { place, character })
}

/// Returns whether a character is invisible: control characters, whitespace, and Unicode's
/// default-ignorable code points except those that modify a preceding visible character.
///
/// ```
/// use ticketing_inputs::is_invisible;
/// assert!(is_invisible('\u{202e}') && !is_invisible('ü'));
/// ```
#[must_use]
pub fn is_invisible(character: char) -> bool {
    character.is_control()
        || character.is_whitespace()
        || matches!(
            character,
            '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180e}'
                | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{2800}'
                | '\u{3164}' | '\u{feff}' | '\u{ffa0}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}'
        )
}

/// Writes the invisible characters that JSON allows as `\uXXXX`, because they can control a terminal, reorder a line
/// or split it. Valid JSON keeps its meaning.
///
/// ```
/// assert_eq!(ticketing_inputs::escape_invisible("a \u{9b}ü\u{202e}\n"), "a \\u009bü\\u202e\n");
/// ```
#[must_use]
pub fn escape_invisible(text: &str) -> Cow<'_, str> {
    let needs_escape = |character: char| character > ' ' && is_invisible(character);
    if !text.contains(needs_escape) {
        return text.into();
    }
    let mut escaped = String::new();
    for character in text.chars() {
        if needs_escape(character) {
            for unit in character.encode_utf16(&mut [0; 2]) {
                // Writing to a string cannot fail.
                let _ = write!(escaped, "\\u{unit:04x}");
            }
        } else {
            escaped.push(character);
        }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_invisible_character_and_position() {
        for (secret, expected) in [
            ("8f3a\u{200b}", Some((5, '\u{200b}'))),
            ("\u{feff}8f3a", Some((1, '\u{feff}'))),
            ("ü\u{ad}8f3a", Some((2, '\u{ad}'))),
            ("two\u{a0}words", Some((4, '\u{a0}'))),
            ("8f3a\u{1b}[0m", Some((5, '\u{1b}'))),
            ("8f3a ", Some((5, ' '))),
            (" 8f3a", Some((1, ' '))),
            ("two words, größer", None),
            ("u\u{308}ber ❤\u{fe0f}", None),
            ("", None),
        ] {
            let found = invisible(secret.as_bytes()).map(|found| (found.place, found.character));
            assert_eq!(found, expected, "{secret:?}");
        }
        assert_eq!(invisible(b"\xff\x00\x01"), None, "random bytes");
    }

    #[test]
    fn message_does_not_leak_the_secret() {
        let message = invisible("k3Jt9xQ2\u{200e}mZ7wP4vL".as_bytes()).unwrap().to_string();
        assert_eq!(message, "invisible character at position 9: U+200E");
    }
}
