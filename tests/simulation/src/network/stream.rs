//! A connection: one byte stream in each direction.

use std::collections::VecDeque;
use std::task::Waker;

use super::endpoint::{Endpoint, Side};
use crate::events::{Event, Queue};
use crate::time::{SECOND, Time};

/// The kernel closes a connection after this long without an acknowledgement.
pub(super) const UNACKNOWLEDGED: Time = 10 * SECOND;

/// A chunk of a stream.
#[derive(Debug)]
pub(super) enum Arrival {
    Bytes(Vec<u8>),
    End,
}

/// One direction of a connection.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// The chunks in flight.
    pub(super) chunks: VecDeque<Arrival>,
    /// Received bytes that have not been read.
    pub(super) inbox: VecDeque<u8>,
    /// EOF has arrived.
    pub(super) ended: bool,
    /// Bytes that were written and not read.
    pub(super) unread: usize,
    pub(super) capacity: usize,
    /// Nothing arrives before this.
    pub(super) last_at: Time,
    /// Arrivals that were due during a partition.
    pub(super) held_up: u32,
    /// The stream ends after this many more bytes.
    pub(super) cut_after: Option<usize>,
    pub(super) reader_open: bool,
    pub(super) writer_open: bool,
    /// The tasks that wait for bytes and for buffer space.
    pub(super) reader: Option<Waker>,
    pub(super) writer: Option<Waker>,
}

/// A connection of a client to a node.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) client: u8,
    pub(crate) slot: u8,
    /// The start of the current partition, in either direction.
    pub(super) cut_since: Option<Time>,
    /// One side disappeared without notifying the other.
    pub(super) half_open: bool,
    pub(super) to_server: Stream,
    pub(super) to_client: Stream,
}

impl Connection {
    pub(super) fn stream(&mut self, to: Side) -> &mut Stream {
        match to {
            Side::Server => &mut self.to_server,
            Side::Client => &mut self.to_client,
        }
    }

    pub(super) const fn ends(&self, to: Side) -> (Endpoint, Endpoint) {
        match to {
            Side::Server => (Endpoint::Client(self.client), Endpoint::Node(self.slot)),
            Side::Client => (Endpoint::Node(self.slot), Endpoint::Client(self.client)),
        }
    }
}

impl Stream {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, reader_open: true, writer_open: true, ..Self::default() }
    }

    pub(super) fn push(&mut self, at: Time, queue: &mut Queue, (conn, to): (u64, Side), arrival: Arrival) {
        self.last_at = self.last_at.max(at);
        self.chunks.push_back(arrival);
        queue.push(self.last_at, Event::Arrives { conn, to });
    }

    /// Discards all current and future input.
    pub(super) fn close_reader(&mut self) {
        self.reader_open = false;
        self.chunks.clear();
        self.inbox.clear();
        self.wake();
    }

    pub(super) fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }
}
