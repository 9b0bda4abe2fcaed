//! All sockets and connections, and the schedule of packet deliveries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::net::SocketAddrV4;

use rand::rngs::StdRng;

use super::links::Links;
use super::tcp::{Options, Tcp};
use crate::types::{ConnId, Connection, Host, MILLISECOND, ObjectId, Side};

/// The resolution of the TCP timers, and the retransmission interval on a blocked route.
const TICK: u64 = 100 * MILLISECOND;

pub(crate) struct Socket {
    pub(crate) is_nonblocking: bool,
    pub(crate) local: SocketAddrV4,
    pub(super) host: Host,
    pub(super) options: Options,
    pub(super) stream: Option<(ConnId, Side)>,
    pub(super) backlog: VecDeque<ConnId>,
}

pub(crate) struct Network {
    pub(crate) links: Links,
    pub(crate) buffer_bytes: usize,
    pub(crate) supports_rto_min: bool,
    pub(crate) connections: BTreeMap<ConnId, Tcp>,
    pub(super) sockets: BTreeMap<ObjectId, Socket>,
    pub(super) listeners: BTreeMap<(Host, u16), ObjectId>,
    /// Sockets whose readiness has changed.
    pub(super) edges: Vec<ObjectId>,
    deliveries: BTreeSet<(u64, ConnId, Side)>,
    next_tick: u64,
    last_id: u64,
    rng: StdRng,
}

impl Network {
    pub(super) fn new(rng: StdRng) -> Self {
        Self {
            links: Links::default(),
            buffer_bytes: 256 << 10,
            supports_rto_min: true,
            connections: BTreeMap::new(),
            sockets: BTreeMap::new(),
            listeners: BTreeMap::new(),
            edges: Vec::new(),
            deliveries: BTreeSet::new(),
            next_tick: 0,
            last_id: 0,
            rng,
        }
    }

    pub(super) fn connect(&mut self, client: Host, server: Host, port: u16) -> ConnId {
        self.last_id += 1;
        let id = ConnId(self.last_id);
        self.connections.insert(id, Tcp::connect(Connection { id, client, server, port }, self.buffer_bytes));
        id
    }

    /// Changes a connection, and schedules the resulting deliveries and wake-ups.
    pub(crate) fn update<R>(
        &mut self,
        id: ConnId,
        now: u64,
        change: impl FnOnce(&mut Tcp, &mut StdRng) -> R,
    ) -> Option<R> {
        let tcp = self.connections.get_mut(&id)?;
        let result = change(tcp, &mut self.rng);
        for side in Side::BOTH {
            if let Some(time) = tcp.transmit(side, now, &mut self.links, &mut self.rng) {
                self.deliveries.insert((time, id, side));
            }
            if mem::take(&mut tcp[side].has_edge) {
                self.edges.extend(tcp[side].socket);
            }
        }
        Some(result)
    }

    /// Processes everything that is due, and returns the time of the next event.
    pub(super) fn advance(&mut self, now: u64) -> u64 {
        if now >= self.next_tick {
            self.next_tick = now + TICK;
            self.connections.retain(|_, tcp| {
                Side::BOTH.into_iter().for_each(|side| tcp.run_timers(side, now, &self.links));
                !tcp.is_finished()
            });
            for id in Vec::from_iter(self.connections.keys().copied()) {
                self.update(id, now, |_, _| ());
            }
        }
        while let Some(&(time, id, from)) = self.deliveries.first() {
            if time > now {
                return time.min(self.next_tick);
            }
            self.deliveries.pop_first();
            let Some(tcp) = self.connections.get_mut(&id) else { continue };
            let address = (tcp.info.server, tcp.info.port);
            if tcp
                .deliver(from, now, &mut self.links, &mut self.rng, || self.listeners.contains_key(&address))
            {
                let listener = self.listeners[&address];
                self.sockets.entry(listener).and_modify(|socket| socket.backlog.push_back(id));
                self.edges.push(listener);
            }
            self.update(id, now, |_, _| ());
        }
        self.next_tick
    }

    pub(super) fn readiness(&self, object: ObjectId) -> i32 {
        match self.sockets.get(&object) {
            Some(&Socket { stream: Some((id, side)), .. }) => self.connections[&id][side].readiness(),
            Some(listener) if !listener.backlog.is_empty() => libc::EPOLLIN,
            _ => 0,
        }
    }

    pub(super) fn close(&mut self, object: ObjectId, now: u64) -> Option<(Connection, Side)> {
        let socket = self.sockets.remove(&object)?;
        self.listeners.retain(|_, listener| *listener != object);
        if !self.links.powered_off.contains(&socket.host) {
            for id in socket.backlog {
                self.update(id, now, |tcp, _| tcp[Side::Server].abort());
            }
        }
        let (id, side) = socket.stream?;
        self.update(id, now, |tcp, _| {
            tcp[side].close();
            (tcp.info, side)
        })
    }

    pub(super) fn power_off(&mut self, host: Host) {
        self.links.powered_off.insert(host);
        for tcp in self.connections.values_mut() {
            for side in Side::BOTH {
                if tcp.route(side).0 == host {
                    tcp[side].fail(libc::ECONNRESET);
                }
            }
        }
    }
}
