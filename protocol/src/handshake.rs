//! The challenge-response handshake. It runs once, after TCP and TLS setup and before any frame.
//!
//! ```text
//! server  TICKETING/1;domain=<32 hex>;node=<decimal>;run=<8 hex>;ext=1;names=1;own=1;self=<host:port> <nonce> LF
//! client  <43 characters>;ext=1;own=<8 hex>;name=<text> LF
//! server  its first frame, or after a pause an E frame
//! ```
//!
//! The response is the unpadded base64url encoding of SHA-256(secret, nonce). The secret is never
//! transmitted, and a fresh nonce per connection prevents replay.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use crate::extensions::Extensions;
use crate::limits::{MAX_GREETING_BYTES, MAX_RESPONSE_BYTES};

/// The protocol identifier that starts a greeting.
const PROTOCOL_ID: &str = "TICKETING/1";

/// Greeting fields that ask the client to identify itself, for display to operators.
const WANTS_INTRODUCTIONS: &str = ";names=1;own=1";

/// The greeting field with which a cluster node requests acknowledgements of leader notices.
const WANTS_ACKS: &str = ";ack=1";

/// The greeting field that offers holder reports. They only improve a message, so it yields to every other field.
const OFFERS_HOLDERS: &str = ";ext=11";

/// The greeting fields that make room for the server's address, in this order. Leader discovery needs the address
/// more than holder reports, chained acquires, the member list or client names. No call fails without them, unlike
/// with the other extensions.
const DISPENSABLE_FIELDS: [&str; 4] = [OFFERS_HOLDERS, ";ext=10", ";ext=7", ";names=1"];

/// A client acknowledges an `L` frame by cancelling owner 0 on this key, which changes nothing.
pub const ACK_KEY: &str = "L";

/// Length of the base64url text of a SHA-256 digest.
const DIGEST_CHARS: usize = 43;

/// A fencing domain. Fencing tokens are comparable only within one domain.
///
/// ```
/// use ticketing_protocol::handshake::Domain;
/// let domain = Domain::parse("000102030405060708090a0b0c0d0e0f").unwrap();
/// assert_eq!(domain.to_string(), "000102030405060708090a0b0c0d0e0f");
/// assert_eq!(Domain::parse("too short"), None);
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, PartialOrd, Ord)]
pub struct Domain(pub [u8; 16]);

impl Domain {
    /// Parses 32 hexadecimal digits of either case.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        // `from_str_radix` alone would accept a sign.
        let is_valid = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = if is_valid { u128::from_str_radix(text, 16).ok()? } else { return None };
        Some(Self(number.to_be_bytes()))
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Debug for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Domain({self})")
    }
}

/// The server's first line.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Greeting<'a> {
    /// The fencing domain.
    pub domain: Option<Domain>,
    /// The server's node ID.
    pub node: Option<u64>,
    /// The server's client address, as it appears in `L` and `M` frames from any node.
    pub own_address: Option<&'a str>,
    /// The challenge. Ticketing servers send 22 base64url characters; compatible servers may send
    /// any visible ASCII.
    pub nonce: &'a str,
}

/// Why a handshake line is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadHandshake {
    /// The line exceeds the length limit.
    #[error("handshake line exceeds {max} bytes")]
    TooLong {
        /// The limit.
        max: usize,
    },
    /// The line is not a greeting: another service, or TLS on a plaintext connection.
    #[error("not a Ticketing greeting (another service on that port, or TLS on one end only?)")]
    NotAGreeting,
    /// The server uses a protocol version that this client does not support.
    #[error("unsupported server protocol version; this client supports version 1")]
    UnknownVersion,
    /// A known field has an invalid value or is repeated.
    #[error("invalid or duplicate handshake field {0:?}")]
    BadField(&'static str),
    /// The response is not 43 characters with optional fields.
    #[error("invalid handshake response: expected 43 base64url characters and optional fields")]
    BadResponse,
}

impl<'a> Greeting<'a> {
    /// Appends the line to `out`, LF included.
    ///
    /// The line offers `extensions`, includes the [run ID](run()) of a standalone server, and optionally requests
    /// an [`Introduction`]. A cluster node that requests one also [requests acknowledgements](wants_acks).
    ///
    /// An address that is empty or does not fit is omitted. Clients then match leader hints literally.
    pub fn encode(
        &self,
        extensions: Extensions,
        run: Option<u32>,
        wants_introductions: bool,
        out: &mut Vec<u8>,
    ) {
        let mut line = String::with_capacity(MAX_GREETING_BYTES + 1) + PROTOCOL_ID;
        if let Some(domain) = self.domain {
            line += &format!(";domain={domain}");
        }
        if let Some(node) = self.node {
            line += &format!(";node={node}");
        }
        if let Some(run) = run {
            line += &format!(";run={run:08x}");
        }
        line.extend(extensions.fields());
        if wants_introductions {
            line += WANTS_INTRODUCTIONS;
            // Only a cluster transfers leadership, and only extension 2 carries waiters across.
            if self.node.is_some() && run.is_none() && extensions.has(Extensions::PLACES) {
                line += WANTS_ACKS;
            }
        }
        if let Some(address) = self.own_address.filter(|it| !it.is_empty() && it.bytes().all(is_value_byte)) {
            let field = format!(";self={address}");
            let fits = |line: &str| line.len() + field.len() + 1 + self.nonce.len() <= MAX_GREETING_BYTES;
            let mut shorter = line.clone();
            for dispensable in DISPENSABLE_FIELDS {
                if !fits(&shorter) {
                    shorter = shorter.replace(dispensable, "");
                }
            }
            if fits(&shorter) {
                line = shorter + &field;
            }
        }
        line.push(' ');
        line += self.nonce;
        line.push('\n');
        out.extend_from_slice(line.as_bytes());
    }

    /// Parses a line without its LF.
    ///
    /// Any protocol identifier is accepted, so that compatible servers can be used. Fields are
    /// parsed only after `TICKETING/1`.
    ///
    /// # Errors
    /// Returns [`BadHandshake`] if the line is invalid.
    pub fn parse(line: &'a [u8]) -> Result<Self, BadHandshake> {
        if line.len() > MAX_GREETING_BYTES {
            return Err(BadHandshake::TooLong { max: MAX_GREETING_BYTES });
        }
        let line = std::str::from_utf8(line).map_err(|_| BadHandshake::NotAGreeting)?;
        let (head, nonce) = line.split_once(' ').ok_or(BadHandshake::NotAGreeting)?;
        if head.is_empty()
            || nonce.is_empty()
            || !(head.bytes().chain(nonce.bytes())).all(|byte| byte.is_ascii_graphic())
        {
            return Err(BadHandshake::NotAGreeting);
        }
        let mut greeting = Self { nonce, ..Self::default() };
        let mut fields = head.split(';');
        let protocol_id = fields.next().unwrap_or_default();
        if protocol_id != PROTOCOL_ID {
            let other_version = protocol_id.starts_with("TICKETING/");
            return if other_version { Err(BadHandshake::UnknownVersion) } else { Ok(greeting) };
        }
        for field in fields {
            let (name, value) = field.split_once('=').unwrap_or((field, ""));
            match name {
                "domain" => set(&mut greeting.domain, "domain", Domain::parse(value))?,
                "node" => set(&mut greeting.node, "node", decimal(value))?,
                "self" => {
                    set(&mut greeting.own_address, "self", Some(value).filter(|value| !value.is_empty()))?;
                }
                _ => {}
            }
        }
        Ok(greeting)
    }
}

/// Returns those of the `wanted` extensions that a greeting (without its LF) announces.
///
/// ```
/// use ticketing_protocol::{Extensions, handshake::negotiate};
/// assert_eq!(negotiate(b"TICKETING/1;ext=1;ext=7 aB3dEf_g", Extensions::CURRENT), Extensions::MEMBERS);
/// ```
#[must_use]
pub fn negotiate(greeting: &[u8], wanted: Extensions) -> Extensions {
    Extensions::announced(fields(greeting)).common(wanted)
}

/// Returns the run ID of a standalone server from a greeting without its LF. The ID is unique to
/// the server process and changes on restart. Cluster nodes send none.
///
/// Two standalone servers can have the same fencing domain and still grant the same locks independently.
///
/// ```
/// use ticketing_protocol::handshake::run;
/// assert_eq!(run(b"TICKETING/1;run=0000002a;ext=1 aB3dEf_g"), Some(42));
/// assert_eq!(run(b"TICKETING/1;node=3;ext=1 aB3dEf_g"), None);
/// ```
#[must_use]
pub fn run(greeting: &[u8]) -> Option<u32> {
    fields(greeting).find_map(|field| field.strip_prefix(b"run=")).and_then(hexadecimal)
}

/// Whether a greeting, without its LF, asks the client to acknowledge each `L` frame. Such a server
/// announces a leadership transfer in advance, and sends an `L` as soon as it becomes the leader.
///
/// ```
/// use ticketing_protocol::handshake::wants_acks;
/// assert!(wants_acks(b"TICKETING/1;node=3;ext=1;ext=2;ack=1 aB3dEf_g"));
/// assert!(!wants_acks(b"TICKETING/1;node=3;ext=1;ext=2 aB3dEf_g"));
/// assert!(!wants_acks(b"TICKETING/1;node=3;ack=1 aB3dEf_g"), "it requires extension 2");
/// ```
#[must_use]
pub fn wants_acks(greeting: &[u8]) -> bool {
    Extensions::announced(fields(greeting)).has(Extensions::PLACES)
        && fields(greeting).any(|field| field == b"ack=1")
}

/// Adds the server's maximum hold time, in seconds, to an encoded greeting. The field is informational, so
/// it is omitted if the line has no room for it, even without extension 11.
///
/// ```
/// use ticketing_protocol::handshake::{announce_max_hold, max_hold};
/// let mut greeting = b"TICKETING/1;ext=1;ext=3 aB3dEf_g\n".to_vec();
/// assert_eq!(max_hold(&greeting), None);
/// announce_max_hold(&mut greeting, 3600);
/// assert_eq!(greeting, b"TICKETING/1;ext=1;ext=3;hold=3600 aB3dEf_g\n");
/// assert_eq!(max_hold(&greeting), Some(3600));
///
/// let mut full = format!("TICKETING/1 {}\n", "n".repeat(240)).into_bytes();
/// announce_max_hold(&mut full, 3600);
/// assert_eq!(max_hold(&full), None);
/// ```
pub fn announce_max_hold(greeting: &mut Vec<u8>, secs: u32) {
    let line = String::from_utf8_lossy(greeting).replacen(' ', &format!(";hold={secs} "), 1);
    // The limit excludes the LF.
    let fits = |line: &String| line.len() <= MAX_GREETING_BYTES + 1;
    if let Some(line) = [line.clone(), line.replace(OFFERS_HOLDERS, "")].into_iter().find(fits) {
        *greeting = line.into_bytes();
    }
}

/// Returns the maximum hold time in seconds, if a greeting [announces](announce_max_hold) it.
#[must_use]
pub fn max_hold(greeting: &[u8]) -> Option<u32> {
    let value = fields(greeting).find_map(|field| field.strip_prefix(b"hold="))?;
    decimal(std::str::from_utf8(value).ok()?)?.try_into().ok()
}

fn hexadecimal(value: &[u8]) -> Option<u32> {
    // `from_str_radix` alone would accept a sign.
    let digits = std::str::from_utf8(value).ok().filter(|_| value.iter().all(u8::is_ascii_hexdigit))?;
    u32::from_str_radix(digits, 16).ok()
}

/// How a client identifies itself to operators. It does not affect any decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Introduction<'a> {
    /// The client's name.
    pub name: Option<&'a str>,
    /// The [`owner_prefix`] of the client's first acquire. Later owner IDs count up from that one.
    pub owner_prefix: Option<u32>,
}

impl Introduction<'_> {
    /// Keeps only the fields that a greeting (without its LF) requests.
    ///
    /// ```
    /// use ticketing_protocol::handshake::Introduction;
    /// let all = Introduction { name: Some("payroll.py@db3"), owner_prefix: Some(42) };
    /// assert_eq!(all.wanted_by(b"TICKETING/1;ext=1;names=1;own=1 aB3dEf_g"), all);
    /// assert_eq!(all.wanted_by(b"TICKETING/1;ext=1 aB3dEf_g"), Introduction::default());
    /// ```
    #[must_use]
    pub fn wanted_by(self, greeting: &[u8]) -> Self {
        let has = |wanted: &[u8]| fields(greeting).any(|field| field == wanted);
        Self {
            name: self.name.filter(|_| has(b"names=1")),
            owner_prefix: self.owner_prefix.filter(|_| has(b"own=1")),
        }
    }
}

/// Returns the upper 32 bits of an owner ID, which identify the client.
///
/// ```
/// assert_eq!(ticketing_protocol::handshake::owner_prefix(0x2a_0000_0007), 0x2a);
/// ```
#[must_use]
pub const fn owner_prefix(owner: u64) -> u32 {
    (owner >> 32) as u32
}

/// Returns the fields of a greeting, or none unless it starts with `TICKETING/1`.
fn fields(greeting: &[u8]) -> impl Iterator<Item = &[u8]> {
    let head = greeting.split(|&byte| byte == b' ').next().unwrap_or_default();
    let (protocol_id, fields) = head.split_at(head.len().min(PROTOCOL_ID.len()));
    let is_ours = protocol_id == PROTOCOL_ID.as_bytes() && fields.first().is_none_or(|&byte| byte == b';');
    (if is_ours { fields } else { &[] }).split(|&byte| byte == b';')
}

fn set<T>(slot: &mut Option<T>, name: &'static str, value: Option<T>) -> Result<(), BadHandshake> {
    if slot.is_some() || value.is_none() {
        return Err(BadHandshake::BadField(name));
    }
    *slot = value;
    Ok(())
}

fn decimal(text: &str) -> Option<u64> {
    // `parse` alone would accept a sign.
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}

const fn is_value_byte(byte: u8) -> bool {
    byte.is_ascii_graphic() && byte != b';'
}

/// Returns the maximum length, excluding the LF, of a response that starts with `received`.
///
/// The fields that request extensions above 3 do not count toward [`MAX_RESPONSE_BYTES`], so that they do not
/// shorten the client's name. A client sends them only to a server that offered them.
///
/// ```
/// use ticketing_protocol::handshake::max_response_bytes;
/// assert_eq!(max_response_bytes(b"digest;ext=1;ext=2;ext=3;name="), 128);
/// assert_eq!(max_response_bytes(b"digest;ext=1;ext=4;ext=6;name="), 140);
/// ```
#[must_use]
pub fn max_response_bytes(received: &[u8]) -> usize {
    const UP_TO_3: Extensions = Extensions::PLACES.union(Extensions::RENEWALS);
    let requested = Extensions::announced(received.split(|&byte| byte == b';').skip(1));
    MAX_RESPONSE_BYTES + requested.field_bytes() - requested.common(UP_TO_3).field_bytes()
}

/// The client's reply to the greeting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Response<'a> {
    /// The 43-character digest.
    digest: &'a [u8],
    /// The extensions that the client requests.
    pub extensions: Extensions,
    /// The client's self-reported identity. A name is never empty and has no control characters.
    pub introduction: Introduction<'a>,
}

impl<'a> Response<'a> {
    /// Parses a line without its LF. Unknown fields are ignored.
    ///
    /// # Errors
    /// Returns [`BadHandshake`] if the line is malformed. Use [`Response::proves`] to verify the digest.
    pub fn parse(line: &'a [u8]) -> Result<Self, BadHandshake> {
        // Only a long line needs the scan for its exact limit.
        if line.len() > MAX_RESPONSE_BYTES && line.len() > max_response_bytes(line) {
            return Err(BadHandshake::TooLong { max: max_response_bytes(line) });
        }
        let (digest, fields) = line.split_at_checked(DIGEST_CHARS).ok_or(BadHandshake::BadResponse)?;
        let mut fields = fields.split(|&byte| byte == b';');
        // The first semicolon must directly follow the digest.
        if fields.next() != Some(b"") {
            return Err(BadHandshake::BadResponse);
        }
        let name = fields.clone().find_map(|field| field.strip_prefix(b"name="));
        let name = name.and_then(|name| std::str::from_utf8(name).ok());
        let name = name.filter(|name| !name.is_empty() && !name.chars().any(char::is_control));
        let owner_prefix = fields.clone().find_map(|field| field.strip_prefix(b"own=")).and_then(hexadecimal);
        let (extensions, introduction) = (Extensions::announced(fields), Introduction { name, owner_prefix });
        Ok(Self { digest, extensions, introduction })
    }

    /// Returns whether the response proves knowledge of `secret`. The comparison is constant-time.
    ///
    /// ```
    /// use ticketing_protocol::Extensions;
    /// use ticketing_protocol::handshake::{Introduction, Response, encode_response};
    /// let mut line = Vec::new();
    /// encode_response(b"secret", "aB3dEf_g", Extensions::FIRST, Introduction::default(), &mut line);
    /// let response = Response::parse(line.strip_suffix(b"\n").unwrap())?;
    /// assert_eq!(response.extensions, Extensions::FIRST);
    /// assert!(response.proves(b"secret", "aB3dEf_g"));
    /// assert!(!response.proves(b"Secret", "aB3dEf_g"));
    /// # Ok::<(), ticketing_protocol::handshake::BadHandshake>(())
    /// ```
    #[must_use]
    pub fn proves(&self, secret: &[u8], nonce: &str) -> bool {
        digest(secret, nonce).as_bytes().ct_eq(self.digest).into()
    }
}

/// Returns the 43-character digest that proves knowledge of `secret` for this `nonce`.
///
/// ```
/// use ticketing_protocol::handshake::digest;
/// assert_eq!(digest(b"secret", "aB3dEf_g"), "WvDLEd0VIA9cVatiwxXYXRGMDSXw0ibHllLgAMBffdg");
/// ```
#[must_use]
pub fn digest(secret: &[u8], nonce: &str) -> String {
    let hash = Sha256::new().chain_update(secret).chain_update(nonce).finalize();
    URL_SAFE_NO_PAD.encode(hash)
}

/// Appends the client's response to `out`, LF included.
///
/// The name is truncated to fit, and characters that the line cannot carry are removed.
pub fn encode_response(
    secret: &[u8],
    nonce: &str,
    extensions: Extensions,
    introduction: Introduction<'_>,
    out: &mut Vec<u8>,
) {
    const FIELD: &str = ";name=";
    let mut line = digest(secret, nonce);
    line.extend(extensions.fields());
    if let Some(prefix) = introduction.owner_prefix {
        line += &format!(";own={prefix:08x}");
    }
    let name = introduction.name.unwrap_or_default();
    let room = max_response_bytes(line.as_bytes()).saturating_sub(line.len() + FIELD.len());
    let mut sent_name = String::new();
    for character in name.chars().filter(|&character| !character.is_control() && character != ';') {
        if sent_name.len() + character.len_utf8() > room {
            break;
        }
        sent_name.push(character);
    }
    if !sent_name.is_empty() {
        line += FIELD;
        line += &sent_name;
    }
    line.push('\n');
    out.extend_from_slice(line.as_bytes());
}

/// Encodes 16 random bytes as a nonce of 22 base64url characters.
///
/// ```
/// assert_eq!(ticketing_protocol::handshake::nonce([0; 16]).len(), 22);
/// ```
#[must_use]
pub fn nonce(random: [u8; 16]) -> String {
    URL_SAFE_NO_PAD.encode(random)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(greeting: &Greeting<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        greeting.encode(Extensions::NONE, None, false, &mut out);
        assert_eq!(out.pop(), Some(b'\n'));
        out
    }

    #[test]
    fn greeting_round_trips() {
        let full = Greeting {
            domain: Some(Domain([0xab; 16])),
            node: Some(u64::MAX),
            own_address: Some("[::1]:5225"),
            nonce: "aB3dEf_g",
        };
        assert_eq!(Greeting::parse(&line(&full)), Ok(full));
        let bare = Greeting { nonce: "x", ..Greeting::default() };
        assert_eq!(line(&bare), b"TICKETING/1 x");
        assert_eq!(Greeting::parse(&line(&bare)), Ok(bare));
    }

    #[test]
    fn unencodable_address_is_omitted() {
        let long = "h".repeat(250);
        let greeting = Greeting { own_address: Some(&long), nonce: "n", ..Greeting::default() };
        assert_eq!(line(&greeting), b"TICKETING/1 n");
        let fits = "h".repeat(256 - "TICKETING/1;self= n".len());
        let greeting = Greeting { own_address: Some(&fits), nonce: "n", ..Greeting::default() };
        assert_eq!(line(&greeting).len(), 256);
        for unfit in ["", "two words:1", "a;ext=1:1", "caf\u{e9}:1"] {
            let greeting = Greeting { own_address: Some(unfit), nonce: "n", ..Greeting::default() };
            assert_eq!(line(&greeting), b"TICKETING/1 n", "{unfit:?}");
        }
    }

    #[test]
    fn long_address_displaces_only_the_dispensable_fields() {
        let offer = |length| {
            let (address, nonce, mut line) = ("h".repeat(length), nonce([0; 16]), Vec::new());
            let (domain, node) = (Some(Domain::default()), Some(u64::MAX));
            let greeting = Greeting { domain, node, own_address: Some(&address), nonce: &nonce };
            greeting.encode(Extensions::CURRENT, None, true, &mut line);
            let line = line.trim_ascii_end();
            let name = Introduction { name: Some("n"), owner_prefix: None }.wanted_by(line).name;
            let has_address = Greeting::parse(line).unwrap().own_address.is_some();
            (negotiate(line, Extensions::CURRENT), name.is_some(), has_address)
        };
        let without_7 = Extensions::announced(
            b"ext=1;ext=2;ext=3;ext=4;ext=5;ext=6;ext=8;ext=9".split(|&byte| byte == b';'),
        );
        for (lengths, expected) in [
            (1..=62, (Extensions::CURRENT, true, true)),
            (63..=69, (without_7.union(Extensions::MEMBERS).union(Extensions::CHAINS), true, true)),
            (70..=76, (without_7.union(Extensions::MEMBERS), true, true)),
            (77..=82, (without_7, true, true)),
            (83..=90, (without_7, false, true)),
            (91..=255, (Extensions::CURRENT, true, false)),
        ] {
            lengths.for_each(|length| assert_eq!(offer(length), expected, "{length} bytes"));
        }
    }

    #[test]
    fn extension_11_displaces_no_other_field() {
        let greet = |extensions, length| {
            let (address, nonce, mut line) = ("h".repeat(length), nonce([0; 16]), Vec::new());
            let (domain, node) = (Some(Domain::default()), Some(u64::MAX));
            let greeting = Greeting { domain, node, own_address: Some(&address), nonce: &nonce };
            greeting.encode(extensions, None, true, &mut line);
            announce_max_hold(&mut line, 86_400);
            assert!(line.len() <= MAX_GREETING_BYTES + 1);
            String::from_utf8(line).unwrap()
        };
        let up_to_10 = Extensions::announced(
            b"ext=1;ext=2;ext=3;ext=4;ext=5;ext=6;ext=7;ext=8;ext=9;ext=10".split(|&byte| byte == b';'),
        );
        assert!(greet(Extensions::CURRENT, 50).contains(OFFERS_HOLDERS));
        for length in 1..=255 {
            assert_eq!(
                greet(Extensions::CURRENT, length).replace(OFFERS_HOLDERS, ""),
                greet(up_to_10, length)
            );
        }
    }

    #[test]
    fn extensions_8_to_10_require_extensions_1_and_4() {
        for (fields, expected) in [
            (";ext=4;ext=8", Extensions::NONE),
            (";ext=1;ext=8", Extensions::FIRST),
            (";ext=1;ext=4;ext=8;ext=9;ext=12", Extensions::DEFERRALS),
            (";ext=1;ext=10", Extensions::FIRST),
            (";ext=4;ext=10", Extensions::NONE),
            (";ext=1;ext=4;ext=10", Extensions::CHAINS),
            (";ext=1;ext=4;ext=010;ext=100", Extensions::SHARES),
            (";ext=1;ext=3;ext=4;ext=9", Extensions::ADOPTIONS),
        ] {
            let greeting = format!("TICKETING/1{fields} n");
            assert_eq!(negotiate(greeting.as_bytes(), Extensions::CURRENT), expected, "{fields}");
        }
    }

    #[test]
    fn accepts_other_protocol_ids_and_unknown_fields() {
        let other = Greeting::parse(b"HELLO;ext=1;domain=zz n0nce").unwrap();
        assert_eq!(other, Greeting { nonce: "n0nce", ..Greeting::default() });
        let later = Greeting::parse(b"TICKETING/1;new=thing;flag;ext=2 n").unwrap();
        assert_eq!(later, Greeting { nonce: "n", ..Greeting::default() });
    }

    #[test]
    fn invalid_greetings_report_the_cause() {
        let long = [b'a'; 257];
        for (bytes, expected) in [
            (&long[..], BadHandshake::TooLong { max: 256 }),
            (b"", BadHandshake::NotAGreeting),
            (b"HTTP/1.1", BadHandshake::NotAGreeting),
            (b"a b c", BadHandshake::NotAGreeting),
            (b" n", BadHandshake::NotAGreeting),
            (b"TICKETING/1 ", BadHandshake::NotAGreeting),
            (b"TICKETING/1 n\r", BadHandshake::NotAGreeting),
            (b"\x15\x03\x01 \xff", BadHandshake::NotAGreeting),
            (b"TICKETING/2 n", BadHandshake::UnknownVersion),
            (b"TICKETING/1;domain=12 n", BadHandshake::BadField("domain")),
            (b"TICKETING/1;domain=+00102030405060708090a0b0c0d0e0f n", BadHandshake::BadField("domain")),
            (b"TICKETING/1;node=+1 n", BadHandshake::BadField("node")),
            (b"TICKETING/1;node=1;node=1 n", BadHandshake::BadField("node")),
            (b"TICKETING/1;self= n", BadHandshake::BadField("self")),
        ] {
            assert_eq!(Greeting::parse(bytes), Err(expected), "{}", String::from_utf8_lossy(bytes));
        }
    }

    #[test]
    fn client_name_is_sanitized_and_truncated() {
        let sent_name = |name: &str| {
            let mut line = Vec::new();
            let introduction = Introduction { name: Some(name), owner_prefix: Some(42) };
            encode_response(b"", "n", Extensions::CURRENT, introduction, &mut line);
            let line = line.strip_suffix(b"\n").unwrap();
            let response = Response::parse(line).unwrap();
            assert!(response.proves(b"", "n") && response.extensions == Extensions::CURRENT);
            assert_eq!(response.introduction.owner_prefix, Some(42));
            response.introduction.name.map(str::to_owned)
        };
        assert_eq!(sent_name("").as_deref(), None);
        assert_eq!(sent_name("\n;\u{1b}").as_deref(), None);
        assert_eq!(sent_name("a;b\nc d@\u{fc}").as_deref(), Some("abc d@\u{fc}"));
        assert_eq!(sent_name(&"\u{fc}".repeat(100)), Some("\u{fc}".repeat(24)));
    }

    #[test]
    fn later_extensions_do_not_shorten_the_client_name() {
        let name = "n".repeat(100);
        let introduction = Introduction { name: Some(&name), owner_prefix: Some(42) };
        let mut line = Vec::new();
        encode_response(b"", "n", Extensions::CURRENT, introduction, &mut line);
        let response = Response::parse(line.strip_suffix(b"\n").unwrap()).unwrap();
        assert_eq!(response.extensions, Extensions::CURRENT);
        assert_eq!(response.introduction.name, Some(&name[..48]));
        assert_eq!(Response::parse(&line), Err(BadHandshake::TooLong { max: 178 }));
    }

    #[test]
    fn extension_without_its_prerequisites_is_ignored() {
        for (fields, expected) in [
            (";ext=4;ext=5;ext=6", Extensions::NONE),
            (";ext=1;ext=4;ext=5", Extensions::SHARES),
            (";ext=1;ext=3;ext=5", Extensions::RENEWALS),
            (";ext=5;ext=4;ext=3;ext=1", Extensions::ELECTIONS),
            (";ext=1;ext=6;ext=9;ext=0", Extensions::REVOCATIONS),
        ] {
            let greeting = format!("TICKETING/1{fields} n");
            assert_eq!(negotiate(greeting.as_bytes(), Extensions::CURRENT), expected, "{fields}");
        }
    }

    #[test]
    fn parses_fixed_length_digest_and_fields() {
        let good = digest(b"", "n");
        let text = |tail: &str| format!("{good}{tail}").into_bytes();
        assert_eq!(Response::parse(&text("")).unwrap().extensions, Extensions::NONE);
        assert_eq!(Response::parse(&text(";x=y;ext=1")).unwrap().extensions, Extensions::FIRST);
        assert_eq!(Response::parse(&text(";ext=2")).unwrap().extensions, Extensions::NONE);
        for bad in [text("x"), text("=;ext=1"), good.as_bytes()[..42].to_vec(), Vec::new()] {
            assert_eq!(Response::parse(&bad), Err(BadHandshake::BadResponse));
        }
        let name = |tail: &str| Response::parse(&text(tail)).unwrap().introduction.name.map(str::to_owned);
        assert_eq!(name(";ext=1;name=payroll.py@db3").as_deref(), Some("payroll.py@db3"));
        for none in ["", ";name=", ";name=a\u{1b}[31m", ";names=x"] {
            assert_eq!(name(none), None, "{none:?}");
        }
        for none in ["", ";own=", ";own=+2a", ";own=x", ";own=100000000"] {
            assert_eq!(Response::parse(&text(none)).unwrap().introduction.owner_prefix, None, "{none:?}");
        }
        let long = text(&format!(";{}", "x".repeat(85)));
        assert_eq!(Response::parse(&long), Err(BadHandshake::TooLong { max: 128 }));
    }
}
