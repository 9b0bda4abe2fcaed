//! A codec for protocol version 1, written from the specification and independent of the product's codec.

use std::fmt;

/// `A`: acquire. `key` is not validated.
#[must_use]
pub fn acquire(key: impl AsRef<[u8]>, owner: u64, wait_secs: u8, lease_secs: u8) -> Vec<u8> {
    let mut bytes = vec![b'A', wait_secs, lease_secs];
    bytes.extend_from_slice(&owner.to_be_bytes());
    finish(bytes, key)
}

/// `R`: release.
#[must_use]
pub fn release(key: impl AsRef<[u8]>, token: u64) -> Vec<u8> {
    with_number(b'R', token, key)
}

/// `C`: cancel (extension 1).
#[must_use]
pub fn cancel(key: impl AsRef<[u8]>, owner: u64) -> Vec<u8> {
    with_number(b'C', owner, key)
}

/// `P`: query the queue position (extension 1).
#[must_use]
pub fn place(key: impl AsRef<[u8]>, owner: u64) -> Vec<u8> {
    with_number(b'P', owner, key)
}

/// `V`: verify (extension 1).
#[must_use]
pub fn verify(key: impl AsRef<[u8]>, owner: u64) -> Vec<u8> {
    with_number(b'V', owner, key)
}

/// `W`: reattach a waiter to this connection (extension 2).
#[must_use]
pub fn attach(key: impl AsRef<[u8]>, owner: u64, lease_secs: u8) -> Vec<u8> {
    let mut bytes = vec![b'W', lease_secs];
    bytes.extend_from_slice(&owner.to_be_bytes());
    finish(bytes, key)
}

/// `K`: renew a lease (extension 3).
#[must_use]
pub fn renew(key: impl AsRef<[u8]>, token: u64, lease_secs: u8) -> Vec<u8> {
    let mut bytes = vec![b'K', lease_secs];
    bytes.extend_from_slice(&token.to_be_bytes());
    finish(bytes, key)
}

/// `S`: acquire with a limit of holders (extension 4).
#[must_use]
pub fn acquire_with_limit(
    key: impl AsRef<[u8]>,
    owner: u64,
    wait_secs: u8,
    lease_secs: u8,
    limit: u16,
) -> Vec<u8> {
    finish([&[b'S', wait_secs, lease_secs][..], &owner.to_be_bytes(), &limit.to_be_bytes()].concat(), key)
}

/// `X`: extend a wait (extension 4). A `limit` of 0 keeps the waiter's limit.
#[must_use]
pub fn extend_wait(key: impl AsRef<[u8]>, owner: u64, wait_secs: u8, limit: u16) -> Vec<u8> {
    finish([&[b'X', wait_secs][..], &owner.to_be_bytes(), &limit.to_be_bytes()].concat(), key)
}

/// `D`: declare a value (extension 5). `value` is not validated.
#[must_use]
pub fn declare(key: impl AsRef<[u8]>, token: u64, value: impl AsRef<[u8]>) -> Vec<u8> {
    with_number(b'D', token, [key.as_ref(), b" ", value.as_ref()].concat())
}

/// `O`: observe the declared leader (extension 5).
#[must_use]
pub fn observe(key: impl AsRef<[u8]>, id: u64, wait_secs: u8, seen: u64) -> Vec<u8> {
    finish([&[b'O', wait_secs][..], &id.to_be_bytes(), &seen.to_be_bytes()].concat(), key)
}

/// `H`: release after a delay (extension 8).
#[must_use]
pub fn defer_release(key: impl AsRef<[u8]>, token: u64, delay_ms: u64) -> Vec<u8> {
    finish([&b"H"[..], &token.to_be_bytes(), &delay_ms.to_be_bytes()].concat(), key)
}

/// `I`: adopt a grant for a new owner (extension 9).
#[must_use]
pub fn adopt(key: impl AsRef<[u8]>, token: u64, owner: u64, lease_secs: u8) -> Vec<u8> {
    finish([&[b'I', lease_secs][..], &token.to_be_bytes(), &owner.to_be_bytes()].concat(), key)
}

/// `J`: acquire a free key if the acquire of `previous` was granted immediately (extension 10).
#[must_use]
pub fn chained_acquire(key: impl AsRef<[u8]>, owner: u64, previous: u64, lease_secs: u8) -> Vec<u8> {
    finish([&[b'J', lease_secs][..], &owner.to_be_bytes(), &previous.to_be_bytes()].concat(), key)
}

fn with_number(op: u8, number: u64, key: impl AsRef<[u8]>) -> Vec<u8> {
    let mut bytes = vec![op];
    bytes.extend_from_slice(&number.to_be_bytes());
    finish(bytes, key)
}

fn finish(mut bytes: Vec<u8>, key: impl AsRef<[u8]>) -> Vec<u8> {
    bytes.extend_from_slice(key.as_ref());
    bytes.push(b'\n');
    bytes
}

/// A server frame, with the fields specified in `docs/reference/protocol.md`.
#[allow(missing_docs)]
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Reply {
    /// `A`.
    Granted { token: u64, owner: u64, key: Vec<u8> },
    /// `G` (extension 1).
    GrantedUntil {
        token: u64,
        owner: u64,
        /// Time from the receipt of the acquire to the lease expiry, or 0 if unknown.
        ends_ms: u32,
        key: Vec<u8>,
    },
    /// `T`.
    TimedOut { owner: u64, key: Vec<u8> },
    /// `B`.
    Busy { owner: u64, key: Vec<u8> },
    /// `R`.
    Released { token: u64, key: Vec<u8> },
    /// `N`.
    NotHeld { token: u64, key: Vec<u8> },
    /// `P` (extension 1).
    Place {
        owner: u64,
        /// 1 is the head of the queue; 0: not queued.
        place: u32,
        /// The length of the queue.
        waiters: u32,
        key: Vec<u8>,
    },
    /// `W` (extension 2): reattach at the leader.
    Elsewhere { owner: u64, key: Vec<u8> },
    /// `U` (extension 2): the owner is neither a waiter nor the holder.
    Unknown { owner: u64, key: Vec<u8> },
    /// `K` (extension 3).
    Renewed {
        token: u64,
        /// Time from the receipt of the request to the new expiry, or 0 if the expiry is unchanged.
        ends_ms: u32,
        key: Vec<u8>,
    },
    /// `S` (extension 4).
    ShareGranted {
        token: u64,
        owner: u64,
        ends_ms: u32,
        generation: u64,
        slot: u16,
        limit: u16,
        key: Vec<u8>,
    },
    /// `X` (extension 4).
    WaitExtended { owner: u64, place: u32, waiters: u32, key: Vec<u8> },
    /// `F` (extension 4).
    Rejected { op: char, code: u8, id: u64, key: Vec<u8> },
    /// `D` (extension 5).
    Declared { token: u64, key: Vec<u8> },
    /// `O` (extension 5).
    Observed { id: u64, token: u64, holders: u32, waiters: u32, key: Vec<u8>, value: Option<String> },
    /// `Z` (extension 6).
    Revoked { token: u64 },
    /// `H` (extension 8).
    ReleaseDeferred { token: u64, delay_ms: u64, key: Vec<u8> },
    /// `Q` (extension 11).
    Holder { owner: u64, holders: u32, waiters: u32, held: u32, state: u8, since: u32, name: String },
    /// `M`.
    Moved(String),
    /// `L`.
    Leader(String),
    /// `E`.
    Error(String),
}

impl Reply {
    /// `A`.
    #[must_use]
    pub fn granted(token: u64, owner: u64, key: impl AsRef<[u8]>) -> Self {
        Self::Granted { token, owner, key: key.as_ref().to_vec() }
    }

    /// `T`.
    #[must_use]
    pub fn timed_out(owner: u64, key: impl AsRef<[u8]>) -> Self {
        Self::TimedOut { owner, key: key.as_ref().to_vec() }
    }

    /// `B`.
    #[must_use]
    pub fn busy(owner: u64, key: impl AsRef<[u8]>) -> Self {
        Self::Busy { owner, key: key.as_ref().to_vec() }
    }

    /// `R`.
    #[must_use]
    pub fn released(token: u64, key: impl AsRef<[u8]>) -> Self {
        Self::Released { token, key: key.as_ref().to_vec() }
    }

    /// `N`.
    #[must_use]
    pub fn not_held(token: u64, key: impl AsRef<[u8]>) -> Self {
        Self::NotHeld { token, key: key.as_ref().to_vec() }
    }

    /// `P`.
    #[must_use]
    pub fn place(owner: u64, place: u32, waiters: u32, key: impl AsRef<[u8]>) -> Self {
        Self::Place { owner, place, waiters, key: key.as_ref().to_vec() }
    }

    /// `U`.
    #[must_use]
    pub fn unknown(owner: u64, key: impl AsRef<[u8]>) -> Self {
        Self::Unknown { owner, key: key.as_ref().to_vec() }
    }

    /// `K`.
    #[must_use]
    pub fn renewed(token: u64, ends_ms: u32, key: impl AsRef<[u8]>) -> Self {
        Self::Renewed { token, ends_ms, key: key.as_ref().to_vec() }
    }

    /// `E`.
    #[must_use]
    pub fn error(reason: &str) -> Self {
        Self::Error(reason.to_owned())
    }

    /// Parses the first frame of `bytes` and returns it with its length, including the LF. Returns `None`
    /// if the frame is incomplete.
    ///
    /// # Panics
    /// If the server violated the protocol with an unknown opcode, an oversized frame or invalid UTF-8.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<(Self, usize)> {
        let header: usize = match bytes.first()? {
            b'S' => 32,
            b'Q' => 25,
            b'O' => 24,
            b'F' => 10,
            b'A' | b'P' | b'X' | b'H' => 16,
            b'G' => 20,
            b'K' => 12,
            b'T' | b'B' | b'R' | b'N' | b'W' | b'U' | b'D' | b'Z' => 8,
            b'M' | b'L' | b'E' => 0,
            op => panic!("the server sent the unknown op {op:#04x}: {:?}", bytes.escape_ascii().to_string()),
        };
        let after_header = bytes.get(1 + header..)?;
        let Some(text) = after_header.iter().position(|&byte| byte == b'\n') else {
            assert!(bytes.len() <= 192, "the server sent an oversized frame: {}", bytes.escape_ascii());
            return None;
        };
        let used = 1 + header + text + 1;
        assert!(used <= 193, "the server sent an oversized frame: {}", bytes[..used].escape_ascii());
        let key = after_header[..text].to_vec();
        let u64_at = |at: usize| u64::from_be_bytes(bytes[1 + at..9 + at].try_into().expect("8 bytes"));
        let u32_at = |at: usize| u32::from_be_bytes(bytes[1 + at..5 + at].try_into().expect("4 bytes"));
        let u16_at = |at: usize| u16::from_be_bytes([bytes[1 + at], bytes[2 + at]]);
        let string = |text: Vec<u8>| String::from_utf8(text).expect("UTF-8 text from the server");
        let reply = match bytes[0] {
            b'A' => Self::Granted { token: u64_at(0), owner: u64_at(8), key },
            b'G' => Self::GrantedUntil { token: u64_at(0), owner: u64_at(8), ends_ms: u32_at(16), key },
            b'P' => Self::Place { owner: u64_at(0), place: u32_at(8), waiters: u32_at(12), key },
            b'T' => Self::TimedOut { owner: u64_at(0), key },
            b'B' => Self::Busy { owner: u64_at(0), key },
            b'R' => Self::Released { token: u64_at(0), key },
            b'N' => Self::NotHeld { token: u64_at(0), key },
            b'W' => Self::Elsewhere { owner: u64_at(0), key },
            b'U' => Self::Unknown { owner: u64_at(0), key },
            b'K' => Self::Renewed { token: u64_at(0), ends_ms: u32_at(8), key },
            b'S' => Self::ShareGranted {
                token: u64_at(0),
                owner: u64_at(8),
                ends_ms: u32_at(16),
                generation: u64_at(20),
                slot: u16_at(28),
                limit: u16_at(30),
                key,
            },
            b'X' => Self::WaitExtended { owner: u64_at(0), place: u32_at(8), waiters: u32_at(12), key },
            b'F' => Self::Rejected { op: bytes[1].into(), code: bytes[2], id: u64_at(2), key },
            b'D' => Self::Declared { token: u64_at(0), key },
            b'O' => {
                let mut parts = key.splitn(2, |&byte| byte == b' ').map(<[u8]>::to_vec);
                let (key, value) = (parts.next().unwrap_or_default(), parts.next().map(string));
                Self::Observed {
                    id: u64_at(0),
                    token: u64_at(8),
                    holders: u32_at(16),
                    waiters: u32_at(20),
                    key,
                    value,
                }
            }
            b'H' => Self::ReleaseDeferred { token: u64_at(0), delay_ms: u64_at(8), key },
            b'Q' => Self::Holder {
                owner: u64_at(0),
                holders: u32_at(8),
                waiters: u32_at(12),
                held: u32_at(16),
                state: bytes[21],
                since: u32_at(21),
                name: string(key),
            },
            b'Z' => Self::Revoked { token: u64_at(0) },
            b'M' => Self::Moved(string(key)),
            b'L' => Self::Leader(string(key)),
            _ => Self::Error(string(key)),
        };
        if let Self::Error(reason) = &reply {
            let is_valid =
                !reason.is_empty() && reason.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'_'));
            assert!(is_valid, "the server sent an invalid reason: {reason:?}");
        }
        Some((reply, used))
    }

    /// The key that the frame refers to.
    #[must_use]
    pub fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Granted { key, .. }
            | Self::GrantedUntil { key, .. }
            | Self::TimedOut { key, .. }
            | Self::Busy { key, .. }
            | Self::Released { key, .. }
            | Self::NotHeld { key, .. }
            | Self::Place { key, .. }
            | Self::Elsewhere { key, .. }
            | Self::Unknown { key, .. }
            | Self::Renewed { key, .. }
            | Self::ShareGranted { key, .. }
            | Self::WaitExtended { key, .. }
            | Self::Rejected { key, .. }
            | Self::Declared { key, .. }
            | Self::ReleaseDeferred { key, .. }
            | Self::Observed { key, .. } => Some(key),
            Self::Revoked { .. }
            | Self::Holder { .. }
            | Self::Moved(_)
            | Self::Leader(_)
            | Self::Error(_) => None,
        }
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = self.key().unwrap_or_default().escape_ascii();
        match self {
            Self::Granted { token, owner, .. } => write!(f, "A(token {token}, owner {owner}, {key})"),
            Self::GrantedUntil { token, owner, ends_ms, .. } => {
                write!(f, "G(token {token}, owner {owner}, ends {ends_ms} ms, {key})")
            }
            Self::TimedOut { owner, .. } => write!(f, "T(owner {owner}, {key})"),
            Self::Busy { owner, .. } => write!(f, "B(owner {owner}, {key})"),
            Self::Released { token, .. } => write!(f, "R(token {token}, {key})"),
            Self::NotHeld { token, .. } => write!(f, "N(token {token}, {key})"),
            Self::Place { owner, place, waiters, .. } => {
                write!(f, "P(owner {owner}, place {place} of {waiters}, {key})")
            }
            Self::Elsewhere { owner, .. } => write!(f, "W(owner {owner}, {key})"),
            Self::Unknown { owner, .. } => write!(f, "U(owner {owner}, {key})"),
            Self::Renewed { token, ends_ms, .. } => write!(f, "K(token {token}, ends {ends_ms} ms, {key})"),
            Self::ShareGranted { token, owner, ends_ms, generation, slot, limit, .. } => write!(
                f,
                "S(token {token}, owner {owner}, ends {ends_ms} ms, generation {generation}, slot {slot} of {limit}, {key})"
            ),
            Self::WaitExtended { owner, place, waiters, .. } => {
                write!(f, "X(owner {owner}, place {place} of {waiters}, {key})")
            }
            Self::Rejected { op, code, id, .. } => write!(f, "F({op} {id}, code {code}, {key})"),
            Self::Holder { owner, holders, waiters, held, state, since, name } => write!(
                f,
                "Q(owner {owner}, {holders} holders, {waiters} waiters, held {held} s, state {state} for {since} s, {name:?})"
            ),
            Self::Declared { token, .. } => write!(f, "D(token {token}, {key})"),
            Self::Observed { id, token, holders, waiters, value, .. } => {
                write!(f, "O(id {id}, token {token}, {holders} holders, {waiters} waiters, {key}, {value:?})")
            }
            Self::ReleaseDeferred { token, delay_ms, .. } => {
                write!(f, "H(token {token}, in {delay_ms} ms, {key})")
            }
            Self::Revoked { token } => write!(f, "Z(token {token})"),
            Self::Moved(address) => write!(f, "M({address})"),
            Self::Leader(address) => write!(f, "L({address})"),
            Self::Error(reason) => write!(f, "E({reason})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_may_contain_line_feeds() {
        let mut bytes = vec![b'A'];
        bytes.extend_from_slice(&[0x0a; 16]);
        bytes.extend_from_slice(b"key\n");
        let number = 0x0a0a_0a0a_0a0a_0a0a;
        assert_eq!(Reply::parse(&bytes), Some((Reply::granted(number, number, "key"), bytes.len())));
        for cut in 0..bytes.len() {
            assert_eq!(Reply::parse(&bytes[..cut]), None);
        }
    }

    #[test]
    #[should_panic(expected = "oversized")]
    fn an_oversized_frame_panics() {
        let _ = Reply::parse(&[b'E'; 193]);
    }

    #[test]
    #[should_panic(expected = "unknown op")]
    fn an_unknown_op_panics() {
        let _ = Reply::parse(b"Y");
    }
}
