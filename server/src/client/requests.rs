//! Batches of requests from a session to the driver.
//!
//! Acquires are counted separately from other requests, because a connection at its limit of
//! waiting acquires must still be able to send the release that unblocks them.

use ticketing_engine::{Nanos, Request};
use ticketing_protocol::{ClientFrame, ClientMessage};

/// Requests that arrived together on one connection. All keys share one buffer, so a request needs
/// no allocation.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    received: Nanos,
    items: Vec<(Op, u8)>,
    keys: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
enum Op {
    Acquire { wait_secs: u8, lease_secs: u8, owner: u64 },
    Release { token: u64 },
    Cancel { owner: u64 },
    Place { owner: u64 },
    Verify { owner: u64 },
    Attach { lease_secs: u8, owner: u64 },
    Renew { lease_secs: u8, token: u64 },
}

/// The number of requests that await a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outstanding {
    pub(crate) acquires: u32,
    pub(crate) others: u32,
}

impl Requests {
    /// Adds a request; `received` is when its frame arrived.
    pub(crate) fn push(&mut self, message: ClientMessage<'_>, received: Nanos) {
        let (op, key) = match message {
            ClientMessage::Frame(ClientFrame::Acquire { wait, lease, owner, key }) => {
                (Op::Acquire { wait_secs: wait, lease_secs: lease, owner }, key)
            }
            ClientMessage::Frame(ClientFrame::Release { token, key }) => (Op::Release { token }, key),
            ClientMessage::Frame(ClientFrame::Cancel { owner, key }) => (Op::Cancel { owner }, key),
            ClientMessage::Frame(ClientFrame::Place { owner, key }) => (Op::Place { owner }, key),
            ClientMessage::Frame(ClientFrame::Verify { owner, key }) => (Op::Verify { owner }, key),
            ClientMessage::Attach { lease, owner, key } => (Op::Attach { lease_secs: lease, owner }, key),
            ClientMessage::Renew { lease, token, key } => (Op::Renew { lease_secs: lease, token }, key),
        };
        // Requests from one read share an arrival time.
        self.received = received;
        // A key has at most 128 bytes.
        self.items.push((op, u8::try_from(key.as_bytes().len()).unwrap_or(u8::MAX)));
        self.keys.extend_from_slice(key.as_bytes());
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The number of responses that these requests will get. A cancel gets none.
    pub(crate) fn outstanding(&self) -> Outstanding {
        let mut outstanding = Outstanding::default();
        for (op, _) in &self.items {
            match op {
                Op::Acquire { .. } | Op::Attach { .. } => outstanding.acquires += 1,
                Op::Release { .. } | Op::Place { .. } | Op::Verify { .. } | Op::Renew { .. } => {
                    outstanding.others += 1;
                }
                Op::Cancel { .. } => {}
            }
        }
        outstanding
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let mut keys = self.keys.as_slice();
        self.items.iter().map(move |&(_, key_bytes)| {
            let key;
            (key, keys) = keys.split_at(usize::from(key_bytes).min(keys.len()));
            key
        })
    }

    /// Iterates in arrival order. `keeps_place` is whether the client can reattach on another connection.
    pub(crate) fn iter(&self, keeps_place: bool) -> impl Iterator<Item = Request<'_>> {
        self.items.iter().zip(self.keys()).map(move |(&(op, _), key)| match op {
            Op::Acquire { wait_secs, lease_secs, owner } => {
                Request::Acquire { wait_secs, lease_secs, owner, key, received: self.received, keeps_place }
            }
            Op::Release { token } => Request::Release { token, key },
            Op::Cancel { owner } => Request::Cancel { owner, key },
            Op::Place { owner } => Request::Place { owner, key },
            Op::Verify { owner } => Request::Verify { owner, key },
            Op::Attach { lease_secs, owner } => {
                Request::Attach { lease_secs, owner, key, received: self.received }
            }
            Op::Renew { lease_secs, token } => {
                Request::Renew { lease_secs, token, key, received: self.received }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use ticketing_protocol::Key;

    use super::*;

    #[test]
    fn requests_round_trip() {
        let (long, short) = ("k".repeat(128), "s");
        let key = |text| Key::new(text).unwrap();
        let mut requests = Requests::default();
        for frame in [
            ClientFrame::Acquire { wait: 3, lease: 9, owner: 1, key: key(&long) },
            ClientFrame::Release { token: 2, key: key(short) },
            ClientFrame::Cancel { owner: 3, key: key(&long) },
            ClientFrame::Place { owner: 4, key: key(short) },
            ClientFrame::Verify { owner: 5, key: key(short) },
        ] {
            requests.push(frame.into(), 77);
        }
        requests.push(ClientMessage::Attach { lease: 8, owner: 6, key: key(&long) }, 77);
        requests.push(ClientMessage::Renew { lease: 7, token: 7, key: key(short) }, 77);
        assert_eq!(requests.outstanding(), Outstanding { acquires: 2, others: 4 });
        let (long, short) = (long.as_bytes(), short.as_bytes());
        assert_eq!(
            requests.iter(false).collect::<Vec<_>>(),
            [
                Request::Acquire {
                    wait_secs: 3,
                    lease_secs: 9,
                    owner: 1,
                    key: long,
                    received: 77,
                    keeps_place: false
                },
                Request::Release { token: 2, key: short },
                Request::Cancel { owner: 3, key: long },
                Request::Place { owner: 4, key: short },
                Request::Verify { owner: 5, key: short },
                Request::Attach { lease_secs: 8, owner: 6, key: long, received: 77 },
                Request::Renew { lease_secs: 7, token: 7, key: short, received: 77 },
            ]
        );
    }
}
