//! Which client is behind a connection, also for a while after its end: what it holds outlives it.
//!
//! The log names no connections, so a new leader knows only the owner of what it takes over. But clients
//! connect to every node, and tell each one with what their owners begin.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ticketing_engine::ConnId;
use ticketing_protocol::handshake::owner_prefix;

/// So many connections that have ended are remembered.
const ENDED: usize = 16_384;

/// By so much the prefix of a client's owners may have grown: 64 billion acquires.
const CARRIES: u32 = 15;

/// Who is at the other end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    /// How it calls itself.
    pub(crate) name: Option<Box<str>>,
    /// Of its first acquire.
    pub(crate) owner_prefix: Option<u32>,
}

/// The addresses and names of clients.
#[derive(Debug, Default)]
pub(crate) struct ClientAddresses(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    by_connection: HashMap<ConnId, Client>,
    by_owner_prefix: BTreeSet<(u32, u64)>,
    /// The oldest first.
    ended: VecDeque<ConnId>,
}

/// A connection that is open.
pub(crate) struct Open<'a>(&'a ClientAddresses, ConnId);

impl ClientAddresses {
    pub(crate) fn opened(&self, connection: ConnId, client: Client) -> Open<'_> {
        let mut known = self.known();
        known.by_owner_prefix.extend(client.owner_prefix.map(|prefix| (prefix, connection.0)));
        known.by_connection.insert(connection, client);
        Open(self, connection)
    }

    /// The client of an acquire: by its connection, or by its owner if it has none here.
    pub(crate) fn of(&self, connection: Option<ConnId>, owner: u64) -> Option<Client> {
        let known = self.known();
        let connection = connection.or_else(|| {
            let prefix = owner_prefix(owner);
            let near = (prefix.saturating_sub(CARRIES), 0)..=(prefix, u64::MAX);
            known.by_owner_prefix.range(near).next_back().map(|&(_, latest)| ConnId(latest))
        })?;
        known.by_connection.get(&connection).cloned()
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        // What is behind it is whole at every moment.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Open<'_> {
    pub(crate) const fn connection(&self) -> ConnId {
        self.1
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        let Known { by_connection, by_owner_prefix, ended } = &mut *self.0.known();
        ended.push_back(self.1);
        if ended.len() > ENDED
            && let Some(oldest) = ended.pop_front()
            && let Some(Client { owner_prefix: Some(prefix), .. }) = by_connection.remove(&oldest)
        {
            by_owner_prefix.remove(&(prefix, oldest.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(port: u16, owner_prefix: Option<u32>) -> Client {
        Client { address: SocketAddr::from(([10, 0, 0, 7], port)), name: None, owner_prefix }
    }

    #[test]
    fn an_address_outlives_its_connection_for_a_while() {
        let addresses = ClientAddresses::default();
        let _stays = addresses.opened(ConnId(0), client(1, None));
        for connection in 1..=ENDED as u64 + 1 {
            drop(addresses.opened(ConnId(connection), client(1, Some(7))));
        }
        let known = |connection| addresses.of(Some(ConnId(connection)), 0).is_some();
        assert_eq!([0, 1, 2, ENDED as u64 + 1, u64::MAX].map(known), [true, false, true, true, false]);
        assert_eq!(addresses.known().by_owner_prefix.len(), ENDED);
    }

    #[test]
    fn an_owner_is_of_the_latest_client_that_began_just_below_it() {
        let addresses = ClientAddresses::default();
        for (port, prefix) in [(1, Some(100)), (2, Some(102)), (3, Some(100)), (4, None)] {
            drop(addresses.opened(ConnId(port.into()), client(port, prefix)));
        }
        let port =
            |prefix: u64| addresses.of(None, prefix << 32 | 9).map_or(0, |client| client.address.port());
        assert_eq!([0, 99, 100, 101, 102, 117, 118].map(port), [0, 0, 3, 3, 2, 2, 0]);
        assert_eq!(addresses.of(Some(ConnId(4)), 100 << 32), Some(client(4, None)));
    }
}
