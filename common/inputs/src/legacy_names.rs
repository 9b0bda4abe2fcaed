//! Legacy names of environment variables, which remain supported.

use std::ffi::OsString;

/// Pairs of current name and legacy name.
const LEGACY_NAMES: [(&str, &str); 2] = [
    ("TICKETING_CLIENT_SECRET", "TICKETING_CLIENT_TOKEN"),
    ("TICKETING_CLIENT_SECRET_FILE", "TICKETING_CLIENT_TOKEN_FILE"),
];

/// Looks up an environment variable and returns the name that was used and the value. The legacy
/// name is used only if the current one is unset.
///
/// ```
/// assert_eq!(ticketing_inputs::variable("TICKETING_NOT_SET"), ("TICKETING_NOT_SET", None));
/// ```
#[must_use]
pub fn variable(name: &'static str) -> (&'static str, Option<OsString>) {
    let name = legacy_fallback(name, |name| std::env::var_os(name).is_some()).unwrap_or(name);
    (name, std::env::var_os(name))
}

/// Returns the legacy name of a variable if only that name is set.
pub(crate) fn legacy_fallback(name: &str, is_set: impl Fn(&str) -> bool) -> Option<&'static str> {
    let (_, legacy) = LEGACY_NAMES.into_iter().find(|(current, _)| *current == name)?;
    (!is_set(name) && is_set(legacy)).then_some(legacy)
}

/// Maps a legacy name to the current one, for use in messages. Other names are returned unchanged.
pub(crate) fn current_name(name: &'static str) -> &'static str {
    LEGACY_NAMES.into_iter().find(|(_, legacy)| *legacy == name).map_or(name, |(current, _)| current)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_name_applies_only_if_current_name_is_unset() {
        let (current, legacy) = LEGACY_NAMES[0];
        let only = |set: &[&str]| legacy_fallback(current, |name| set.contains(&name));
        assert_eq!((only(&[]), only(&[legacy]), only(&[legacy, current])), (None, Some(legacy), None));
        assert_eq!(legacy_fallback("TICKETING_SERVERS", |_| true), None);
    }
}
