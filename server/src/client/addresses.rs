//! Maps connections to clients. Entries outlive their connections for a while, because locks do too.
//!
//! The log does not record connections, so a new leader knows only the owner of each lock that it
//! takes over. However, clients connect to every node and announce the prefix of their owner IDs.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ticketing_engine::{ConnId, HoldRecord, Nanos, SECOND};
use ticketing_protocol::handshake::owner_prefix;
use tokio::sync::Notify;

use crate::clock::Clock;

/// The number of closed connections to remember.
const MAX_CLOSED: usize = 16_384;

/// With sweeps, the number of closed connections that starts one, and the limit while it runs.
const SWEEP_AT: usize = MAX_CLOSED + MAX_CLOSED / 2;
const MAX_UNSWEPT: usize = 4 * MAX_CLOSED;

/// How far a client's owner prefix may have advanced by its acquires and the random gaps between their IDs.
const CARRIES: u32 = 15;

/// A client has at most two connections to a server, and its waiters can briefly remain on closed ones.
const MAX_RECENT_CONNECTIONS: usize = 8;

/// The identity of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    /// The client's self-reported name.
    pub(crate) name: Option<Box<str>>,
    /// The prefix of the client's first owner ID.
    pub(crate) owner_prefix: Option<u32>,
    /// The name of its credential; `None` without tenants.
    pub(crate) credential: Option<Arc<str>>,
}

/// The way in which a lock refers to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientRef {
    Connection(ConnId),
    OwnerPrefix(u32),
}

impl ClientRef {
    pub(crate) fn new(connection: Option<ConnId>, owner: u64) -> Self {
        connection.map_or(Self::OwnerPrefix(owner_prefix(owner)), Self::Connection)
    }
}

/// The addresses and names of clients.
#[derive(Debug)]
pub(crate) struct ClientAddresses {
    clock: Clock,
    registry: Mutex<Registry>,
    sweep_due: Notify,
}

/// The connections of one client, which all announce the same owner prefix.
#[derive(Clone, Copy, Debug, Default)]
struct Presence {
    open: u32,
    last_closed_at: Nanos,
}

#[derive(Debug, Default)]
struct Registry {
    by_connection: HashMap<ConnId, Client>,
    by_owner_prefix: BTreeSet<(u32, u64)>,
    /// Has an entry for each prefix in `by_owner_prefix`.
    presence: HashMap<u32, Presence>,
    leader_since: Nanos,
    /// The reasons of the operators' connections, each of which makes one forced release.
    reasons: HashMap<ConnId, Box<str>>,
    /// Closed connections, oldest first.
    closed: VecDeque<ConnId>,
    /// Older closed connections that were referenced at the last sweep.
    retained: Vec<ConnId>,
    has_sweeps: bool,
}

impl Registry {
    fn resolve(&self, client: ClientRef) -> Option<ConnId> {
        match client {
            ClientRef::Connection(connection) => Some(connection),
            ClientRef::OwnerPrefix(prefix) => {
                let near = (prefix.saturating_sub(CARRIES), 0)..=(prefix, u64::MAX);
                self.by_owner_prefix.range(near).next_back().map(|&(_, latest)| ConnId(latest))
            }
        }
    }

    fn remove(&mut self, connection: ConnId) {
        self.reasons.remove(&connection);
        if let Some(Client { owner_prefix: Some(prefix), .. }) = self.by_connection.remove(&connection) {
            self.by_owner_prefix.remove(&(prefix, connection.0));
            if self.by_owner_prefix.range((prefix, 0)..=(prefix, u64::MAX)).next().is_none() {
                self.presence.remove(&prefix);
            }
        }
    }

    fn presence_of(&mut self, connection: ConnId) -> Option<&mut Presence> {
        self.presence.get_mut(&self.by_connection.get(&connection)?.owner_prefix?)
    }
}

/// Marks the connection as closed when dropped.
pub(crate) struct OpenConnection<'a>(&'a ClientAddresses, ConnId);

impl ClientAddresses {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, registry: Mutex::default(), sweep_due: Notify::new() }
    }

    pub(crate) fn opened(&self, connection: ConnId, client: Client) -> OpenConnection<'_> {
        let mut registry = self.registry();
        if let Some(prefix) = client.owner_prefix {
            registry.by_owner_prefix.insert((prefix, connection.0));
            registry.presence.entry(prefix).or_default().open += 1;
        }
        registry.by_connection.insert(connection, client);
        OpenConnection(self, connection)
    }

    /// Finds the client of an acquire by its connection, or by its owner if it has no connection here.
    pub(crate) fn of(&self, connection: Option<ConnId>, owner: u64) -> Option<Client> {
        let registry = self.registry();
        let connection = registry.resolve(ClientRef::new(connection, owner))?;
        registry.by_connection.get(&connection).cloned()
    }

    /// Returns how many seconds ago the last connection of a holder's client closed, if none is open.
    ///
    /// That suggests a crash, so the result is `None` in the cases where it would not:
    /// - The holder has finished, and may exit.
    /// - The client has announced no owner prefix, so its other connections cannot be recognized.
    /// - The connection closed before this node became the leader. Behind a load balancer, the client closes its
    ///   connections to followers, and it may not have found the new leader yet.
    pub(crate) fn closed_secs(
        &self,
        now: Nanos,
        connection: Option<ConnId>,
        owner: u64,
        is_finished: bool,
    ) -> Option<u32> {
        let mut registry = self.registry();
        let connection = registry.resolve(ClientRef::new(connection, owner))?;
        let Presence { open, last_closed_at } = *registry.presence_of(connection)?;
        let is_closed = !is_finished && open == 0 && last_closed_at >= registry.leader_since;
        (now.saturating_sub(last_closed_at) / SECOND).try_into().ok().filter(|_| is_closed)
    }

    /// Records that this node has become the leader.
    pub(crate) fn start_leading(&self, now: Nanos) {
        self.registry().leader_since = now;
    }

    /// The latest connections of the client behind an acquire. An owner prefix is self-reported, so they must also
    /// have the same credential.
    pub(crate) fn connections_of(&self, connection: Option<ConnId>, owner: u64) -> BTreeSet<ConnId> {
        let mut found = BTreeSet::from_iter(connection);
        if let Some(Client { owner_prefix: Some(prefix), credential, .. }) = self.of(connection, owner) {
            let registry = self.registry();
            let all = registry.by_owner_prefix.range((prefix, 0)..=(prefix, u64::MAX));
            let recent = all.rev().take(MAX_RECENT_CONNECTIONS).map(|&(_, id)| ConnId(id));
            found.extend(
                recent.filter(|id| {
                    registry.by_connection.get(id).is_some_and(|it| it.credential == credential)
                }),
            );
        }
        found
    }

    /// The holder in an event. An owner prefix is self-reported, so a match by it names no credential.
    pub(crate) fn holder(&self, record: &HoldRecord) -> Option<Client> {
        let client = self.of(record.connection(), record.owner)?;
        Some(Client { credential: record.connection().and(client.credential), ..client })
    }

    /// The number of open sessions.
    pub(crate) fn sessions(&self) -> usize {
        let registry = self.registry();
        registry.by_connection.len().saturating_sub(registry.closed.len() + registry.retained.len())
    }

    /// The reason for the forced release that an operator made on `connection`.
    pub(crate) fn reason(&self, connection: ConnId) -> Option<String> {
        self.registry().reasons.get(&connection).cloned().map(Into::into)
    }

    /// Leaves the removal of closed connections to [`Self::sweep`].
    pub(crate) fn enable_sweeps(&self) {
        self.registry().has_sweeps = true;
    }

    /// Waits until a sweep is due, and returns the number of closed connections that it may remove.
    pub(crate) async fn sweep_due(&self) -> usize {
        loop {
            let closed = self.registry().closed.len();
            if closed >= SWEEP_AT {
                return closed - MAX_CLOSED;
            }
            self.sweep_due.notified().await;
        }
    }

    /// Removes the oldest `candidates` closed connections and those retained earlier, unless they are marked.
    pub(crate) fn sweep(&self, candidates: usize, marked: &BTreeSet<ClientRef>) {
        let registry = &mut *self.registry();
        let marked = marked.iter().filter_map(|&client| registry.resolve(client)).collect::<BTreeSet<_>>();
        let mut old = std::mem::take(&mut registry.retained);
        old.extend(registry.closed.drain(..candidates.min(registry.closed.len())));
        old.extract_if(.., |connection| !marked.contains(connection)).for_each(|it| registry.remove(it));
        registry.retained = old;
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        // The data is consistent at all times, so poisoning is harmless.
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenConnection<'_> {
    pub(crate) const fn connection(&self) -> ConnId {
        self.1
    }

    pub(crate) fn set_reason(&self, reason: &str) {
        self.0.registry().reasons.insert(self.1, reason.into());
    }
}

impl Drop for OpenConnection<'_> {
    fn drop(&mut self) {
        let mut registry = self.0.registry();
        if let Some(presence) = registry.presence_of(self.1) {
            *presence =
                Presence { open: presence.open.saturating_sub(1), last_closed_at: self.0.clock.now() };
        }
        registry.closed.push_back(self.1);
        if registry.closed.len() == SWEEP_AT {
            self.0.sweep_due.notify_one();
        }
        let limit = if registry.has_sweeps { MAX_UNSWEPT } else { MAX_CLOSED };
        if registry.closed.len() > limit
            && let Some(oldest) = registry.closed.pop_front()
        {
            registry.remove(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(port: u16, owner_prefix: Option<u32>) -> Client {
        Client {
            address: SocketAddr::from(([10, 0, 0, 7], port)),
            name: None,
            owner_prefix,
            credential: None,
        }
    }

    #[test]
    fn an_address_outlives_its_connection_for_a_while() {
        let addresses = ClientAddresses::new(Clock::SYSTEM);
        let _stays = addresses.opened(ConnId(0), client(1, None));
        for connection in 1..=MAX_CLOSED as u64 + 1 {
            drop(addresses.opened(ConnId(connection), client(1, Some(7))));
        }
        let registry = |connection| addresses.of(Some(ConnId(connection)), 0).is_some();
        assert_eq!(
            [0, 1, 2, MAX_CLOSED as u64 + 1, u64::MAX].map(registry),
            [true, false, true, true, false]
        );
        assert_eq!(addresses.registry().by_owner_prefix.len(), MAX_CLOSED);
    }

    #[test]
    fn a_holder_is_closed_only_if_it_is_unfinished_and_its_client_has_no_open_connection() {
        let addresses = ClientAddresses::new(Clock::of(|| 100 * SECOND));
        let closed = |connection| addresses.closed_secs(112 * SECOND, Some(ConnId(connection)), 0, false);
        let [first, second] = [1, 2].map(|id| addresses.opened(ConnId(id), client(1, Some(7))));
        let _other_client = addresses.opened(ConnId(3), client(1, Some(8)));
        drop(addresses.opened(ConnId(4), client(1, None)));
        drop(first);
        assert_eq!([1, 2, 3, 4, 5].map(closed), [None; 5]);
        drop(second);
        assert_eq!([1, 2, 3, 4].map(closed), [Some(12), Some(12), None, None]);
        assert_eq!(addresses.closed_secs(112 * SECOND, Some(ConnId(1)), 0, true), None);
        for (leader_since, expected) in [(101, None), (99, Some(12))] {
            addresses.start_leading(leader_since * SECOND);
            assert_eq!(addresses.closed_secs(112 * SECOND, None, 7 << 32, false), expected);
        }

        let reconnected = addresses.opened(ConnId(5), client(1, Some(7)));
        assert_eq!(closed(1), None);
        drop(reconnected);
        addresses.sweep(usize::MAX, &[ClientRef::Connection(ConnId(1))].into());
        assert_eq!(closed(1), Some(12));
        addresses.sweep(usize::MAX, &BTreeSet::new());
        assert!(addresses.registry().presence.keys().eq(&[8]));
    }

    #[test]
    fn owner_maps_to_the_latest_client_with_the_nearest_lower_prefix() {
        let addresses = ClientAddresses::new(Clock::SYSTEM);
        for (port, prefix) in [(1, Some(100)), (2, Some(102)), (3, Some(100)), (4, None)] {
            drop(addresses.opened(ConnId(port.into()), client(port, prefix)));
        }
        let port =
            |prefix: u64| addresses.of(None, prefix << 32 | 9).map_or(0, |client| client.address.port());
        assert_eq!([0, 99, 100, 101, 102, 117, 118].map(port), [0, 0, 3, 3, 2, 2, 0]);
        assert_eq!(addresses.of(Some(ConnId(4)), 100 << 32), Some(client(4, None)));

        drop(
            addresses.opened(ConnId(0), Client { credential: Some("other".into()), ..client(5, Some(100)) }),
        );
        for connection in [None, Some(ConnId(1))] {
            assert_eq!(addresses.connections_of(connection, 100 << 32), [ConnId(1), ConnId(3)].into());
        }
        assert_eq!(addresses.connections_of(Some(ConnId(4)), 100 << 32), [ConnId(4)].into());
    }
}
