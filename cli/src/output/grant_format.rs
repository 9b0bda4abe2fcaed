//! Formats a grant for output.

use std::borrow::Cow;

use comfy_table::{Table, presets};
use ticketing::PortableGrant;
use ticketing_inputs::is_invisible;

use crate::output::{Format, escaped};

pub(crate) fn render(grant: &PortableGrant, format: Format) -> String {
    match format {
        Format::Human => render_text(grant),
        Format::Json => render_json(grant),
    }
}

fn render_text(grant: &PortableGrant) -> String {
    let PortableGrant { key, token, owner, domain, remaining, .. } = grant;
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.add_row(["key", &escaped(key)]);
    table.add_row(["token", &token.to_string()]);
    if let Some(share) = grant.share {
        table.add_row(["generation", &share.generation.to_string()]);
        table.add_row(["slot", &format!("{} (limit {})", share.slot, share.limit)]);
    }
    table.add_row(["owner", &owner.to_string()]);
    table.add_row(["domain", &domain.map_or("unknown".to_owned(), |domain| domain.to_string())]);
    table.add_row(["remaining", &format!("{:.1} s", remaining.as_secs_f64())]);
    let arguments = if key.starts_with('-') {
        format!("--token {token} -- {}", quoted(key))
    } else {
        format!("{} --token {token}", quoted(key))
    };
    table.add_row(["release", &format!("ticketing release {arguments}")]);
    table.trim_fmt()
}

/// The JSON form of the SDKs, plus `remaining_ms` for shells, which have no fractions.
fn render_json(grant: &PortableGrant) -> String {
    let json = grant.to_json();
    let fields = json.strip_suffix('}').unwrap_or(&json);
    format!(r#"{fields},"remaining_ms":{}}}"#, grant.remaining.as_millis())
}

/// Quotes a word for a POSIX shell.
pub(crate) fn quoted(word: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@%+,".contains(c);
    if word.chars().all(is_plain) {
        word.into()
    } else if word.contains(is_invisible) {
        let octal = |byte: u8| {
            if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("\\{byte:03o}") }
        };
        format!(r#""$(printf '{}')""#, word.bytes().map(octal).collect::<String>()).into()
    } else {
        format!("'{}'", word.replace('\'', "'\\''")).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_shell_quoted() {
        assert_eq!(quoted("seat:12/row-a"), "seat:12/row-a");
        assert_eq!(quoted("$(reboot);"), "'$(reboot);'");
        assert_eq!(quoted("it's"), "'it'\\''s'");
    }
}
