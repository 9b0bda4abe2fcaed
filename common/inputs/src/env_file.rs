//! Values as env files deliver them. `docker run --env-file` keeps quotes and comments, and a shell keeps a CR.

use crate::invisible::is_invisible;

/// Pairs of quotation marks, including those that word processors substitute.
pub(crate) const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’'), ('„', '“')];

/// Removes one pair of quotes from a value, and the invisible characters around it.
///
/// ```
/// assert_eq!(ticketing_inputs::unquote(" \"/var/lib/a b\"\r"), "/var/lib/a b");
/// ```
#[must_use]
pub fn unquote(text: &str) -> &str {
    let text = text.trim_matches(is_invisible);
    QUOTES.into_iter().find_map(|(open, close)| text.strip_prefix(open)?.strip_suffix(close)).unwrap_or(text)
}

/// Returns the text before a trailing comment. A comment that further lines follow stays, so that a list loses nothing.
pub(crate) fn without_comment(text: &str) -> &str {
    let start = [" #", "\t#"].into_iter().filter_map(|mark| text.find(mark)).min();
    let parts =
        start.map(|start| text.split_at(start)).filter(|(_, comment)| !comment.trim_end().contains('\n'));
    parts.map_or(text, |(before, _)| before)
}

/// Returns why a path is probably not the one that was meant, as in "the path has quotes".
///
/// ```
/// assert_eq!(ticketing_inputs::path_defect("/data/${NODE}"), Some("has an unexpanded placeholder"));
/// assert_eq!(ticketing_inputs::path_defect("%S/ticketing"), Some("has an unexpanded placeholder"));
/// assert_eq!(ticketing_inputs::path_defect("/home/o'neil/lock data #2"), Some("has a trailing comment"));
/// assert_eq!(ticketing_inputs::path_defect("/home/o'neil/lock data"), None);
/// ```
#[must_use]
pub fn path_defect(path: &str) -> Option<&'static str> {
    let is_quote = |c: char| c == '`' || QUOTES.iter().any(|&(open, close)| c == open || c == close);
    let is_hidden = |c: char| c != ' ' && is_invisible(c);
    let has_variable = path.split('/').any(|name| name.starts_with('$'))
        || path.split('$').skip(1).any(|name| name.bytes().take_while(u8::is_ascii_uppercase).count() > 1)
        // A Windows variable, or a systemd specifier such as `%S`.
        || path.starts_with('%');
    if path.starts_with(is_quote) || path.ends_with(is_quote) {
        Some("has quotes")
    } else if path.starts_with(' ') || path.ends_with(' ') {
        Some("starts or ends with a space")
    } else if path.contains(is_hidden) {
        Some("has an invisible character, such as a carriage return")
    } else if without_comment(path) != path {
        Some("has a trailing comment")
    } else if has_variable || ["${", "$(", "{{"].iter().any(|mark| path.contains(mark)) {
        Some("has an unexpanded placeholder")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_never_hides_the_following_lines() {
        assert_eq!(without_comment("a,\nb # the last\r\n"), "a,\nb");
        assert_eq!(without_comment("a, # the first\nb"), "a, # the first\nb");
    }
}
