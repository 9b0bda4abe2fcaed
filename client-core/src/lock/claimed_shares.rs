//! The shares of the live tickets from which a fencing claim was created.
//!
//! Every ticket reaches a guard as a `Claim`. Users construct that struct, so it cannot gain a field for the
//! share, and their own SQL reads its key, so the share cannot be encoded there. The guard looks it up here.

use std::collections::BTreeMap;

use ticketing_protocol::handshake::Domain;

use crate::system::mutex::Mutex;
use crate::types::share::Share;

/// The token, domain and key of a grant.
type GrantId = (u64, Option<[u8; 16]>, String);

/// Counts the registrations of each share, because several tickets can adopt one grant.
static SHARES: Mutex<BTreeMap<GrantId, (Share, usize)>> = Mutex::new(BTreeMap::new());

fn grant_id(key: &str, token: u64, domain: Option<Domain>) -> GrantId {
    (token, domain.map(|domain| domain.0), key.to_owned())
}

pub(crate) fn find(key: &str, token: u64, domain: Option<Domain>) -> Option<Share> {
    SHARES.lock().get(&grant_id(key, token, domain)).map(|&(share, _)| share)
}

/// Makes a share available to [`find`] until this value is dropped.
pub(crate) struct ClaimedShare(GrantId);

impl ClaimedShare {
    pub(crate) fn register(key: &str, token: u64, domain: Option<Domain>, share: Share) -> Self {
        let id = grant_id(key, token, domain);
        SHARES.lock().entry(id.clone()).or_insert((share, 0)).1 += 1;
        Self(id)
    }
}

impl Drop for ClaimedShare {
    fn drop(&mut self) {
        let mut shares = SHARES.lock();
        match shares.get_mut(&self.0) {
            Some((_, count)) if *count > 1 => *count -= 1,
            _ => _ = shares.remove(&self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_is_found_until_its_last_registration_is_dropped() {
        let share = Share::new(5, 1, 2);
        let [first, second] = [(); 2].map(|()| ClaimedShare::register("claimed", 7, None, share));
        drop(first);
        assert_eq!(find("claimed", 7, None), Some(share));
        assert_eq!(find("claimed", 7, Some(Domain::default())), None);
        drop(second);
        assert_eq!(find("claimed", 7, None), None);
    }
}
