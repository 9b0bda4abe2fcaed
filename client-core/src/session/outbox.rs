//! The write queue, which tracks exactly which frames have been sent.
//!
//! A frame of which the socket has accepted no byte can still be cancelled or rerouted. Entries
//! therefore stay queued until their first byte is written, and are re-encoded for each attempt. Only
//! the remainder of a partially written frame is kept as bytes.

use std::collections::VecDeque;

/// Roughly what one write accepts. Anything more would be re-encoded when the socket is slow.
const CHUNK_BYTES: usize = 32 * 1024;

/// Stale entries are swept once there are this many and they make up half of the queue.
const SWEEP_THRESHOLD: usize = 64;

/// One frame to write.
#[derive(Clone, Copy, Debug)]
pub(super) enum Entry {
    /// The pending request at `index`, provided that its serial still matches.
    Request { index: usize, serial: u64 },
    /// A cancel for that acquire.
    Cancel { index: usize, serial: u64 },
    /// An empty frame.
    KeepAlive,
    /// The acknowledgement of a leader notice.
    Ack,
    /// A query without effect, which tests the connection.
    Probe,
}

#[derive(Debug, Default)]
pub(super) struct Outbox {
    queue: VecDeque<Entry>,
    /// The remainder of a partially written frame, then the frames of the leading entries.
    chunk: Vec<u8>,
    /// Number of bytes of `chunk` already written.
    written: usize,
    /// Offset in `chunk` of each encoded entry.
    starts: Vec<usize>,
    /// Number of leading entries that are at least partially written and not yet popped.
    started: usize,
    stale: usize,
}

impl Outbox {
    pub(super) fn push(&mut self, entry: Entry) {
        self.queue.push_back(entry);
    }

    /// Queues an entry ahead of all others.
    pub(super) fn push_first(&mut self, entry: Entry) {
        self.rewind();
        self.queue.push_front(entry);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.written == self.chunk.len()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry> + '_ {
        self.queue.iter().copied()
    }

    /// Counts an entry whose request was removed, and sweeps the queue if there are many.
    pub(super) fn note_stale(&mut self, is_live: impl Fn(Entry) -> bool) {
        self.stale += 1;
        if self.stale >= SWEEP_THRESHOLD && self.stale * 2 >= self.queue.len() {
            self.rewind();
            self.queue.retain(|&entry| is_live(entry));
            self.stale = 0;
        }
    }

    /// Returns the bytes for the next write, covering at most `max_entries` entries. `encode` appends
    /// an entry's frame, or nothing if the entry is stale.
    pub(super) fn fill(&mut self, max_entries: usize, mut encode: impl FnMut(Entry, &mut Vec<u8>)) -> &[u8] {
        self.rewind();
        for &entry in self.queue.iter().take(max_entries) {
            if self.chunk.len() >= CHUNK_BYTES {
                break;
            }
            self.starts.push(self.chunk.len());
            encode(entry, &mut self.chunk);
        }
        if self.chunk.is_empty() {
            // All of these entries were stale.
            self.queue.drain(..self.starts.len());
            self.starts.clear();
        }
        self.unwritten()
    }

    /// The unwritten part of the last `fill`.
    pub(super) fn unwritten(&self) -> &[u8] {
        self.chunk.get(self.written..).unwrap_or_default()
    }

    /// Records that the socket accepted `bytes` more bytes. [`Outbox::pop_written`] then yields the
    /// entries that are at least partially written.
    pub(super) fn advance(&mut self, bytes: usize) {
        self.written = (self.written + bytes).min(self.chunk.len());
        if self.written == self.chunk.len() {
            self.started = self.starts.len();
        } else {
            self.started = self.starts.iter().take_while(|&&start| start < self.written).count();
            if let Some(&untouched) = self.starts.get(self.started) {
                self.chunk.truncate(untouched);
            }
        }
        // The write may have stopped on a frame boundary.
        if self.written == self.chunk.len() {
            self.chunk.clear();
            self.written = 0;
        }
        self.starts.clear();
    }

    pub(super) fn pop_written(&mut self) -> Option<Entry> {
        self.started = self.started.checked_sub(1)?;
        self.queue.pop_front()
    }

    /// Discards encoded frames of which no byte was written.
    fn rewind(&mut self) {
        if let Some(&untouched) = self.starts.first() {
            self.chunk.truncate(untouched);
            self.starts.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_entry_after_a_complete_frame_leaves_the_outbox_empty() {
        let mut outbox = Outbox::default();
        outbox.push(Entry::KeepAlive);
        outbox.push(Entry::Request { index: 0, serial: 1 });
        let frame = |entry, out: &mut Vec<u8>| match entry {
            Entry::KeepAlive | Entry::Ack | Entry::Probe => out.push(b'\n'),
            Entry::Request { .. } | Entry::Cancel { .. } => out.extend_from_slice(b"request"),
        };
        assert_eq!(outbox.fill(usize::MAX, frame), b"\nrequest");
        outbox.advance(1);
        assert!(matches!(outbox.pop_written(), Some(Entry::KeepAlive)) && outbox.pop_written().is_none());
        assert_eq!(outbox.fill(usize::MAX, |_, _| {}), b"", "the request is gone");
        assert!(outbox.is_empty());
    }
}
