//! The byte streams between clients and servers. They have bounded buffers, deliver in order and in
//! arbitrary chunks, stall during partitions, and can be truncated after any byte.

use std::io::{Error, ErrorKind, Result};
use std::task::{Poll, Waker};

use tokio::io::ReadBuf;

use super::Network;
use super::endpoint::{Endpoint, Side};
use super::stream::{Arrival, Connection, Stream, UNACKNOWLEDGED};
use crate::events::{Event, Queue};
use crate::random::Random;
use crate::time::{SECOND, Time};

impl Network {
    pub(crate) fn open(&mut self, random: &mut Random, client: u8, slot: u8) -> u64 {
        let mut stream = || {
            let capacity = random.between(self.buffers.0, self.buffers.1);
            Stream::new(usize::try_from(capacity).unwrap_or(usize::MAX))
        };
        let (to_server, to_client) = (stream(), stream());
        let id = self.next_conn;
        self.next_conn += 1;
        let conn = Connection { client, slot, cut_since: None, half_open: false, to_server, to_client };
        self.conns.insert(id, conn);
        id
    }

    pub(crate) fn conn(&self, id: u64) -> Option<&Connection> {
        self.conns.get(&id)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u64> + '_ {
        self.conns.keys().copied()
    }

    /// Connections of a process.
    pub(crate) fn ids_of(&self, endpoint: Endpoint) -> Vec<u64> {
        let of = |conn: &Connection| match endpoint {
            Endpoint::Node(slot) => conn.slot == slot,
            Endpoint::Client(client) => conn.client == client,
        };
        self.conns.iter().filter(|(_, conn)| of(conn)).map(|(&id, _)| id).collect()
    }

    /// Writes bytes towards `to`, and returns how many the socket accepted.
    pub(crate) fn write(
        &mut self,
        now: Time,
        queue: &mut Queue,
        random: &mut Random,
        (id, to): (u64, Side),
        bytes: &[u8],
        writer: &Waker,
    ) -> Poll<Result<usize>> {
        let broken = || Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        let Some((from, end)) = self.conns.get(&id).map(|conn| conn.ends(to)) else { return broken() };
        let delay = self.delay(random, from, end);
        if to == Side::Server {
            self.pass_proxy(now, queue, random, id);
        }
        let Some(stream) = self.conns.get_mut(&id).map(|conn| conn.stream(to)) else { return broken() };
        if !stream.writer_open {
            return broken();
        }
        let taken = bytes.len().min(stream.capacity.saturating_sub(stream.unread));
        if taken == 0 && !bytes.is_empty() {
            stream.writer = Some(writer.clone());
            return Poll::Pending;
        }
        stream.unread += taken;
        let mut rest = bytes.get(..taken).unwrap_or_default();
        while !rest.is_empty() {
            // Occasionally split the write.
            let piece = if random.chance(0.05) { 1 + random.index(rest.len()) } else { rest.len() };
            let (piece, later) = rest.split_at(piece);
            rest = later;
            stream.push(now + delay, queue, (id, to), Arrival::Bytes(piece.to_vec()));
        }
        Poll::Ready(Ok(taken))
    }

    /// Reads what has arrived at this end.
    pub(crate) fn read(
        &mut self,
        (id, side): (u64, Side),
        buffer: &mut ReadBuf<'_>,
        reader: &Waker,
    ) -> Poll<Result<()>> {
        let Some(stream) = self.conns.get_mut(&id).map(|conn| conn.stream(side)) else {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        };
        if !stream.reader_open {
            return Poll::Ready(Err(Error::from(ErrorKind::ConnectionReset)));
        }
        if stream.inbox.is_empty() {
            if stream.ended {
                return Poll::Ready(Ok(()));
            }
            stream.reader = Some(reader.clone());
            return Poll::Pending;
        }
        let bytes = stream.inbox.len().min(buffer.remaining());
        let read = stream.inbox.drain(..bytes).collect::<Vec<_>>();
        buffer.put_slice(&read);
        stream.unread = stream.unread.saturating_sub(bytes);
        if let Some(writer) = stream.writer.take() {
            writer.wake();
        }
        Poll::Ready(Ok(()))
    }

    /// Shuts down one side's writing. The other side receives EOF after the earlier bytes.
    pub(crate) fn shut_down(
        &mut self,
        now: Time,
        queue: &mut Queue,
        random: &mut Random,
        (id, by): (u64, Side),
    ) {
        let Some((from, end)) = self.conns.get(&id).map(|conn| conn.ends(by.other())) else { return };
        let delay = self.delay(random, from, end);
        let Some(outward) = self.conns.get_mut(&id).map(|conn| conn.stream(by.other())) else { return };
        if std::mem::replace(&mut outward.writer_open, false) && outward.reader_open {
            outward.push(now + delay, queue, (id, by.other()), Arrival::End);
        }
    }

    /// Closes one side's socket. With unread bytes, this resets the connection.
    pub(crate) fn close(&mut self, now: Time, queue: &mut Queue, random: &mut Random, (id, by): (u64, Side)) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        if conn.stream(by).inbox.is_empty() {
            self.shut_down(now, queue, random, (id, by));
        } else {
            self.reset(now, queue, random, (id, by.other()));
        }
        self.give_up(id, by);
    }

    /// Delivers a reset to one side.
    fn reset(&mut self, now: Time, queue: &mut Queue, random: &mut Random, (id, side): (u64, Side)) {
        let Some((from, end)) = self.conns.get(&id).map(|conn| conn.ends(side)) else { return };
        let delay = self.delay(random, from, end);
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.half_open = true;
            queue.push(now + delay, Event::CheckAlive { conn: id, side });
        }
    }

    /// One side disappears silently. The other notices only when its kernel times out.
    pub(crate) fn vanish(&mut self, now: Time, queue: &mut Queue, random: &mut Random, id: u64, side: Side) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        conn.half_open = true;
        let at = now + UNACKNOWLEDGED + random.between(0, SECOND);
        queue.push(at, Event::CheckAlive { conn: id, side: side.other() });
        self.give_up(id, side);
    }

    /// Breaks the connection. A prefix of the bytes in flight still arrives.
    pub(crate) fn break_off(&mut self, now: Time, queue: &mut Queue, random: &mut Random, id: u64) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        for to in [Side::Client, Side::Server] {
            let stream = conn.stream(to);
            stream.writer_open = false;
            if stream.reader_open && stream.cut_after.is_none() {
                let in_flight = stream.unread.saturating_sub(stream.inbox.len());
                stream.cut_after = Some(random.index(in_flight + 1));
                // EOF is delivered after the preceding bytes.
                stream.push(now, queue, (id, to), Arrival::End);
            }
            stream.wake();
        }
    }

    /// Delivers the next chunk to this side.
    pub(crate) fn arrive(&mut self, now: Time, queue: &mut Queue, random: &mut Random, id: u64, to: Side) {
        let Some((from, end)) = self.conns.get(&id).map(|conn| conn.ends(to)) else { return };
        let open = self.reaches(from, end);
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let half_open = conn.half_open;
        let stream = conn.stream(to);
        if !stream.reader_open {
            // The kernel responds to bytes for a closed socket with a reset.
            if !half_open {
                self.reset(now, queue, random, (id, to.other()));
            }
            return;
        }
        if !open {
            stream.held_up += 1;
            return;
        }
        match stream.chunks.pop_front() {
            None => return,
            Some(Arrival::End) => stream.ended = true,
            Some(Arrival::Bytes(mut bytes)) => {
                if let Some(left) = &mut stream.cut_after {
                    bytes.truncate(*left);
                    *left -= bytes.len();
                    stream.ended = bytes.is_empty();
                }
                stream.inbox.extend(bytes);
            }
        }
        if let Some(reader) = stream.reader.take() {
            reader.wake();
        }
    }

    /// Whether this side's kernel closes the connection now.
    pub(crate) fn is_dead(&self, now: Time, id: u64) -> bool {
        let Some(conn) = self.conns.get(&id) else { return false };
        conn.half_open || conn.cut_since.is_some_and(|since| now >= since + UNACKNOWLEDGED)
    }

    /// Closes this side. Bytes in flight are lost, and the other side is not notified.
    pub(crate) fn give_up(&mut self, id: u64, side: Side) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        conn.stream(side).close_reader();
        conn.stream(side.other()).writer_open = false;
        conn.stream(side.other()).wake();
        if !conn.to_client.reader_open && !conn.to_server.reader_open {
            self.conns.remove(&id);
        }
    }
}
