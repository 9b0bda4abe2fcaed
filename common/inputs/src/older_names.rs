//! Variables that have an older name as well, which goes on working.

use std::ffi::OsString;

/// Each variable with its older name.
const OLDER: [(&str, &str); 2] = [
    ("TICKETING_CLIENT_SECRET", "TICKETING_CLIENT_TOKEN"),
    ("TICKETING_CLIENT_SECRET_FILE", "TICKETING_CLIENT_TOKEN_FILE"),
];

/// The value of an environment variable, and the name under which it is set: its own, or its older one
/// where only that is there.
///
/// ```
/// assert_eq!(ticketing_inputs::variable("TICKETING_NOT_SET"), ("TICKETING_NOT_SET", None));
/// ```
#[must_use]
pub fn variable(name: &'static str) -> (&'static str, Option<OsString>) {
    let name = only_older(name, |name| std::env::var_os(name).is_some()).unwrap_or(name);
    (name, std::env::var_os(name))
}

/// The older name of a variable, where only that is set.
pub(crate) fn only_older(name: &str, is_set: impl Fn(&str) -> bool) -> Option<&'static str> {
    let (_, older) = OLDER.into_iter().find(|(newer, _)| *newer == name)?;
    (!is_set(name) && is_set(older)).then_some(older)
}

/// The name to tell of a variable that may have been found by its older one.
pub(crate) fn newer(name: &'static str) -> &'static str {
    OLDER.into_iter().find(|(_, older)| *older == name).map_or(name, |(newer, _)| newer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_older_name_counts_where_it_is_the_only_one() {
        let (newer, older) = OLDER[0];
        let only = |set: &[&str]| only_older(newer, |name| set.contains(&name));
        assert_eq!((only(&[]), only(&[older]), only(&[older, newer])), (None, Some(older), None));
        assert_eq!(only_older("TICKETING_SERVERS", |_| true), None);
    }
}
