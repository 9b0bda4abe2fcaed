//! Frame encoding and matching, written directly from the protocol specification.
//!
//! This deliberately does not use the client's codec: a bug on both sides would cancel out, and a
//! correct codec cannot produce the malformed frames of a faulty server.

use std::collections::HashMap;

use crate::scenario::{AcquireRef, ByteRange, GrantRef, Key, Owner, Request, Response, from_hex};

/// Maps the owner names that scripts use to the owner IDs that the client chose.
#[derive(Debug, Default)]
pub(crate) struct Owners(HashMap<String, u64>);

impl Owners {
    /// Resolves a named or literal owner to its ID.
    pub(crate) fn get(&self, owner: &Owner) -> Option<u64> {
        match owner {
            Owner::Number(number) => Some(*number),
            Owner::Named(name) => self.0.get(name).copied(),
        }
    }

    fn of(&self, owner: &Owner) -> Result<[u8; 8], String> {
        let number = self.get(owner).ok_or_else(|| format!("no acquire has bound owner {owner:?} yet"))?;
        Ok(number.to_be_bytes())
    }

    /// Binds a name to the owner ID of an acquire. An owner identifies exactly one acquire, so
    /// seeing it twice means that the request was resent.
    fn bind(&mut self, name: &str, number: u64) -> Result<(), String> {
        match self.0.iter().find(|&(_, &known)| known == number) {
            Some((known, _)) => {
                Err(format!("acquire {known:?} was resent (same owner); expected a new owner for {name:?}"))
            }
            None => {
                self.0.insert(name.to_owned(), number);
                Ok(())
            }
        }
    }
}

/// Encodes a response.
pub(crate) fn response(response: &Response, owners: &Owners) -> Result<Vec<u8>, String> {
    let frame = |op: u8, parts: &[&[u8]], text: &[u8]| {
        let mut bytes = vec![op];
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        bytes.extend_from_slice(text);
        bytes.push(b'\n');
        bytes
    };
    Ok(match response {
        Response::Granted { token, owner, key } => {
            frame(b'A', &[&token.0.to_be_bytes(), &owners.of(owner)?], key.bytes())
        }
        Response::GrantedUntil { token, owner, ends_ms, key } => {
            frame(b'G', &[&token.0.to_be_bytes(), &owners.of(owner)?, &ends_ms.to_be_bytes()], key.bytes())
        }
        Response::Share { token, owner, ends_ms, generation, slot, limit, key } => {
            let grant = [&token.0.to_be_bytes()[..], &owners.of(owner)?, &ends_ms.to_be_bytes()].concat();
            let share = [&generation.0.to_be_bytes()[..], &slot.to_be_bytes(), &limit.to_be_bytes()].concat();
            frame(b'S', &[&grant, &share], key.bytes())
        }
        Response::TimedOut(AcquireRef { owner, key }) => frame(b'T', &[&owners.of(owner)?], key.bytes()),
        Response::Busy(AcquireRef { owner, key }) => frame(b'B', &[&owners.of(owner)?], key.bytes()),
        Response::Released(GrantRef { token, key }) => frame(b'R', &[&token.0.to_be_bytes()], key.bytes()),
        Response::NotHeld(GrantRef { token, key }) => frame(b'N', &[&token.0.to_be_bytes()], key.bytes()),
        Response::Place { owner, place, waiters, key } => {
            frame(b'P', &[&owners.of(owner)?, &place.to_be_bytes(), &waiters.to_be_bytes()], key.bytes())
        }
        Response::Elsewhere(AcquireRef { owner, key }) => frame(b'W', &[&owners.of(owner)?], key.bytes()),
        Response::Unknown(AcquireRef { owner, key }) => frame(b'U', &[&owners.of(owner)?], key.bytes()),
        Response::Renewed { token, ends_ms, key } => {
            frame(b'K', &[&token.0.to_be_bytes(), &ends_ms.to_be_bytes()], key.bytes())
        }
        Response::Extended { owner, place, waiters, key } => {
            frame(b'X', &[&owners.of(owner)?, &place.to_be_bytes(), &waiters.to_be_bytes()], key.bytes())
        }
        Response::Deferred(it) => {
            frame(b'H', &[&it.token.0.to_be_bytes(), &it.delay_ms.to_be_bytes()], it.key.bytes())
        }
        Response::Adopted(it) => {
            frame(b'I', &[&[it.lease], &it.token.0.to_be_bytes(), &owners.of(&it.owner)?], it.key.bytes())
        }
        Response::Declared(GrantRef { token, key }) => frame(b'D', &[&token.0.to_be_bytes()], key.bytes()),
        Response::Observed { owner, token, value, holders, waiters, key } => {
            let token = token.map_or(0, |token| token.0).to_be_bytes();
            let value = value.as_ref().map(|value| format!(" {value}")).unwrap_or_default();
            let text = [key.bytes(), value.as_bytes()].concat();
            frame(b'O', &[&owners.of(owner)?, &token, &holders.to_be_bytes(), &waiters.to_be_bytes()], &text)
        }
        Response::Rejected { op, code, owner, key } => {
            frame(b'F', &[op.to_string().as_bytes(), &[*code], &owners.of(owner)?], key.bytes())
        }
        Response::Holder { owner, holders, waiters, held, state, since, name } => {
            let counts = [holders, waiters, held].map(|number| number.to_be_bytes()).concat();
            let since = since.unwrap_or(u32::MAX).to_be_bytes();
            frame(b'Q', &[&owners.of(owner)?, &counts, &[*state], &since], name.as_bytes())
        }
        Response::Revoked(token) => frame(b'Z', &[&token.0.to_be_bytes()], b""),
        Response::Member { index, position, count, address } => {
            frame(b'Y', &[&index.0.to_be_bytes(), &[*position, *count]], address.as_bytes())
        }
        Response::Moved(address) => frame(b'M', &[], address.as_bytes()),
        Response::Leader(address) => frame(b'L', &[], address.as_bytes()),
        Response::Error(reason) => frame(b'E', &[], reason.as_bytes()),
        Response::KeepAlive(count) => vec![b'\n'; *count],
        Response::Text(text) => text.clone().into_bytes(),
        Response::Hex(digits) => from_hex(digits)?,
    })
}

/// The expected bytes of a request.
#[derive(Debug)]
pub(crate) struct Pattern {
    /// `None` matches any byte, and is used for an owner that is not bound yet.
    bytes: Vec<Option<ByteRange>>,
    /// Name and byte offset of the unbound owner.
    new_owner: Option<(String, usize)>,
}

impl Pattern {
    pub(crate) fn new(request: &Request, owners: &Owners) -> Self {
        let mut pattern = Self { bytes: Vec::new(), new_owner: None };
        match request {
            Request::Acquire { owner, key, wait, lease } => {
                pattern.exactly(b"A");
                pattern.bytes.extend([Some(*wait), Some(*lease)]);
                pattern.owner(owner, owners);
                pattern.key(key);
            }
            Request::AcquireWithLimit { owner, key, wait, lease, limit } => {
                pattern.exactly(b"S");
                pattern.bytes.extend([Some(*wait), Some(*lease)]);
                pattern.owner(owner, owners);
                pattern.exactly(&limit.to_be_bytes());
                pattern.key(key);
            }
            Request::Chained { owner, previous, key, lease } => {
                pattern.exactly(b"J");
                pattern.bytes.push(Some(*lease));
                pattern.owner(owner, owners);
                // No acquire has the owner 0, so an unbound name matches nothing.
                pattern.exactly(&owners.of(previous).unwrap_or_default());
                pattern.key(key);
            }
            Request::Extend { owner, key, wait, limit } => {
                pattern.exactly(b"X");
                pattern.bytes.push(Some(*wait));
                pattern.owner(owner, owners);
                pattern.exactly(&limit.to_be_bytes());
                pattern.key(key);
            }
            Request::Defer(deferral) => {
                let [high @ .., _, _] = deferral.delay_ms.to_be_bytes();
                pattern.exactly(&[b"H", &deferral.token.0.to_be_bytes()[..], &high].concat());
                pattern.bytes.extend([None; 2]);
                pattern.key(&deferral.key);
            }
            Request::Adopt(it) => {
                pattern.exactly(&[&[b'I', it.lease][..], &it.token.0.to_be_bytes()].concat());
                pattern.owner(&it.owner, owners);
                pattern.key(&it.key);
            }
            Request::Declare { token, key, value } => {
                pattern.exactly(b"D");
                pattern.exactly(&token.0.to_be_bytes());
                pattern.exactly(key.bytes());
                pattern.exactly(format!(" {value}\n").as_bytes());
            }
            Request::Observe { owner, key, wait, seen } => {
                pattern.exactly(&[b'O', *wait]);
                pattern.owner(owner, owners);
                pattern.exactly(&seen.map_or(0, |seen| seen.0).to_be_bytes());
                pattern.key(key);
            }
            Request::Release(GrantRef { token, key }) => {
                pattern.exactly(b"R");
                pattern.exactly(&token.0.to_be_bytes());
                pattern.key(key);
            }
            Request::Renew { token, key, lease } => {
                pattern.exactly(b"K");
                pattern.bytes.push(Some(*lease));
                pattern.exactly(&token.0.to_be_bytes());
                pattern.key(key);
            }
            Request::Cancel(acquire) => pattern.about(b"C", acquire, owners),
            Request::Place(acquire) => pattern.about(b"P", acquire, owners),
            Request::Verify(acquire) => pattern.about(b"V", acquire, owners),
            Request::Attach { owner, key, lease } => {
                pattern.exactly(b"W");
                pattern.bytes.push(Some(*lease));
                pattern.owner(owner, owners);
                pattern.key(key);
            }
        }
        pattern
    }

    fn about(&mut self, op: &[u8], acquire: &AcquireRef, owners: &Owners) {
        self.exactly(op);
        self.owner(&acquire.owner, owners);
        self.key(&acquire.key);
    }

    fn exactly(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes.iter().map(|&byte| Some(ByteRange::Exactly(byte))));
    }

    fn owner(&mut self, owner: &Owner, owners: &Owners) {
        match (owners.get(owner), owner) {
            (Some(number), _) => self.exactly(&number.to_be_bytes()),
            (None, Owner::Number(number)) => self.exactly(&number.to_be_bytes()),
            (None, Owner::Named(name)) => {
                self.new_owner = Some((name.clone(), self.bytes.len()));
                self.bytes.extend([None; 8]);
            }
        }
    }

    fn key(&mut self, key: &Key) {
        self.exactly(key.bytes());
        self.exactly(b"\n");
    }

    /// Whether `bytes` is a prefix of a matching request.
    pub(crate) fn begins_with(&self, bytes: &[u8]) -> bool {
        let fits = |(expected, &byte): (&Option<ByteRange>, &u8)| {
            expected.is_none_or(|expected| expected.contains(byte))
        };
        bytes.len() <= self.bytes.len() && self.bytes.iter().zip(bytes).all(fits)
    }

    /// Whether `frame` is a complete matching request.
    pub(crate) fn is(&self, frame: &[u8]) -> bool {
        frame.len() == self.bytes.len() && self.begins_with(frame)
    }

    /// Binds the owner in `frame`, which must match this pattern.
    pub(crate) fn bind(&self, frame: &[u8], owners: &mut Owners) -> Result<(), String> {
        let Some((name, at)) = &self.new_owner else { return Ok(()) };
        match frame.get(*at..*at + 8).and_then(|bytes| bytes.try_into().ok()) {
            Some(bytes) => owners.bind(name, u64::from_be_bytes(bytes)),
            None => Ok(()),
        }
    }
}

/// The length of the first frame in `bytes`, including its LF, or `None` if it is incomplete.
pub(crate) fn length(bytes: &[u8]) -> Result<Option<usize>, String> {
    let header = match bytes.first() {
        None => return Ok(None),
        Some(b'O' | b'I' | b'J') => 17,
        Some(b'H') => 16,
        Some(b'S') => 12,
        Some(b'X') => 11,
        Some(b'A') => 10,
        Some(b'W' | b'K') => 9,
        Some(b'R' | b'C' | b'P' | b'V' | b'D') => 8,
        Some(op) => return Err(format!("{op:#04x} is not a client opcode")),
    };
    let text = bytes.get(1 + header..).unwrap_or_default();
    Ok(text.iter().position(|&byte| byte == b'\n').map(|at| 1 + header + at + 1))
}

/// Formats bytes for display, escaping everything except printable ASCII.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Number;

    #[test]
    fn responses_match_the_specification() {
        let mut owners = Owners::default();
        owners.bind("o", 0x0a0b).unwrap();
        let (token, owner, key) = (Number(7), Owner::default(), Key::default());
        let granted = Response::Granted { token, owner: owner.clone(), key: key.clone() };
        assert_eq!(response(&granted, &owners).unwrap(), b"A\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\x0a\x0bk\n");
        let until = Response::GrantedUntil { token, owner: owner.clone(), ends_ms: 258, key: key.clone() };
        assert_eq!(
            response(&until, &owners).unwrap(),
            b"G\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\x0a\x0b\0\0\x01\x02k\n"
        );
        let place = Response::Place { owner, place: 1, waiters: 2, key };
        assert_eq!(response(&place, &owners).unwrap(), b"P\0\0\0\0\0\0\x0a\x0b\0\0\0\x01\0\0\0\x02k\n");
        assert_eq!(response(&Response::Error("bad_op".into()), &owners).unwrap(), b"Ebad_op\n");
        let unknown = AcquireRef { owner: Owner::Named("p".into()), key: Key::default() };
        assert!(response(&Response::Busy(unknown), &owners).is_err());
    }

    #[test]
    fn an_owner_is_bound_only_once() {
        let acquire = |name: &str| Request::Acquire {
            owner: Owner::Named(name.into()),
            key: Key::default(),
            wait: ByteRange::Between(4, 5),
            lease: ByteRange::Exactly(10),
        };
        let mut owners = Owners::default();
        let frame = b"A\x04\x0a\n\n\n\n\n\n\n\nk\n";
        let pattern = Pattern::new(&acquire("o"), &owners);
        assert!(pattern.is(frame));
        assert!(pattern.begins_with(&frame[..5]) && !pattern.is(&frame[..5]));
        assert!(!pattern.is(b"A\x06\x0a\n\n\n\n\n\n\n\nk\n") && !pattern.is(b"A\x04\x0a\n\n\n\n\n\n\n\nl\n"));
        pattern.bind(frame, &mut owners).unwrap();
        assert_eq!(owners.get(&Owner::default()), Some(0x0a0a_0a0a_0a0a_0a0a));

        let again = Pattern::new(&acquire("p"), &owners);
        assert!(again.bind(frame, &mut owners).is_err());
        assert!(!Pattern::new(&acquire("o"), &owners).is(b"A\x04\x0a\0\0\0\0\0\0\0\0k\n"));
    }

    #[test]
    fn newlines_in_the_header_do_not_end_a_frame() {
        assert_eq!(length(b""), Ok(None));
        assert_eq!(length(b"A\n\n\n\n\n\n\n\n\n\nk"), Ok(None));
        assert_eq!(length(b"A\n\n\n\n\n\n\n\n\n\nk\nR"), Ok(Some(13)));
        assert_eq!(length(b"R\n\n\n\n\n\n\n\nk\n"), Ok(Some(11)));
        assert!(length(b"G").is_err());
    }
}
