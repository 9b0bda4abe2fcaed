//! A membership change that an operator has requested. It is replicated, so any leader can continue it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::types::member::Member;
use crate::types::roster::Roster;
use crate::types::slots::{Slot, Slots};

/// A cluster has at most one plan at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// Plans are numbered consecutively from 1.
    pub(crate) id: u64,
    /// The members before the change. The log has no names until its first plan.
    pub(crate) roster: Roster,
    pub(crate) goal: Goal,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Goal {
    Resize(Resize),
    /// The next process that joins as this member is admitted even if its current node is alive.
    Replace {
        slot: u8,
    },
}

/// Adds members or removes members, never both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Resize {
    /// The members after the change.
    pub(crate) target: Roster,
    /// The new members, in the order in which they join.
    pub(crate) joining: Vec<Member>,
}

/// Why a membership change was not started or aborted. Each variant has a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PlanError {
    /// The request is not valid for the current cluster. Nothing has changed.
    #[error("{0}")]
    Rejected(String),
    /// No leader has confirmed the request, which may still take effect. It is safe to repeat.
    #[error("{0}")]
    Unavailable(String),
}

impl Goal {
    /// A noun phrase for the operator.
    pub(crate) fn describe(&self, roster: &Roster) -> String {
        match self {
            Self::Resize(resize) => format!("a resize to {}", resize.target.names().join(", ")),
            Self::Replace { slot } => format!("the replacement of {}", roster.name(*slot)),
        }
    }
}

impl Plan {
    pub(crate) const fn resize(&self) -> Option<&Resize> {
        match &self.goal {
            Goal::Resize(resize) => Some(resize),
            Goal::Replace { .. } => None,
        }
    }

    /// Every member that takes part, including those that join or leave.
    pub(crate) fn participants(&self) -> &Roster {
        self.resize().filter(|resize| !resize.joining.is_empty()).map_or(&self.roster, |grow| &grow.target)
    }

    /// The error for a request that conflicts with this plan.
    pub(crate) fn conflict(&self) -> PlanError {
        let what = self.goal.describe(&self.roster);
        PlanError::Rejected(format!(
            "{what} is in progress: let it complete, or run `ticketing-server resize --abort`"
        ))
    }
}

impl Resize {
    /// The change from `roster`, whose addresses are in `voters`, to `target`. The order of `target` is
    /// irrelevant. An error is a message for the operator.
    pub(crate) fn new(
        roster: &Roster,
        voters: &BTreeMap<u8, &Member>,
        target: &Slots,
    ) -> Result<Self, String> {
        let mut resize = Self { target: roster.clone(), joining: Vec::new() };
        resize.target.retain(|name| target.index_of(name).is_some());
        let removes = resize.target != *roster;
        for wanted @ Slot { name, .. } in target.by_name() {
            match roster.index_of(name).map(|slot| voters.get(&slot)) {
                Ok(Some(member)) if !member.is_at(wanted) => {
                    return Err(format!(
                        "member {name} is at {}@{}, and a resize cannot move it: correct --cluster, or move it \
                         first with `ticketing-server replace`",
                        member.peer, member.client
                    ));
                }
                Ok(_) => {}
                Err(_) if removes => {
                    return Err(format!(
                        "a resize cannot both add and remove members (the cluster has {}): grow to 5 members \
                         and shrink to 3 in separate steps",
                        roster.names().join(", ")
                    ));
                }
                Err(_) => resize.joining.push(Member::new(resize.target.add(name), wanted)),
            }
        }
        Ok(resize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(names: &str) -> Slots {
        let slots = names.chars().map(|name| format!("{name}={name}:1@{name}:2"));
        slots.collect::<Vec<_>>().join(",").parse().unwrap()
    }

    #[test]
    fn members_keep_their_indices_and_new_ones_fill_the_gaps() {
        let mut roster = Roster::from(slots("abc").names());
        for (target, expected, joining) in
            [("edcba", "abcde", &[3, 4][..]), ("ebd", "?b?de", &[]), ("bdeyx", "xbyde", &[0, 2])]
        {
            let resize = Resize::new(&roster, &BTreeMap::new(), &slots(target)).unwrap();
            assert_eq!(resize.joining.iter().map(|member| member.slot).collect::<Vec<_>>(), joining);
            roster = resize.target;
            assert_eq!((0..5).map(|slot| roster.name(slot)).collect::<String>(), expected);
        }
    }

    #[test]
    fn a_resize_neither_swaps_nor_moves_members() {
        let roster = Roster::from(slots("abc").names());
        for target in ["abx", "abdef", "xyz"] {
            let error = Resize::new(&roster, &BTreeMap::new(), &slots(target)).unwrap_err();
            assert!(error.contains("both add and remove"), "{error}");
        }
        let moved = Member::with_addresses(1, "z:1".to_owned(), "b:2".to_owned());
        let error = Resize::new(&roster, &[(1, &moved)].into(), &slots("abcde")).unwrap_err();
        assert!(error.contains("member b is at z:1@b:2"), "{error}");
    }
}
