//! The byte streams between clients and servers: they take as many bytes as their
//! buffers hold, deliver them in order and in any pieces, stop where the network is
//! cut, and can lose their end after any byte.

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

    /// Hands bytes to the socket of the other end of `to`; returns how many it took.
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
            // Now and then it arrives in pieces.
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

    /// One end sends nothing more, which the other end learns behind what was written before.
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

    /// One end closes its socket. Over bytes that it has not read, that resets the connection.
    pub(crate) fn close(&mut self, now: Time, queue: &mut Queue, random: &mut Random, (id, by): (u64, Side)) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        if conn.stream(by).inbox.is_empty() {
            self.shut_down(now, queue, random, (id, by));
        } else {
            self.reset(now, queue, random, (id, by.other()));
        }
        self.give_up(id, by);
    }

    /// One end learns that the other one is gone.
    fn reset(&mut self, now: Time, queue: &mut Queue, random: &mut Random, (id, side): (u64, Side)) {
        let Some((from, end)) = self.conns.get(&id).map(|conn| conn.ends(side)) else { return };
        let delay = self.delay(random, from, end);
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.half_open = true;
            queue.push(now + delay, Event::Doomed { conn: id, side });
        }
    }

    /// One end vanishes without a word. Returns nothing to the other one until its
    /// kernel gives up.
    pub(crate) fn vanish(&mut self, now: Time, queue: &mut Queue, random: &mut Random, id: u64, side: Side) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        conn.half_open = true;
        let at = now + UNACKNOWLEDGED + random.between(0, SECOND);
        queue.push(at, Event::Doomed { conn: id, side: side.other() });
        self.give_up(id, side);
    }

    /// The connection breaks: of what is on its way some bytes still arrive.
    pub(crate) fn break_off(&mut self, now: Time, queue: &mut Queue, random: &mut Random, id: u64) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        for to in [Side::Client, Side::Server] {
            let stream = conn.stream(to);
            stream.writer_open = false;
            if stream.reader_open && stream.cut_after.is_none() {
                let on_the_way = stream.unread.saturating_sub(stream.inbox.len());
                stream.cut_after = Some(random.index(on_the_way + 1));
                // Its turn comes when the bytes before it are through.
                stream.push(now, queue, (id, to), Arrival::End);
            }
            stream.wake();
        }
    }

    /// The next piece is there, at this end.
    pub(crate) fn arrive(&mut self, now: Time, queue: &mut Queue, random: &mut Random, id: u64, to: Side) {
        let Some((from, end)) = self.conns.get(&id).map(|conn| conn.ends(to)) else { return };
        let open = self.reaches(from, end);
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let half_open = conn.half_open;
        let stream = conn.stream(to);
        if !stream.reader_open {
            // The kernel of a process that has closed its socket says so.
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

    /// Whether the kernel of this end gives the connection up now.
    pub(crate) fn is_doomed(&self, now: Time, id: u64) -> bool {
        let Some(conn) = self.conns.get(&id) else { return false };
        conn.half_open || conn.cut_since.is_some_and(|since| now >= since + UNACKNOWLEDGED)
    }

    /// This end is over: whatever was on its way is lost, and the other end learns nothing.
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
