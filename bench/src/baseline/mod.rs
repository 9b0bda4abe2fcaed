//! The echo baseline: the upper bound for two processes on this machine that exchange frames of
//! Ticketing's sizes and pattern without any logic.
//!
//! A cycle is two round trips, like acquire and release. Baseline throughput characterizes the
//! machine. Only Ticketing's share of it, in the same run, characterizes Ticketing.

pub(crate) mod client;
pub(crate) mod server;

/// One round trip: its op, and the frame sizes of an acquire or release of an 8-byte key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exchange {
    op: u8,
    request_bytes: usize,
    response_bytes: usize,
}

const ACQUIRE: Exchange = Exchange { op: b'A', request_bytes: 20, response_bytes: 26 };
const RELEASE: Exchange = Exchange { op: b'R', request_bytes: 18, response_bytes: 18 };

/// The header of every frame: the op and the correlation ID.
const HEAD_BYTES: usize = 1 + 8;

impl Exchange {
    const fn of(op: u8) -> Option<Self> {
        match op {
            b'A' => Some(ACQUIRE),
            b'R' => Some(RELEASE),
            _ => None,
        }
    }
}

/// Appends a frame of `bytes` bytes.
fn encode(op: u8, id: u64, bytes: usize, out: &mut Vec<u8>) {
    let end = out.len() + bytes;
    out.push(op);
    out.extend_from_slice(&id.to_be_bytes());
    out.resize(end, 0);
}

/// Parses the header at the start of `input`. Returns `None` if it is incomplete.
fn head(input: &[u8]) -> Result<Option<(Exchange, u64)>, std::io::Error> {
    let Some((&[op, ref id @ ..], _)) = input.split_first_chunk::<HEAD_BYTES>() else {
        return Ok(None);
    };
    let exchange = Exchange::of(op).ok_or_else(|| std::io::Error::other(format!("unknown op {op:#04x}")))?;
    Ok(Some((exchange, u64::from_be_bytes(*id))))
}
