//! The names of a cluster's members.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Member names by index. A member keeps its index through every resize, so an index can be vacant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster(Vec<String>);

impl From<Vec<String>> for Roster {
    fn from(names: Vec<String>) -> Self {
        Self(names)
    }
}

impl Roster {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u8, &str)> {
        (0..=u8::MAX).zip(self.0.iter().map(String::as_str)).filter(|(_, name)| !name.is_empty())
    }

    pub(crate) fn slots(&self) -> BTreeSet<u8> {
        self.iter().map(|(slot, _)| slot).collect()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.iter().map(|(_, name)| name.to_owned()).collect()
    }

    pub(crate) fn get(&self, slot: u8) -> Option<&str> {
        self.0.get(usize::from(slot)).map(String::as_str).filter(|name| !name.is_empty())
    }

    /// The name for messages. A node can see a member before it has applied the plan that names it.
    pub(crate) fn name(&self, slot: u8) -> &str {
        self.get(slot).unwrap_or("?")
    }

    /// The index of a member, or a message for the operator.
    pub(crate) fn index_of(&self, name: &str) -> Result<u8, String> {
        let found = self.iter().find(|(_, other)| *other == name);
        found.map(|(slot, _)| slot).ok_or_else(|| format!("no member of this cluster is named {name:?}"))
    }

    /// Adds a member at the lowest vacant index, and returns that index.
    pub(crate) fn add(&mut self, name: &str) -> u8 {
        let slot = (0..u8::MAX).find(|slot| self.get(*slot).is_none()).unwrap_or(u8::MAX);
        match self.0.get_mut(usize::from(slot)) {
            Some(vacant) => name.clone_into(vacant),
            None => self.0.push(name.to_owned()),
        }
        slot
    }

    pub(crate) fn retain(&mut self, stays: impl Fn(&str) -> bool) {
        self.0.iter_mut().filter(|name| !stays(name)).for_each(String::clear);
    }
}
