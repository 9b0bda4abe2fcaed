//! The report on a key's holder (extension 11), and its codec.

use crate::error::Malformed;
use crate::fields::{end, u32_at, u64_at};

/// The length of the fixed header of a `Q` frame.
pub(crate) const HEADER_BYTES: usize = 25;

/// The encoding of a time that the server does not know.
const UNKNOWN_SECS: u32 = u32::MAX;

/// The holder of the key for which an acquire has waited in vain. With several holders, it describes the one with the
/// lowest token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HolderReport<'a> {
    /// Owner of the acquire that has failed.
    pub owner: u64,
    /// The number of holders.
    pub holders: u32,
    /// The length of the queue, without that acquire.
    pub waiters: u32,
    /// The hold time in seconds.
    pub held_secs: u32,
    /// What the server knows about the holder's condition.
    pub state: HolderState,
    /// For how many seconds the holder has been in that state, if the server knows. It is below [`u32::MAX`].
    pub state_secs: Option<u32>,
    /// The holder's self-reported name: at most 166 bytes without control characters. Empty if it is unknown.
    pub name: &'a str,
}

/// The condition of a holder in a `Q` frame. A client treats an unknown value like [`Self::UNREMARKABLE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HolderState(pub u8);

impl HolderState {
    /// The server knows of none of the other states.
    pub const UNREMARKABLE: Self = Self(0);
    /// All connections of the holder's client to this server have closed. The holder may still be working.
    pub const CLOSED: Self = Self(1);
    /// The holder has finished its work, and only its minimum hold keeps the key.
    pub const FINISHED: Self = Self(2);
}

impl<'a> HolderReport<'a> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.push(b'Q');
        out.extend_from_slice(&self.owner.to_be_bytes());
        out.extend_from_slice(&self.holders.to_be_bytes());
        out.extend_from_slice(&self.waiters.to_be_bytes());
        out.extend_from_slice(&self.held_secs.to_be_bytes());
        out.push(self.state.0);
        out.extend_from_slice(&self.state_secs.unwrap_or(UNKNOWN_SECS).to_be_bytes());
        end(out, self.name);
    }

    pub(crate) fn read(header: &[u8], text: &'a [u8]) -> Result<Self, Malformed> {
        let name = std::str::from_utf8(text).ok().filter(|name| !name.contains(char::is_control));
        Ok(Self {
            owner: u64_at(header, 0),
            holders: u32_at(header, 8),
            waiters: u32_at(header, 12),
            held_secs: u32_at(header, 16),
            state: HolderState(header[20]),
            state_secs: Some(u32_at(header, 21)).filter(|&secs| secs != UNKNOWN_SECS),
            name: name.ok_or(Malformed::BadText('Q'))?,
        })
    }
}
