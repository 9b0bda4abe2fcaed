//! The cluster's current members, as reported by its nodes.
//!
//! A leader notice needs an open session. Connections to all members ensure that one remains when the leader
//! fails, even after every configured address has been retired.

use ticketing_protocol::handshake::Domain;

use super::connection::Connection;
use crate::config::address::Address;
use crate::session::MemberList;

/// The newest member list of the fencing domain that the client uses.
#[derive(Debug, Default)]
pub(super) struct Members {
    pub(super) domain: Option<Domain>,
    list: Option<MemberList>,
}

impl Members {
    /// Adopts the domain and the newest list of the open sessions. Foreign servers must be marked first.
    pub(super) fn update(&mut self, connections: &[Connection]) {
        for connection in connections.iter().filter(|one| !one.is_foreign) {
            let Some(domain) = connection.handle.as_ref().and_then(|handle| handle.server_info.domain) else {
                continue;
            };
            if self.domain.replace(domain) != Some(domain) {
                self.list = None;
            }
            let index = |list: &Option<MemberList>| list.as_ref().map(|list| list.index);
            if index(&connection.members) > index(&self.list) {
                self.list.clone_from(&connection.members);
            }
        }
    }

    pub(super) fn addresses(&self) -> &[Address] {
        self.list.as_ref().map_or(&[], |list| &list.addresses)
    }

    pub(super) fn contains(&self, connection: &Connection) -> bool {
        self.addresses().iter().any(|address| address.text == connection.address)
    }
}
