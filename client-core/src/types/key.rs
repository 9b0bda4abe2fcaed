//! Mapping of arbitrary names to valid keys.

use sha2::{Digest as _, Sha256};
use ticketing_protocol::Key;
use ticketing_protocol::limits::MAX_KEY_BYTES;

/// `#` and 128 bits of the hash in hexadecimal.
const SUFFIX_BYTES: usize = 33;

/// Maps any name to a valid key. The result is the same in every language and every version.
///
/// A valid key is returned unchanged: 1 to 128 bytes of UTF-8 without a space, CR or LF. Any other name
/// becomes its first 95 bytes, with `_` for whitespace and control characters, followed by `#` and the first
/// 32 hexadecimal digits of its SHA-256 hash.
///
/// ```
/// assert_eq!(ticketing::key_for("seat:12"), "seat:12");
/// assert_eq!(ticketing::key_for("Main Hall"), "Main_Hall#9a944fd26a72d6044726d73b90a44b8a");
/// ```
#[must_use]
pub fn key_for(name: impl AsRef<[u8]>) -> String {
    let name = name.as_ref();
    if let Ok(key) = Key::from_bytes(name) {
        return key.as_str().to_owned();
    }
    let text = String::from_utf8_lossy(name);
    let text = &text[..text.floor_char_boundary(MAX_KEY_BYTES - SUFFIX_BYTES)];
    // Only ASCII classes, which no Unicode version changes.
    let prefix = text.replace(|char: char| char == ' ' || char.is_ascii_control(), "_");
    let hash = Sha256::digest(name).iter().take(16).fold(0, |hash, &byte| hash << 8 | u128::from(byte));
    format!("{prefix}#{hash:032x}")
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn distinct_names_map_to_distinct_valid_keys() {
        let long = |tail: &str| format!("{}{tail}", "é".repeat(100)).into_bytes();
        let short = ["", " ", "_", "a b", "a_b", "a\nb", "a\r\n", "a\0"].map(|name| name.as_bytes().to_vec());
        let names = [&short[..], &[long("a"), long("b"), vec![0xff; 200], vec![0xfe; 200]]].concat();
        let keys: HashSet<String> = names.iter().map(key_for).collect();
        assert_eq!(keys.len(), names.len());
        for key in keys {
            assert!(Key::new(&key).is_ok(), "{key:?}");
            assert_eq!(key_for(&key), key);
        }
    }
}
