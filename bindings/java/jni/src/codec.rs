//! The encoding of requests (`Native.java`) and replies (`Reply.java`). Numbers are 64-bit and big-endian.
//!
//! | Type | In a request | In a reply |
//! |---|---|---|
//! | Number | The byte 1, then the number | The number |
//! | Boolean | The number 0 or 1 | The byte 0 or 1 |
//! | Duration | The bits of its seconds as `f64` | Its nanoseconds |
//! | Text | The length, then UTF-16 | The length, then UTF-8 |
//! | List | The length, then the elements | The same |
//! | Optional | The byte 0, or the value | `false`, or `true` and the value |

use std::time::Duration;

use ticketing::bridge::{ErrorCode, ErrorInfo, Record, seconds};
use ticketing::{ConnectionStatus, Domain, KeyStatus, Leader, PortableGrant, Share};

pub(crate) type Result<T> = std::result::Result<T, ErrorInfo>;

/// The unread part of a request.
pub(crate) struct Args<'a>(pub(crate) &'a [u8]);

impl<'a> Args<'a> {
    /// Reads the next argument. `name` is for error messages.
    pub(crate) fn get<T: Decode>(&mut self, name: &str) -> Result<T> {
        T::decode(self, name)
    }

    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.0.split_off(..bytes)
    }
}

/// The error for a request that the Java layer should never send.
pub(crate) fn malformed(name: &str) -> ErrorInfo {
    ErrorInfo::new(ErrorCode::Panic, format!("malformed native call (a bug in this library): {name}"))
}

pub(crate) trait Decode: Sized {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self>;
}

impl Decode for u64 {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        let bytes = args.take(9).and_then(|bytes| bytes.strip_prefix(&[1])?.try_into().ok());
        bytes.map(Self::from_be_bytes).ok_or_else(|| malformed(name))
    }
}

impl Decode for i64 {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        args.get(name).map(u64::cast_signed)
    }
}

impl Decode for u16 {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        args.get::<u64>(name)?.try_into().map_err(|_| malformed(name))
    }
}

impl Decode for usize {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        let count = args.get::<i64>(name)?;
        count
            .try_into()
            .map_err(|_| ErrorInfo::invalid(format!("invalid {name} {count}: must not be negative")))
    }
}

impl Decode for bool {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        Ok(args.get::<u64>(name)? != 0)
    }
}

impl Decode for f64 {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        args.get(name).map(Self::from_bits)
    }
}

impl Decode for String {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        let length = args.get::<usize>(name)?.saturating_mul(2);
        let (units, _) = args.take(length).ok_or_else(|| malformed(name))?.as_chunks();
        // Nearly all text is ASCII, which needs only one allocation.
        if units.iter().all(|&[high, low]| high == 0 && low.is_ascii()) {
            return Ok(units.iter().map(|&[_, low]| char::from(low)).collect());
        }
        // The message omits the text, which may be a secret.
        char::decode_utf16(units.iter().copied().map(u16::from_be_bytes))
            .map(|it| {
                it.map_err(|_| ErrorInfo::invalid(format!("invalid {name}: contains an unpaired surrogate")))
            })
            .collect()
    }
}

impl<T: Decode> Decode for Option<T> {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        let Some(rest) = args.0.strip_prefix(&[0]) else { return args.get(name).map(Some) };
        args.0 = rest;
        Ok(None)
    }
}

impl<T: Decode> Decode for Vec<T> {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        (0..args.get::<usize>(name)?).map(|_| args.get(name)).collect()
    }
}

impl<A: Decode, B: Decode> Decode for (A, B) {
    fn decode(args: &mut Args<'_>, name: &str) -> Result<Self> {
        Ok((args.get(name)?, args.get(name)?))
    }
}

impl Decode for Share {
    fn decode(args: &mut Args<'_>, _: &str) -> Result<Self> {
        Ok(Self::new(args.get("generation")?, args.get("slot")?, args.get("limit")?))
    }
}

impl Decode for PortableGrant {
    fn decode(args: &mut Args<'_>, _: &str) -> Result<Self> {
        let invalid = || ErrorInfo::invalid("invalid grant: the domain must be 32 hexadecimal digits");
        let parse = |digits: String| Domain::parse(&digits).ok_or_else(invalid);
        let mut grant = Self::new(args.get::<String>("key")?, args.get("token")?);
        grant.owner = args.get("owner")?;
        grant.domain = args.get::<Option<_>>("domain")?.map(parse).transpose()?;
        grant.remaining = seconds("remaining", args.get("remaining")?)?;
        grant.share = args.get("share")?;
        Ok(grant)
    }
}

/// A reply under construction.
pub(crate) struct Reply(pub(crate) Vec<u8>);

impl Default for Reply {
    fn default() -> Self {
        // Enough for a grant.
        Self(Vec::with_capacity(256))
    }
}

impl Reply {
    pub(crate) fn put(self, value: impl Encode) -> Self {
        value.encode(self)
    }

    fn put_bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }
}

pub(crate) trait Encode {
    fn encode(self, reply: Reply) -> Reply;
}

impl Encode for u64 {
    fn encode(self, reply: Reply) -> Reply {
        reply.put_bytes(&self.to_be_bytes())
    }
}

impl Encode for bool {
    fn encode(self, reply: Reply) -> Reply {
        reply.put_bytes(&[self.into()])
    }
}

impl Encode for Duration {
    fn encode(self, reply: Reply) -> Reply {
        reply.put(i64::try_from(self.as_nanos()).unwrap_or(i64::MAX).cast_unsigned())
    }
}

impl Encode for &str {
    fn encode(self, reply: Reply) -> Reply {
        reply.put(self.len() as u64).put_bytes(self.as_bytes())
    }
}

impl Encode for Domain {
    fn encode(self, reply: Reply) -> Reply {
        reply.put(self.to_string().as_str())
    }
}

impl<T: Encode> Encode for Option<T> {
    fn encode(self, reply: Reply) -> Reply {
        let reply = reply.put(self.is_some());
        self.into_iter().fold(reply, Reply::put)
    }
}

impl<T: Encode> Encode for Vec<T> {
    fn encode(self, reply: Reply) -> Reply {
        let reply = reply.put(self.len() as u64);
        self.into_iter().fold(reply, Reply::put)
    }
}

impl Encode for Share {
    fn encode(self, reply: Reply) -> Reply {
        reply.put(self.generation).put(u64::from(self.slot)).put(u64::from(self.limit))
    }
}

impl Encode for PortableGrant {
    fn encode(self, reply: Reply) -> Reply {
        let Self { key, token, owner, domain, remaining, share, .. } = self;
        reply.put(key.as_str()).put(token).put(owner).put(domain).put(remaining).put(share)
    }
}

impl Encode for Record {
    fn encode(self, reply: Reply) -> Reply {
        let keys: Vec<&str> = self.keys.iter().map(String::as_str).collect();
        let reply = reply.put(self.kind).put(keys).put(self.token).put(self.mode).put(self.outcome);
        reply.put(self.start_ns).put(self.duration).put(self.context.as_str()).put(self.count)
    }
}

impl Encode for Leader {
    fn encode(self, reply: Reply) -> Reply {
        reply.put(self.value.as_str()).put(self.token)
    }
}

impl Encode for KeyStatus {
    fn encode(self, reply: Reply) -> Reply {
        reply.put(self.leader).put(u64::from(self.holders)).put(u64::from(self.waiters))
    }
}

impl Encode for ConnectionStatus {
    fn encode(self, reply: Reply) -> Reply {
        let reply = reply.put(self.address.as_str()).put(self.open).put(self.extension).put(self.leads);
        reply.put(self.node).put(self.domain).put(self.last_error.as_deref())
    }
}
