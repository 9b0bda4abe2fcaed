//! Greeting, challenge and response: once, after TCP and TLS, before any frame.
//!
//! ```text
//! server  TICKETING/1;domain=<32 hex>;node=<decimal>;run=<8 hex>;ext=1;names=1;own=1;self=<host:port> <nonce> LF
//! client  <43 characters>;ext=1;own=<8 hex>;name=<text> LF
//! server  its first frame, or after a pause an E frame
//! ```
//!
//! The response is base64url without padding of SHA-256(secret, nonce): the
//! secret itself never crosses the wire, and a new nonce for every connection
//! makes a recorded response worthless.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use crate::extensions::Extensions;
use crate::limits::{MAX_GREETING_BYTES, MAX_RESPONSE_BYTES};

/// The greeting word of this version.
const WORD: &str = "TICKETING/1";

/// The fields of a server that shows operators who its clients are.
const WANTS_INTRODUCTIONS: &str = ";names=1;own=1";

/// The field of a cluster node that wants its leader notices acknowledged.
const WANTS_ACKS: &str = ";ack=1";

/// A client acknowledges an `L` frame by cancelling owner 0 on this key, which changes nothing.
pub const ACK_KEY: &str = "L";

/// Length of the base64url text of a SHA-256 digest.
const DIGEST_CHARS: usize = 43;

/// A fencing domain: tokens compare only within one.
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
    /// Reads 32 hexadecimal digits of either case.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        // `from_str_radix` would take a sign.
        let legal = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = if legal { u128::from_str_radix(text, 16).ok()? } else { return None };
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

/// What the server says first.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Greeting<'a> {
    /// The fencing domain.
    pub domain: Option<Domain>,
    /// The server's node id.
    pub node: Option<u64>,
    /// The server's own client address, as `L` and `M` of any node name it.
    pub own_address: Option<&'a str>,
    /// Whether the server speaks extension 1.
    pub extension: bool,
    /// The challenge: 22 characters of base64url from our servers, any visible
    /// ASCII from others of the family.
    pub nonce: &'a str,
}

/// Why a line of the handshake makes no sense.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadHandshake {
    /// The line has more bytes than the contract allows.
    #[error("the line is longer than the {max} bytes that the protocol allows")]
    TooLong {
        /// The limit.
        max: usize,
    },
    /// Not a greeting at all: another service, or TLS on a plain connection.
    #[error("this is not a Ticketing greeting (another service on that port, or TLS on one end only?)")]
    NotAGreeting,
    /// A version of the protocol that this client does not speak.
    #[error("the server speaks another version of the protocol; this client speaks version 1")]
    UnknownVersion,
    /// A known field with a value that makes no sense, or twice.
    #[error("the field {0:?} has a bad value or stands twice")]
    BadField(&'static str),
    /// The response is not 43 characters with optional fields.
    #[error("the response is not 43 characters of base64url with optional fields")]
    BadResponse,
}

impl<'a> Greeting<'a> {
    /// Appends the line to `out`, LF included.
    ///
    /// An address that is empty or does not fit is left out: clients then match
    /// hints literally.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let extensions = if self.extension { Extensions::FIRST } else { Extensions::NONE };
        self.encode_offering(extensions, None, false, out);
    }

    /// The same, of a server that speaks these extensions, whatever [`extension`](Self::extension)
    /// says, that names its [run](run()) if it serves alone, and that wants an [`Introduction`] or not.
    /// A cluster node that wants one also [wants acknowledgements](wants_acks).
    pub fn encode_offering(
        &self,
        extensions: Extensions,
        run: Option<u32>,
        wants_introductions: bool,
        out: &mut Vec<u8>,
    ) {
        let mut line = String::from(WORD);
        if let Some(domain) = self.domain {
            line += &format!(";domain={domain}");
        }
        if let Some(node) = self.node {
            line += &format!(";node={node}");
        }
        if let Some(run) = run {
            line += &format!(";run={run:08x}");
        }
        line += extensions.fields();
        if wants_introductions {
            line += WANTS_INTRODUCTIONS;
            // Only a cluster transfers leadership, and only extension 2 carries waiters across.
            if self.node.is_some() && run.is_none() && extensions.has(Extensions::PLACES) {
                line += WANTS_ACKS;
            }
        }
        if let Some(address) = self.own_address {
            let room = MAX_GREETING_BYTES.saturating_sub(line.len() + ";self=".len() + 1 + self.nonce.len());
            if (1..=room).contains(&address.len()) && address.bytes().all(is_value_byte) {
                line += &format!(";self={address}");
            }
        }
        line.push(' ');
        line += self.nonce;
        line.push('\n');
        out.extend_from_slice(line.as_bytes());
    }

    /// Reads a line, without its LF.
    ///
    /// Any greeting word is taken, so that other servers of the family can be
    /// used; fields count only behind our own word.
    ///
    /// # Errors
    /// [`BadHandshake`] says what is wrong with it.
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
        let word = fields.next().unwrap_or_default();
        if word != WORD {
            let other_version = word.starts_with("TICKETING/");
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
                // One field an extension: a later server may announce several.
                "ext" => greeting.extension |= value == "1",
                _ => {}
            }
        }
        Ok(greeting)
    }
}

/// The extensions that a greeting announces; it stands without its LF.
///
/// ```
/// use ticketing_protocol::{Extensions, handshake::offered};
/// assert_eq!(offered(b"TICKETING/1;ext=1;ext=2;ext=9 aB3dEf_g"), Extensions::PLACES);
/// ```
#[must_use]
pub fn offered(greeting: &[u8]) -> Extensions {
    announced(fields(greeting))
}

/// The run of a server that serves alone, by a greeting without its LF: a number that no other
/// server has, nor the same one after a restart. Nodes of a cluster have none, nor have older servers.
///
/// Two servers alone may name the same fencing domain, and yet each grants the same locks by itself.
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
    offered(greeting).has(Extensions::PLACES) && fields(greeting).any(|field| field == b"ack=1")
}

fn hexadecimal(value: &[u8]) -> Option<u32> {
    // `from_str_radix` would take a sign.
    let digits = std::str::from_utf8(value).ok().filter(|_| value.iter().all(u8::is_ascii_hexdigit))?;
    u32::from_str_radix(digits, 16).ok()
}

/// What a client says of itself, for operators. Nothing is decided by it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Introduction<'a> {
    /// How it calls itself.
    pub name: Option<&'a str>,
    /// The [`owner_prefix`] of its first acquire, from whose owner it counts up.
    pub owner_prefix: Option<u32>,
}

impl Introduction<'_> {
    /// What of it a server asks for, by its greeting without the LF.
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

/// The upper 32 bits of an owner, which tell its client.
///
/// ```
/// assert_eq!(ticketing_protocol::handshake::owner_prefix(0x2a_0000_0007), 0x2a);
/// ```
#[must_use]
pub const fn owner_prefix(owner: u64) -> u32 {
    (owner >> 32) as u32
}

/// The fields of a greeting behind our own word.
fn fields(greeting: &[u8]) -> impl Iterator<Item = &[u8]> {
    let head = greeting.split(|&byte| byte == b' ').next().unwrap_or_default();
    let (word, fields) = head.split_at(head.len().min(WORD.len()));
    let is_ours = word == WORD.as_bytes() && fields.first().is_none_or(|&byte| byte == b';');
    (if is_ours { fields } else { &[] }).split(|&byte| byte == b';')
}

/// One field an extension: a later end may announce several.
fn announced<'a>(fields: impl Iterator<Item = &'a [u8]>) -> Extensions {
    Extensions::announced(fields.filter_map(|field| match field.strip_prefix(b"ext=")? {
        &[number] => Some(number),
        _ => None,
    }))
}

fn set<T>(slot: &mut Option<T>, name: &'static str, value: Option<T>) -> Result<(), BadHandshake> {
    if slot.is_some() || value.is_none() {
        return Err(BadHandshake::BadField(name));
    }
    *slot = value;
    Ok(())
}

fn decimal(text: &str) -> Option<u64> {
    // `parse` would take a sign.
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}

const fn is_value_byte(byte: u8) -> bool {
    byte.is_ascii_graphic() && byte != b';'
}

/// What the client answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Response<'a> {
    /// The 43 characters.
    digest: &'a [u8],
    /// Whether the client wants extension 1.
    pub extension: bool,
    /// All extensions that the client wants.
    pub extensions: Extensions,
    /// Who it says it is. A name is never empty, and has no control characters.
    pub introduction: Introduction<'a>,
}

impl<'a> Response<'a> {
    /// Reads a line, without its LF. Unknown fields are ignored.
    ///
    /// # Errors
    /// [`BadHandshake`] where the line can be no response at all; whether the
    /// digest is right is [`Response::proves`]'s to say.
    pub fn parse(line: &'a [u8]) -> Result<Self, BadHandshake> {
        if line.len() > MAX_RESPONSE_BYTES {
            return Err(BadHandshake::TooLong { max: MAX_RESPONSE_BYTES });
        }
        let (digest, fields) = line.split_at_checked(DIGEST_CHARS).ok_or(BadHandshake::BadResponse)?;
        let mut fields = fields.split(|&byte| byte == b';');
        // Nothing stands between the digest and the first semicolon.
        if fields.next() != Some(b"") {
            return Err(BadHandshake::BadResponse);
        }
        let name = fields.clone().find_map(|field| field.strip_prefix(b"name="));
        let name = name.and_then(|name| std::str::from_utf8(name).ok());
        let name = name.filter(|name| !name.is_empty() && !name.chars().any(char::is_control));
        let owner_prefix = fields.clone().find_map(|field| field.strip_prefix(b"own=")).and_then(hexadecimal);
        let (extensions, introduction) = (announced(fields), Introduction { name, owner_prefix });
        Ok(Self { digest, extension: extensions.has(Extensions::FIRST), extensions, introduction })
    }

    /// Whether the response proves the knowledge of `secret`, in a time that
    /// does not depend on how near it is.
    ///
    /// ```
    /// use ticketing_protocol::handshake::{Response, encode_response};
    /// let mut line = Vec::new();
    /// encode_response(b"secret", "aB3dEf_g", true, &mut line);
    /// let response = Response::parse(line.strip_suffix(b"\n").unwrap())?;
    /// assert!(response.extension);
    /// assert!(response.proves(b"secret", "aB3dEf_g"));
    /// assert!(!response.proves(b"Secret", "aB3dEf_g"));
    /// # Ok::<(), ticketing_protocol::handshake::BadHandshake>(())
    /// ```
    #[must_use]
    pub fn proves(&self, secret: &[u8], nonce: &str) -> bool {
        digest(secret, nonce).as_bytes().ct_eq(self.digest).into()
    }
}

/// The 43 characters that prove the knowledge of `secret` for this `nonce`.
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

/// Appends the client's answer to `out`, LF included.
pub fn encode_response(secret: &[u8], nonce: &str, extension: bool, out: &mut Vec<u8>) {
    let extensions = if extension { Extensions::FIRST } else { Extensions::NONE };
    encode_response_wanting(secret, nonce, extensions, Introduction::default(), out);
}

/// The same, of a client that wants these extensions and introduces itself so.
///
/// Of the name goes what fits; characters that the line cannot have are left out.
pub fn encode_response_wanting(
    secret: &[u8],
    nonce: &str,
    extensions: Extensions,
    introduction: Introduction<'_>,
    out: &mut Vec<u8>,
) {
    const FIELD: &str = ";name=";
    let mut line = digest(secret, nonce) + extensions.fields();
    if let Some(prefix) = introduction.owner_prefix {
        line += &format!(";own={prefix:08x}");
    }
    let name = introduction.name.unwrap_or_default();
    let room = MAX_RESPONSE_BYTES.saturating_sub(line.len() + FIELD.len());
    let mut said = String::new();
    for character in name.chars().filter(|&character| !character.is_control() && character != ';') {
        if said.len() + character.len_utf8() > room {
            break;
        }
        said.push(character);
    }
    if !said.is_empty() {
        line += FIELD;
        line += &said;
    }
    line.push('\n');
    out.extend_from_slice(line.as_bytes());
}

/// The nonce made of 16 random bytes: 22 characters of base64url.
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
        greeting.encode(&mut out);
        assert_eq!(out.pop(), Some(b'\n'));
        out
    }

    #[test]
    fn a_greeting_reads_back() {
        let full = Greeting {
            domain: Some(Domain([0xab; 16])),
            node: Some(u64::MAX),
            own_address: Some("[::1]:5225"),
            extension: true,
            nonce: "aB3dEf_g",
        };
        assert_eq!(Greeting::parse(&line(&full)), Ok(full));
        let bare = Greeting { nonce: "x", ..Greeting::default() };
        assert_eq!(line(&bare), b"TICKETING/1 x");
        assert_eq!(Greeting::parse(&line(&bare)), Ok(bare));
    }

    #[test]
    fn an_address_that_does_not_fit_is_left_out() {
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
    fn other_words_and_unknown_fields_are_taken() {
        let other = Greeting::parse(b"HELLO;ext=1;domain=zz n0nce").unwrap();
        assert_eq!(other, Greeting { nonce: "n0nce", ..Greeting::default() });
        let later = Greeting::parse(b"TICKETING/1;new=thing;flag;ext=2 n").unwrap();
        assert_eq!(later, Greeting { nonce: "n", ..Greeting::default() });
    }

    #[test]
    fn bad_greetings_are_told_apart() {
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
    fn a_name_is_said_as_far_as_it_fits() {
        let said = |name: &str| {
            let mut line = Vec::new();
            let introduction = Introduction { name: Some(name), owner_prefix: Some(42) };
            encode_response_wanting(b"", "n", Extensions::ALL, introduction, &mut line);
            let line = line.strip_suffix(b"\n").unwrap();
            let response = Response::parse(line).unwrap();
            assert!(response.proves(b"", "n") && response.extensions == Extensions::ALL);
            assert_eq!(response.introduction.owner_prefix, Some(42));
            response.introduction.name.map(str::to_owned)
        };
        assert_eq!(said("").as_deref(), None);
        assert_eq!(said("\n;\u{1b}").as_deref(), None);
        assert_eq!(said("a;b\nc d@\u{fc}").as_deref(), Some("abc d@\u{fc}"));
        assert_eq!(said(&"\u{fc}".repeat(100)), Some("\u{fc}".repeat(24)));
    }

    #[test]
    fn responses_are_read_by_count() {
        let good = digest(b"", "n");
        let text = |tail: &str| format!("{good}{tail}").into_bytes();
        assert!(!Response::parse(&text("")).unwrap().extension);
        assert!(Response::parse(&text(";x=y;ext=1")).unwrap().extension);
        assert!(!Response::parse(&text(";ext=2")).unwrap().extension);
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
