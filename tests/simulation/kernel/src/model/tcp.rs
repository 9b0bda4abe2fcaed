//! One TCP connection, as a queue of packets in each direction.
//!
//! A packet that cannot be delivered stays queued, which stands for retransmission. After a loss, it waits for
//! an exponential backoff. Acknowledgments and keepalive probes are not packets: they succeed whenever both
//! directions are up.

use std::collections::VecDeque;
use std::mem;
use std::ops::{Index, IndexMut};

use libc::{EAGAIN, ECONNREFUSED, ECONNRESET, EPIPE, ETIMEDOUT};
use libc::{EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP};
use rand::RngExt;
use rand::rngs::StdRng;

use super::links::{Links, Route};
use crate::types::{Connection, MILLISECOND, ObjectId, SECOND, Side, SysResult};

// The defaults of Linux.
const CONNECT_TIMEOUT: u64 = 127 * SECOND;
const RETRANSMISSION_TIMEOUT: u64 = 924 * SECOND;
const MIN_BACKOFF: u64 = 200 * MILLISECOND;
const MIN_CONNECT_BACKOFF: u64 = SECOND;
const MAX_BACKOFF: u64 = 120 * SECOND;

/// The largest packet on a route with a limited bandwidth.
const SEGMENT_BYTES: usize = 1460;

#[derive(Clone, Copy)]
pub(crate) struct Options {
    pub(crate) keepalive: bool,
    pub(crate) idle: u64,
    pub(crate) interval: u64,
    pub(crate) max_probes: u64,
    pub(crate) user_timeout: Option<u64>,
    pub(crate) reset_on_close: bool,
    /// The delay before the first retransmission.
    pub(crate) min_backoff: u64,
}

impl Default for Options {
    fn default() -> Self {
        let (idle, interval) = (7200 * SECOND, 75 * SECOND);
        Self {
            keepalive: false,
            idle,
            interval,
            max_probes: 9,
            user_timeout: None,
            reset_on_close: false,
            min_backoff: MIN_BACKOFF,
        }
    }
}

enum Packet {
    Syn,
    SynAck,
    Ack,
    Data(Vec<u8>),
    Fin,
    Reset,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// The host has no such connection, and responds to packets with a reset.
    #[default]
    Closed,
    Connecting,
    Open,
    /// The program has closed the socket, and the host still sends the buffered bytes.
    Orphaned,
    /// The program has seen a reset, and a proxy still sends the buffered bytes.
    Detached,
}

#[derive(Default)]
pub(crate) struct Endpoint {
    pub(crate) stalled_until: u64,
    pub(crate) write_quota: usize,
    pub(crate) error: Option<i32>,
    pub(super) options: Options,
    pub(super) socket: Option<ObjectId>,
    /// Whether the readiness has changed.
    pub(super) has_edge: bool,
    state: State,
    buffer_bytes: usize,
    /// Packets that have no arrival time yet.
    unsent: VecDeque<Packet>,
    /// With a limited bandwidth, a connection sends one packet at a time, so that connections share it fairly.
    sending_until: u64,
    /// The last delay before a retransmission, or 0 if the last packet arrived.
    backoff: u64,
    retransmit_at: u64,
    in_flight: VecDeque<(u64, Packet)>,
    outgoing_bytes: usize,
    received: VecDeque<u8>,
    sent_fin: bool,
    received_fin: bool,
    unacknowledged_since: Option<u64>,
    last_received: u64,
    probes: u64,
}

/// Usually returns `length`, and sometimes a random shorter length.
fn split(length: usize, rng: &mut StdRng) -> usize {
    if length > 1 && rng.random_ratio(1, 16) { rng.random_range(1..length) } else { length }
}

impl Endpoint {
    pub(super) fn write(&mut self, bytes: &[u8], rng: &mut StdRng) -> SysResult<usize> {
        if self.is_reset() || self.sent_fin {
            return Err(self.error.take().unwrap_or(EPIPE));
        }
        if self.send_space() == 0 {
            return Err(EAGAIN);
        }
        let length = bytes.len().min(self.send_space());
        let parts: [&[u8]; 2] = bytes[..length].split_at(split(length, rng)).into();
        self.unsent
            .extend(parts.iter().filter(|part| !part.is_empty()).map(|part| Packet::Data(part.to_vec())));
        self.outgoing_bytes += length;
        self.write_quota -= length;
        Ok(length)
    }

    pub(super) fn read(&mut self, limit: usize, peek: bool, rng: &mut StdRng) -> SysResult<Vec<u8>> {
        if self.received.is_empty() && !self.received_fin {
            let error = if self.is_reset() { self.error.take() } else { Some(EAGAIN) };
            return error.map_or(Ok(Vec::new()), Err);
        }
        let available = limit.min(self.received.len());
        if peek {
            return Ok(self.received.range(..available).copied().collect());
        }
        let length = split(available, rng);
        // A short read implies an empty buffer, so the remainder must look like a new arrival.
        self.has_edge |= length < available;
        Ok(self.received.drain(..length).collect())
    }

    pub(crate) fn shutdown(&mut self) -> SysResult<()> {
        if self.state != State::Open {
            return Err(libc::ENOTCONN);
        }
        if !mem::replace(&mut self.sent_fin, true) {
            self.unsent.push_back(Packet::Fin);
        }
        Ok(())
    }

    pub(super) fn close(&mut self) {
        self.socket = None;
        if self.received.is_empty() && !self.options.reset_on_close && self.shutdown().is_ok() {
            self.state = State::Orphaned;
        } else if !self.is_reset() {
            self.abort();
        }
    }

    pub(super) fn abort(&mut self) {
        self.state = State::Closed;
        // A reset discards the send buffer, which includes the packets that await retransmission.
        if mem::take(&mut self.backoff) > 0 {
            self.in_flight.clear();
            self.retransmit_at = 0;
        }
        self.unsent = [Packet::Reset].into();
    }

    /// Drops the connection without notifying the peer.
    pub(crate) fn fail(&mut self, error: i32) {
        if !self.is_reset() {
            (self.error, self.has_edge) = (Some(error), true);
        }
        self.state = State::Closed;
        self.unsent.clear();
        self.in_flight.clear();
    }

    pub(crate) fn detach(&mut self) {
        if self.shutdown().is_ok() {
            (self.state, self.error, self.has_edge) = (State::Detached, Some(ECONNRESET), true);
        }
    }

    pub(super) fn readiness(&self) -> i32 {
        let flag = |condition: bool, events| if condition { events } else { 0 };
        flag(!self.received.is_empty(), EPOLLIN)
            | flag(self.send_space() > 0, EPOLLOUT)
            | flag(self.received_fin, EPOLLIN | EPOLLRDHUP)
            | flag(self.is_reset(), EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLHUP)
            | flag(self.error.is_some(), EPOLLERR)
    }

    pub(crate) fn connect_result(&mut self) -> SysResult<()> {
        if self.state == State::Connecting { Err(EAGAIN) } else { self.error.take().map_or(Ok(()), Err) }
    }

    fn is_reset(&self) -> bool {
        matches!(self.state, State::Closed | State::Detached)
    }

    fn send_space(&self) -> usize {
        if self.state == State::Open {
            self.write_quota.min(self.buffer_bytes - self.outgoing_bytes)
        } else {
            0
        }
    }

    fn has_window(&self) -> bool {
        self.state != State::Open || self.received.len() < self.buffer_bytes
    }

    fn next_arrival(&self) -> Option<u64> {
        self.in_flight.front().map(|&(time, _)| time.max(self.stalled_until).max(self.retransmit_at))
    }

    fn is_sending(&self) -> bool {
        !self.unsent.is_empty() || !self.in_flight.is_empty()
    }

    fn back_off(&mut self, now: u64) {
        if self.state == State::Closed {
            // A reset is not retransmitted.
            return self.in_flight.clear();
        }
        let min =
            if self.state == State::Connecting { MIN_CONNECT_BACKOFF } else { self.options.min_backoff };
        self.backoff = (2 * self.backoff).clamp(min, MAX_BACKOFF);
        self.retransmit_at = now + self.backoff;
    }

    /// Returns whether the packet completed the handshake of a server.
    fn receive(&mut self, packet: Packet, is_listening: impl Fn() -> bool) -> bool {
        match (self.state, packet) {
            (State::Detached, _) if self.is_sending() => {}
            (State::Connecting, Packet::Reset) => self.fail(ECONNREFUSED),
            (_, Packet::Reset) => self.fail(ECONNRESET),
            (State::Closed, Packet::Syn) if is_listening() => {
                self.state = State::Connecting;
                self.unsent.push_back(Packet::SynAck);
            }
            (State::Connecting, Packet::SynAck) => {
                self.state = State::Open;
                self.unsent.push_back(Packet::Ack);
            }
            (State::Connecting, Packet::Ack) if is_listening() => {
                self.state = State::Open;
                return true;
            }
            (State::Open, Packet::Data(bytes)) => self.received.extend(bytes),
            (State::Open | State::Orphaned, Packet::Fin) => self.received_fin = true,
            _ => self.abort(),
        }
        false
    }
}

pub(crate) struct Tcp {
    pub(crate) info: Connection,
    pub(crate) is_silenced: bool,
    endpoints: [Endpoint; 2],
}

impl Tcp {
    pub(super) fn connect(info: Connection, buffer_bytes: usize) -> Self {
        let endpoint = || Endpoint { buffer_bytes, write_quota: usize::MAX, ..Endpoint::default() };
        let client = Endpoint { state: State::Connecting, unsent: [Packet::Syn].into(), ..endpoint() };
        Self { info, is_silenced: false, endpoints: [client, endpoint()] }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.endpoints.iter().all(|end| end.state == State::Open)
    }

    pub(super) fn is_finished(&self) -> bool {
        self.endpoints.iter().all(|end| end.state != State::Open && end.socket.is_none() && !end.is_sending())
    }

    pub(super) fn route(&self, from: Side) -> Route {
        match from {
            Side::Client => (self.info.client, self.info.server),
            Side::Server => (self.info.server, self.info.client),
        }
    }

    fn is_up(&self, from: Side, links: &Links) -> bool {
        !self.is_silenced && links.is_up(self.route(from))
    }

    /// Whether an acknowledgment or a probe gets through.
    fn can_signal(&self, from: Side, links: &Links) -> bool {
        self.is_up(from, links) && !links.loses_all(self.route(from))
    }

    fn can_deliver(&self, from: Side, links: &Links) -> bool {
        // A reset must not wait behind data for a receive window.
        self.is_up(from, links) && (self[from.peer()].has_window() || self[from].state == State::Closed)
    }

    /// Sends the new packets of `from`, and returns the time of its next delivery or transmission.
    pub(super) fn transmit(
        &mut self,
        from: Side,
        now: u64,
        links: &mut Links,
        rng: &mut StdRng,
    ) -> Option<u64> {
        let route = self.route(from);
        let can_deliver = self.can_deliver(from, links);
        let end = &mut self[from];
        while end.sending_until <= now
            && let Some(mut packet) = end.unsent.pop_front()
        {
            if let Packet::Data(bytes) = &mut packet {
                if bytes.len() > SEGMENT_BYTES && links.bandwidths.contains_key(&route) {
                    end.unsent.push_front(Packet::Data(bytes.split_off(SEGMENT_BYTES)));
                }
                end.sending_until = links.occupy(route, now, bytes.len());
            }
            end.in_flight.push_back((now.max(end.sending_until) + links.latency(route, rng), packet));
            end.unacknowledged_since.get_or_insert(now);
        }
        let next_packet = end.unsent.front().map(|_| end.sending_until);
        end.next_arrival().filter(|_| can_deliver).into_iter().chain(next_packet).min()
    }

    /// Delivers the packets that are due. Returns whether the connection became ready to accept.
    pub(super) fn deliver(
        &mut self,
        from: Side,
        now: u64,
        links: &mut Links,
        rng: &mut StdRng,
        is_listening: impl Fn() -> bool,
    ) -> bool {
        let mut is_established = false;
        while self[from].next_arrival().is_some_and(|time| time <= now) && self.can_deliver(from, links) {
            let route = self.route(from);
            let is_oversized = matches!(
                self[from].in_flight.front(),
                Some((_, Packet::Data(bytes))) if links.drops_oversized(route, bytes)
            );
            if is_oversized || links.loses_packet(route, rng) {
                self[from].back_off(now);
                break;
            }
            let is_acknowledged = self.can_signal(from.peer(), links);
            let sender = &mut self[from];
            let Some((_, packet)) = sender.in_flight.pop_front() else { break };
            sender.backoff = 0;
            if let Packet::Data(bytes) = &packet {
                sender.has_edge |= sender.send_space() == 0;
                sender.outgoing_bytes -= bytes.len();
            }
            if is_acknowledged {
                (sender.unacknowledged_since, sender.last_received, sender.probes) = (None, now, 0);
            }
            let receiver = &mut self[from.peer()];
            (receiver.has_edge, receiver.last_received, receiver.probes) = (true, now, 0);
            is_established |= receiver.receive(packet, &is_listening);
        }
        is_established
    }

    /// Runs the retransmission and keepalive timers of `side`.
    pub(super) fn run_timers(&mut self, side: Side, now: u64, links: &Links) {
        let can_send = self.can_signal(side, links);
        let is_reachable = can_send && self.can_signal(side.peer(), links) && self[side].backoff == 0;
        let has_window = self[side.peer()].has_window();
        let end = &mut self[side];
        if end.is_reset() {
            if !can_send {
                end.in_flight.clear();
            }
            return;
        }
        let Options { keepalive, idle, interval, max_probes, user_timeout, .. } = end.options;
        let is_connecting = end.state == State::Connecting;
        let is_sending = is_connecting || end.is_sending();
        if is_sending {
            end.unacknowledged_since.get_or_insert(now);
        }
        let silence = now - end.last_received;
        let has_expired = if let Some(since) = end.unacknowledged_since {
            now - since
                >= user_timeout.unwrap_or(if is_connecting {
                    CONNECT_TIMEOUT
                } else {
                    RETRANSMISSION_TIMEOUT
                })
        } else if keepalive && silence >= idle + end.probes * interval {
            end.probes += 1;
            user_timeout.map_or(end.probes > max_probes, |timeout| end.probes > 1 && silence >= timeout)
        } else {
            return;
        };
        // As on Linux, `TCP_USER_TIMEOUT` also limits how long the peer's window may stay closed.
        let is_stuck = is_sending && !has_window && user_timeout.is_some();
        if has_expired {
            end.fail(ETIMEDOUT);
        } else if is_reachable && !is_stuck {
            (end.unacknowledged_since, end.last_received, end.probes) = (None, now, 0);
            if self.endpoints.iter().all(|end| !end.is_sending()) && self[side.peer()].is_reset() {
                self[side.peer()].abort();
            }
        }
    }
}

impl Index<Side> for Tcp {
    type Output = Endpoint;

    fn index(&self, side: Side) -> &Endpoint {
        &self.endpoints[side as usize]
    }
}

impl IndexMut<Side> for Tcp {
    fn index_mut(&mut self, side: Side) -> &mut Endpoint {
        &mut self.endpoints[side as usize]
    }
}
