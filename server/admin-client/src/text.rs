//! Text conversions for requests and responses.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Percent-encodes a path segment or query value.
///
/// ```
/// use ticketing_admin_client::escape;
/// assert_eq!(escape("seat/12 ü"), "seat%2F12%20%C3%BC");
/// ```
#[must_use]
pub fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Returns the display text of a member's `problem` or `health` in the admin API, or `-` if it is unknown.
#[must_use]
pub fn health_text(health: &str) -> &'static str {
    match health {
        "leads" | "well" => "healthy",
        "behind" => "catching up",
        "slow" => "slow",
        "silent" => "unreachable",
        "stalled" => "replication stalled",
        "no_quorum" => "no quorum",
        _ => "-",
    }
}
