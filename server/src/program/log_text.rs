//! Prepares a formatted log line for terminals and JSON readers.

use std::borrow::Cow;

use ticketing_inputs::escape_invisible;

/// Within a JSON string, the quotes would be escaped, so this matches only a field.
const TOKEN_FIELD: &str = r#""token":"#;

/// Escapes the controls that the formatter leaves. In JSON, it also repeats a fencing token as a string, because
/// most readers round such a number.
pub(super) fn prepare(line: &str) -> Cow<'_, str> {
    let escaped = escape_invisible(line);
    let Some((before, rest)) = escaped.split_once(TOKEN_FIELD).filter(|_| line.starts_with('{')) else {
        return escaped;
    };
    match rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count()) {
        ("", _) => escaped,
        (token, after) => format!(r#"{before}{TOKEN_FIELD}{token},"token_string":"{token}"{after}"#).into(),
    }
}
