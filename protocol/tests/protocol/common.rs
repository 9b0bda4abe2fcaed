//! Types for deserializing the golden vectors in `protocol/vectors`.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use ticketing_protocol::frame::{Request, Response};
use ticketing_protocol::{Extensions, HolderReport, HolderState, Key};
use ticketing_protocol::{RejectCode, Value};

/// Reads one file of vectors.
pub fn load<T: DeserializeOwned>(file: &str) -> T {
    let path = format!("{}/vectors/{file}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Bytes, written as hexadecimal digits.
#[derive(Clone, Deserialize, PartialEq, Eq)]
#[serde(try_from = "String")]
pub struct Hex(pub Vec<u8>);

impl TryFrom<String> for Hex {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if !text.len().is_multiple_of(2) || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(format!("not hexadecimal: {text:?}"));
        }
        let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
        Ok(Self((0..text.len()).step_by(2).map(byte).collect()))
    }
}

/// A u64 written as a decimal string, because not every language has 64-bit JSON numbers.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(try_from = "String")]
pub struct Decimal(pub u64);

impl TryFrom<String> for Decimal {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(Self)
    }
}

/// A file of single frames.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Frames<F> {
    pub direction: String,
    pub frames: Vec<FrameVector<F>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FrameVector<F> {
    pub name: String,
    /// Whether the frame requires extension 1. Other frames decode with or without it.
    pub extension: bool,
    pub bytes: Hex,
    pub frame: F,
}

/// A file of streams.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Streams<F> {
    pub direction: String,
    pub streams: Vec<StreamVector<F>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StreamVector<F> {
    pub name: String,
    pub extension: bool,
    pub bytes: Hex,
    pub frames: Vec<F>,
    pub malformed: Option<ExpectedError>,
    /// For a valid stream, whether it ends inside a frame.
    pub mid_frame: Option<bool>,
}

#[derive(Deserialize, PartialEq, Eq, Debug)]
#[serde(deny_unknown_fields)]
pub struct ExpectedError {
    pub kind: String,
    pub at: usize,
}

pub fn extension(on: bool) -> Extensions {
    if on { Extensions::FIRST } else { Extensions::NONE }
}

/// A frame from client to server.
#[derive(Deserialize)]
#[serde(tag = "op", deny_unknown_fields)]
pub enum FromClient {
    A { wait: u8, lease: u8, owner: Decimal, key: String },
    R { token: Decimal, key: String },
    C { owner: Decimal, key: String },
    P { owner: Decimal, key: String },
    V { owner: Decimal, key: String },
}

impl FromClient {
    pub fn frame(&self) -> Request<'_> {
        match self {
            Self::A { wait, lease, owner, key } => {
                Request::Acquire { wait: *wait, lease: *lease, owner: owner.0, key: valid_key(key) }
            }
            Self::R { token, key } => Request::Release { token: token.0, key: valid_key(key) },
            Self::C { owner, key } => Request::Cancel { owner: owner.0, key: valid_key(key) },
            Self::P { owner, key } => Request::Place { owner: owner.0, key: valid_key(key) },
            Self::V { owner, key } => Request::Verify { owner: owner.0, key: valid_key(key) },
        }
    }
}

/// A frame from server to client.
#[derive(Deserialize)]
#[serde(tag = "op", deny_unknown_fields)]
pub enum FromServer {
    A { token: Decimal, owner: Decimal, key: String },
    G { token: Decimal, owner: Decimal, ends_ms: u32, key: String },
    T { owner: Decimal, key: String },
    B { owner: Decimal, key: String },
    R { token: Decimal, key: String },
    N { token: Decimal, key: String },
    P { owner: Decimal, place: u32, waiters: u32, key: String },
    M { address: String },
    L { address: String },
    E { reason: String },
}

impl FromServer {
    pub fn frame(&self) -> Response<'_> {
        match self {
            Self::A { token, owner, key } => {
                Response::Granted { token: token.0, owner: owner.0, key: valid_key(key) }
            }
            Self::G { token, owner, ends_ms, key } => Response::GrantedUntil {
                token: token.0,
                owner: owner.0,
                ends_ms: *ends_ms,
                key: valid_key(key),
            },
            Self::T { owner, key } => Response::TimedOut { owner: owner.0, key: valid_key(key) },
            Self::B { owner, key } => Response::Busy { owner: owner.0, key: valid_key(key) },
            Self::R { token, key } => Response::Released { token: token.0, key: valid_key(key) },
            Self::N { token, key } => Response::NotHeld { token: token.0, key: valid_key(key) },
            Self::P { owner, place, waiters, key } => {
                Response::Place { owner: owner.0, place: *place, waiters: *waiters, key: valid_key(key) }
            }
            Self::M { address } => Response::Moved { address },
            Self::L { address } => Response::Leader { address },
            Self::E { reason } => Response::Error { reason },
        }
    }
}

/// The file of an extension above 1.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LaterExtension {
    pub client_to_server: Vec<LaterVector<LaterRequest>>,
    pub server_to_client: Vec<LaterVector<LaterResponse>>,
    pub malformed_to_server: Vec<MalformedVector>,
    #[serde(default)]
    pub malformed_to_client: Vec<MalformedVector>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LaterVector<F> {
    pub name: String,
    pub bytes: Hex,
    pub frame: F,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MalformedVector {
    pub name: String,
    pub bytes: Hex,
    pub kind: String,
    pub at: usize,
}

/// A request of an extension above 1.
#[derive(Deserialize)]
#[serde(tag = "op", deny_unknown_fields)]
pub enum LaterRequest {
    W { lease: u8, owner: Decimal, key: String },
    K { lease: u8, token: Decimal, key: String },
    S { wait: u8, lease: u8, owner: Decimal, limit: u16, key: String },
    X { wait: u8, owner: Decimal, limit: u16, key: String },
    D { token: Decimal, key: String, value: String },
    O { wait: u8, id: Decimal, seen: Decimal, key: String },
    I { lease: u8, token: Decimal, owner: Decimal, key: String },
    H { token: Decimal, delay_ms: Decimal, key: String },
    J { lease: u8, owner: Decimal, previous: Decimal, key: String },
}

impl LaterRequest {
    pub fn frame(&self) -> Request<'_> {
        match *self {
            Self::W { lease, owner, ref key } => {
                Request::Attach { lease, owner: owner.0, key: valid_key(key) }
            }
            Self::K { lease, token, ref key } => {
                Request::Renew { lease, token: token.0, key: valid_key(key) }
            }
            Self::S { wait, lease, owner, limit, ref key } => {
                Request::AcquireWithLimit { wait, lease, owner: owner.0, limit, key: valid_key(key) }
            }
            Self::X { wait, owner, limit, ref key } => {
                Request::ExtendWait { wait, owner: owner.0, limit, key: valid_key(key) }
            }
            Self::D { token, ref key, ref value } => {
                Request::Declare { token: token.0, key: valid_key(key), value: valid_value(key, value) }
            }
            Self::I { lease, token, owner, ref key } => {
                Request::Adopt { lease, token: token.0, owner: owner.0, key: valid_key(key) }
            }
            Self::H { token, delay_ms, ref key } => {
                Request::DeferRelease { token: token.0, delay_ms: delay_ms.0, key: valid_key(key) }
            }
            Self::J { lease, owner, previous, ref key } => {
                Request::ChainedAcquire { lease, owner: owner.0, previous: previous.0, key: valid_key(key) }
            }
            Self::O { wait, id, seen, ref key } => {
                Request::Observe { wait, id: id.0, seen: seen.0, key: valid_key(key) }
            }
        }
    }
}

/// A response or notification of an extension above 1.
#[derive(Deserialize)]
#[serde(tag = "op", deny_unknown_fields)]
pub enum LaterResponse {
    W {
        owner: Decimal,
        key: String,
    },
    U {
        owner: Decimal,
        key: String,
    },
    K {
        token: Decimal,
        ends_ms: u32,
        key: String,
    },
    S {
        token: Decimal,
        owner: Decimal,
        ends_ms: u32,
        generation: Decimal,
        slot: u16,
        limit: u16,
        key: String,
    },
    X {
        owner: Decimal,
        position: u32,
        waiters: u32,
        key: String,
    },
    F {
        request: char,
        code: u8,
        id: Decimal,
        key: String,
    },
    D {
        token: Decimal,
        key: String,
    },
    O {
        id: Decimal,
        token: Decimal,
        holders: u32,
        waiters: u32,
        key: String,
        value: Option<String>,
    },
    Y {
        index: Decimal,
        position: u8,
        count: u8,
        address: String,
    },
    Q {
        owner: Decimal,
        holders: u32,
        waiters: u32,
        held: u32,
        state: u8,
        since: Option<u32>,
        name: String,
    },
    Z {
        token: Decimal,
    },
    I {
        lease: u8,
        token: Decimal,
        owner: Decimal,
        key: String,
    },
    H {
        token: Decimal,
        delay_ms: Decimal,
        key: String,
    },
}

impl LaterResponse {
    pub fn frame(&self) -> Response<'_> {
        match *self {
            Self::W { owner, ref key } => Response::Elsewhere { owner: owner.0, key: valid_key(key) },
            Self::U { owner, ref key } => Response::Unknown { owner: owner.0, key: valid_key(key) },
            Self::K { token, ends_ms, ref key } => {
                Response::Renewed { token: token.0, ends_ms, key: valid_key(key) }
            }
            Self::S { token, owner, ends_ms, generation, slot, limit, ref key } => Response::ShareGranted {
                token: token.0,
                owner: owner.0,
                ends_ms,
                generation: generation.0,
                slot,
                limit,
                key: valid_key(key),
            },
            Self::X { owner, position, waiters, ref key } => {
                Response::WaitExtended { owner: owner.0, position, waiters, key: valid_key(key) }
            }
            Self::F { request, code, id, ref key } => Response::Rejected {
                op: request.try_into().unwrap(),
                code: RejectCode(code),
                id: id.0,
                key: valid_key(key),
            },
            Self::D { token, ref key } => Response::Declared { token: token.0, key: valid_key(key) },
            Self::O { id, token, holders, waiters, ref key, ref value } => Response::Observed {
                id: id.0,
                token: token.0,
                holders,
                waiters,
                key: valid_key(key),
                value: value.as_ref().map(|value| valid_value(key, value)),
            },
            Self::Q { owner, holders, waiters, held, state, since, ref name } => {
                Response::Holder(HolderReport {
                    owner: owner.0,
                    holders,
                    waiters,
                    held_secs: held,
                    state: HolderState(state),
                    state_secs: since,
                    name,
                })
            }
            Self::Y { index, position, count, ref address } => {
                Response::Member { index: index.0, position, count, address }
            }
            Self::I { lease, token, owner, ref key } => {
                Response::Adopted { lease, token: token.0, owner: owner.0, key: valid_key(key) }
            }
            Self::H { token, delay_ms, ref key } => {
                Response::ReleaseDeferred { token: token.0, delay_ms: delay_ms.0, key: valid_key(key) }
            }
            Self::Z { token } => Response::Revoked { token: token.0 },
        }
    }
}

fn valid_value<'a>(key: &str, value: &'a str) -> Value<'a> {
    Value::new(valid_key(key), value).expect("the vectors contain only valid values")
}

fn valid_key(key: &str) -> Key<'_> {
    Key::new(key).expect("the vectors contain only valid keys")
}

/// The file of handshake lines. All lines exclude their LF.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Handshake {
    pub digests: Vec<DigestVector>,
    pub nonces: Vec<NonceVector>,
    pub greetings: Vec<GreetingVector>,
    pub responses: Vec<ResponseVector>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DigestVector {
    pub name: String,
    pub token: Hex,
    pub nonce: String,
    pub digest: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NonceVector {
    pub random: Hex,
    pub nonce: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GreetingVector {
    pub name: String,
    pub line: Hex,
    pub error: Option<String>,
    pub greeting: Option<GreetingFields>,
    /// Whether encoding `greeting` produces exactly this line.
    pub written: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GreetingFields {
    pub domain: Option<String>,
    pub node: Option<Decimal>,
    #[serde(rename = "self")]
    pub own_address: Option<String>,
    pub extension: bool,
    pub nonce: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResponseVector {
    pub name: String,
    pub token: Hex,
    pub nonce: String,
    pub line: Hex,
    pub error: Option<String>,
    pub proves: Option<bool>,
    pub extension: Option<bool>,
    /// Whether a client with this secret sends exactly this line.
    pub written: Option<bool>,
}
