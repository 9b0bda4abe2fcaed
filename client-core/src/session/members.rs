//! Assembles the cluster's member list, which arrives as one frame per member.

use crate::config::address::Address;

/// The size of the largest cluster. It bounds the connections that a server can cause.
pub(crate) const MAX_MEMBERS: usize = 5;

/// The client addresses of a cluster's voters.
#[derive(Clone, Debug)]
pub(crate) struct MemberList {
    /// The log index of the membership. It orders the lists of one fencing domain.
    pub(crate) index: u64,
    pub(crate) addresses: Vec<Address>,
}

/// The member frames of one session.
#[derive(Debug, Default)]
pub(super) struct MemberFrames {
    /// An incomplete list and its announced length.
    partial: Option<(MemberList, u8)>,
    /// The latest complete list, until it is taken.
    pub(super) complete: Option<MemberList>,
}

impl MemberFrames {
    /// An invalid list is discarded without closing the session, because it is only a hint.
    pub(super) fn push(&mut self, index: u64, position: u8, count: u8, address: &str) {
        if position == 0 {
            self.partial = Some((MemberList { index, addresses: Vec::new() }, count));
        }
        let (Some((mut list, length)), Ok(address)) = (self.partial.take(), Address::parse(address)) else {
            return;
        };
        let is_next = (list.index, list.addresses.len(), length) == (index, position.into(), count);
        if !is_next || !(1..=MAX_MEMBERS).contains(&count.into()) {
            return;
        }
        list.addresses.push(address);
        if list.addresses.len() == usize::from(count) {
            self.complete = Some(list);
        } else {
            self.partial = Some((list, count));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_consistent_sequence_of_frames_is_a_list() {
        let too_long: Vec<_> = (0..6).map(|position| (1, position, 6, "a:1")).collect();
        for (frames, expected) in [
            (&[(1, 0, 2, "a:1"), (1, 1, 2, "b:1")][..], Some((1, 2))),
            (&[(1, 0, 2, "a:1"), (2, 0, 1, "b:1")], Some((2, 1))),
            (&[(1, 0, 1, "a:1"), (2, 0, 2, "b:1")], Some((1, 1))),
            (&[(1, 0, 2, "a:1"), (2, 1, 2, "b:1")], None),
            (&[(1, 0, 3, "a:1"), (1, 1, 2, "b:1")], None),
            (&[(1, 0, 3, "a:1"), (1, 2, 3, "c:1"), (1, 1, 3, "b:1")], None),
            (&[(1, 0, 2, "no address"), (1, 1, 2, "b:1")], None),
            (&[(1, 0, 0, "a:1")], None),
            (&[(1, 1, 1, "a:1")], None),
            (&too_long, None),
        ] {
            let mut received = MemberFrames::default();
            for &(index, position, count, address) in frames {
                received.push(index, position, count, address);
            }
            let list = received.complete.map(|list| (list.index, list.addresses.len()));
            assert_eq!(list, expected, "{frames:?}");
        }
    }
}
