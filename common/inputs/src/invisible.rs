//! Characters that nobody sees, which come along when a secret is pasted.

use std::fmt;

/// One of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invisible {
    /// Its place in the secret, from 1.
    pub place: usize,
    /// What it is.
    pub character: char,
}

impl Invisible {
    /// What it is called, such as `U+00A0, no-break space`.
    #[must_use]
    pub fn name(&self) -> String {
        let code = format!("U+{:04X}", u32::from(self.character));
        let names = [
            (' ', "a blank at its end"),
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
        write!(f, "character {} of it cannot be seen: {}", self.place, self.name())
    }
}

/// The first invisible character of a secret, if it is text. It may be meant, but seldom is. A blank
/// is one only where the secret begins or ends.
///
/// ```
/// let found = ticketing_inputs::invisible("k3Jt\u{200b}9xQ2".as_bytes()).unwrap();
/// assert_eq!(found.to_string(), "character 5 of it cannot be seen: U+200B, zero width space");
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

/// Whether nobody sees a character: Unicode's "default ignorable" ones, but for those that belong to a
/// visible one before them, and every space.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_nobody_sees_is_found_with_its_place() {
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
    fn nothing_else_of_the_secret_is_told() {
        let told = invisible("k3Jt9xQ2\u{200e}mZ7wP4vL".as_bytes()).unwrap().to_string();
        assert_eq!(told, "character 9 of it cannot be seen: U+200E");
    }
}
