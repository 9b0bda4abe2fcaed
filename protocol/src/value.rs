//! The value that an elected leader declares.

use std::fmt;

use crate::key::Key;
use crate::limits::MAX_KEY_AND_VALUE_BYTES;

/// The value that the holder of a key publishes, such as its address: non-empty UTF-8 without LF or CR,
/// and at most 160 bytes together with the key. Spaces are allowed.
///
/// ```
/// use ticketing_protocol::{Key, Value};
/// let key = Key::new("scheduler")?;
/// assert_eq!(Value::new(key, "10.0.0.5:8080")?.as_str(), "10.0.0.5:8080");
/// assert!(Value::new(key, "two\nlines").is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Value<'a>(&'a str);

impl<'a> Value<'a> {
    /// Validates a value for `key`. The result must be sent only with that key, or a shorter one.
    ///
    /// # Errors
    /// [`InvalidValue`] reports the violated rule.
    pub fn new(key: Key<'_>, text: &'a str) -> Result<Self, InvalidValue> {
        let max = MAX_KEY_AND_VALUE_BYTES - key.as_bytes().len();
        if text.is_empty() {
            return Err(InvalidValue::Empty);
        }
        if text.len() > max {
            return Err(InvalidValue::TooLong { bytes: text.len(), max });
        }
        match text.find(['\n', '\r']) {
            Some(at) => Err(InvalidValue::LineBreak { at }),
            None => Ok(Self(text)),
        }
    }

    /// Validates a value given as raw bytes, including its UTF-8 encoding.
    ///
    /// # Errors
    /// [`InvalidValue`] reports the violated rule.
    pub fn from_bytes(key: Key<'_>, bytes: &'a [u8]) -> Result<Self, InvalidValue> {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::new(key, text),
            Err(error) => Err(InvalidValue::NotUtf8 { at: error.valid_up_to() }),
        }
    }

    /// The value as text.
    #[must_use]
    pub const fn as_str(self) -> &'a str {
        self.0
    }

    /// The value as it is sent on the wire.
    #[must_use]
    pub const fn as_bytes(self) -> &'a [u8] {
        self.0.as_bytes()
    }
}

impl fmt::Debug for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.0, f)
    }
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// Why a value is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidValue {
    /// A value needs at least one byte.
    #[error("the value is empty; it needs at least 1 byte")]
    Empty,
    /// The key and the value together exceed the length limit.
    #[error(
        "the value has {bytes} bytes; at most {max} are allowed with this key \
         ({MAX_KEY_AND_VALUE_BYTES} for both together)"
    )]
    TooLong {
        /// The length of the value.
        bytes: usize,
        /// The maximum length of a value for this key.
        max: usize,
    },
    /// An LF or CR.
    #[error("the value has a line break at offset {at}; line feed and carriage return are not allowed")]
    LineBreak {
        /// Its offset in the value.
        at: usize,
    },
    /// Not UTF-8.
    #[error("the value is not valid UTF-8 at offset {at}")]
    NotUtf8 {
        /// Offset of the first byte that is not part of a valid character.
        at: usize,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_report_the_rule_and_offset() {
        let key = Key::new("key").unwrap();
        for (bytes, expected) in [
            (&b""[..], InvalidValue::Empty),
            (&[b'v'; 158], InvalidValue::TooLong { bytes: 158, max: 157 }),
            (b"a b\r", InvalidValue::LineBreak { at: 3 }),
            (b"\nab", InvalidValue::LineBreak { at: 0 }),
            (b"a\xff", InvalidValue::NotUtf8 { at: 1 }),
        ] {
            assert_eq!(Value::from_bytes(key, bytes), Err(expected), "{bytes:?}");
        }
    }
}
