//! Error messages that name options, which each language spells in its own way.

use std::fmt::{self, Write as _};
use std::ops::Range;

/// A message names at most this many locks of a set, and counts the rest.
pub(crate) const MAX_NAMED_LOCKS: usize = 5;

/// Text, and the positions of the options and methods that it names.
#[derive(Debug, Default)]
pub(crate) struct Message {
    text: String,
    names: Vec<Range<usize>>,
}

impl Message {
    /// Creates a message from a [template](Self::template).
    pub(crate) fn new(template: &'static str) -> Self {
        Self::default().template(template)
    }

    /// Appends a literal in which names are in backticks. A key or a path belongs in [`text`](Self::text).
    pub(crate) fn template(self, template: &'static str) -> Self {
        self.extend(template.split('`'))
    }

    pub(crate) fn text(mut self, text: impl fmt::Display) -> Self {
        // Writing to a string cannot fail.
        let _ = write!(self.text, "{text}");
        self
    }

    /// Appends the name of an option or a method, in snake case.
    pub(crate) fn name(mut self, name: &str) -> Self {
        self.names.push(self.text.len()..self.text.len() + name.len());
        self.text(name)
    }

    pub(crate) fn append(self, other: &Self) -> Self {
        self.extend(other.parts())
    }

    fn extend<'a>(self, parts: impl Iterator<Item = &'a str>) -> Self {
        parts
            .enumerate()
            .fold(self, |all, (index, part)| if index % 2 == 0 { all.text(part) } else { all.name(part) })
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// Text and names in alternation, starting and ending with text.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &str> {
        let ends = self.names.iter().flat_map(|name| [name.start, name.end]).chain([self.text.len()]);
        ends.scan(0, |start, end| self.text.get(std::mem::replace(start, end)..end))
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self { text, names: Vec::new() }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
