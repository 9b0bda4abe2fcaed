//! The server steps of a scenario: the script for one connection.

use serde::Deserialize;

use super::{ByteRange, Key, NotBefore, Number, Owner, Since, default_value};

/// One step of a connection script.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Step {
    /// `greet`, `expect_response`, and an `L` frame.
    Open(Open),
    Greet(Greet),
    ExpectResponse(ExpectResponse),
    /// Expects exactly this line, given without its LF.
    ExpectLine(String),
    /// Expects one frame, skipping keep-alives.
    Expect(Request),
    /// Expects these frames, in any order.
    ExpectAll(Vec<Request>),
    /// Sends these frames in one write.
    Send(Vec<Response>),
    SendPieces(SendPieces),
    /// Reads the first bytes of one frame, then closes the connection.
    Cut(Cut),
    Close(CloseMode),
    Signal(String),
    Await(String),
    Since(Since),
    /// Expects no frames other than keep-alives for this many milliseconds.
    ExpectSilenceMs(u64),
    ExpectKeepAlive(ExpectKeepAlive),
    /// Expects the client to close the connection, with only keep-alives before that.
    ExpectEnd(Empty),
    /// Discards all data until the client closes the connection.
    DiscardUntilEnd(Empty),
    /// Expects the TLS handshake to fail. Only valid as the first step on a node with TLS.
    TlsFails(Empty),
}

/// Written as `{}`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Empty {}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Open {
    pub(crate) line: Option<String>,
    pub(crate) ext: Option<bool>,
    pub(crate) places: bool,
    pub(crate) renewals: bool,
    pub(crate) shares: bool,
    pub(crate) elections: bool,
    pub(crate) revocations: bool,
    pub(crate) members: bool,
    pub(crate) deferrals: bool,
    pub(crate) adoptions: bool,
    pub(crate) chains: bool,
    pub(crate) holders: bool,
    pub(crate) domain: Option<String>,
    pub(crate) nonce: Option<String>,
    pub(crate) secret: String,
    /// Whether the server responds to a renewal of 1 or 2 s automatically. A `hold` sends one unless its block was short.
    pub(crate) confirms: bool,
    /// The address in the `L` frame. Defaults to the node's own address.
    pub(crate) leader: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Greet {
    /// Replaces the default greeting line. Given without its LF.
    pub(crate) line: Option<String>,
    /// Whether the default greeting offers extension 1. Defaults to true.
    pub(crate) ext: Option<bool>,
    /// Whether the greeting also offers extension 2.
    pub(crate) places: bool,
    /// Whether the greeting also offers extension 3.
    pub(crate) renewals: bool,
    /// Whether the greeting also offers extension 4.
    pub(crate) shares: bool,
    /// Whether the greeting also offers extension 5, with 3 and 4.
    pub(crate) elections: bool,
    /// Whether the greeting also offers extension 6.
    pub(crate) revocations: bool,
    /// Whether the greeting also offers extension 7.
    pub(crate) members: bool,
    /// Whether the greeting also offers extensions 4 and 8.
    pub(crate) deferrals: bool,
    /// Whether the greeting also offers extensions 3, 4 and 9.
    pub(crate) adoptions: bool,
    /// Whether the greeting also offers extensions 4 and 10.
    pub(crate) chains: bool,
    /// Whether the greeting also offers extension 11.
    pub(crate) holders: bool,
    /// The fencing domain in the default greeting. `none` omits it.
    pub(crate) domain: Option<String>,
    /// Random by default.
    pub(crate) nonce: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ExpectResponse {
    pub(crate) secret: String,
    /// Whether the client must accept extension 1. By default, it must accept what was offered.
    pub(crate) ext: Option<bool>,
    /// The nonce, if a step other than `greet` sent the greeting.
    pub(crate) nonce: Option<String>,
}

/// Identifies an acquire.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AcquireRef {
    pub(crate) owner: Owner,
    pub(crate) key: Key,
}

/// Identifies a grant.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GrantRef {
    pub(crate) token: Number,
    pub(crate) key: Key,
}

/// A frame from the client.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Request {
    Acquire {
        #[serde(default)]
        owner: Owner,
        #[serde(default)]
        key: Key,
        #[serde(default = "default_wait")]
        wait: ByteRange,
        #[serde(default = "default_lease")]
        lease: ByteRange,
    },
    /// `S`.
    AcquireWithLimit {
        #[serde(default)]
        owner: Owner,
        #[serde(default)]
        key: Key,
        #[serde(default = "default_wait")]
        wait: ByteRange,
        #[serde(default = "default_lease")]
        lease: ByteRange,
        limit: u16,
    },
    /// `J`.
    Chained {
        owner: Owner,
        previous: Owner,
        key: Key,
        #[serde(default = "default_lease")]
        lease: ByteRange,
    },
    Extend {
        #[serde(default)]
        owner: Owner,
        #[serde(default)]
        key: Key,
        wait: ByteRange,
        #[serde(default)]
        limit: u16,
    },
    /// The lowest 16 bits of the delay can differ, because it shrinks in real time.
    Defer(Deferral),
    Adopt(Adoption),
    Declare {
        #[serde(default)]
        token: Number,
        #[serde(default)]
        key: Key,
        #[serde(default = "default_value")]
        value: String,
    },
    /// Its ID comes from the sequence of owners, and is bound like one.
    Observe {
        #[serde(default)]
        owner: Owner,
        #[serde(default)]
        key: Key,
        #[serde(default)]
        wait: u8,
        seen: Option<Number>,
    },
    Release(GrantRef),
    Cancel(AcquireRef),
    Place(AcquireRef),
    Verify(AcquireRef),
    Attach {
        #[serde(default)]
        owner: Owner,
        #[serde(default)]
        key: Key,
        #[serde(default = "default_lease")]
        lease: ByteRange,
    },
    Renew {
        #[serde(default)]
        token: Number,
        #[serde(default)]
        key: Key,
        #[serde(default = "default_lease")]
        lease: ByteRange,
    },
}

/// Any remainder of the default wait of 30 s.
const fn default_wait() -> ByteRange {
    ByteRange::Between(1, 30)
}

const fn default_lease() -> ByteRange {
    ByteRange::Exactly(30)
}

/// What the server sends: valid or malformed frames, or raw bytes.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Response {
    Granted {
        #[serde(default)]
        token: Number,
        #[serde(default)]
        owner: Owner,
        #[serde(default)]
        key: Key,
    },
    GrantedUntil {
        #[serde(default)]
        token: Number,
        #[serde(default)]
        owner: Owner,
        ends_ms: u32,
        #[serde(default)]
        key: Key,
    },
    Share {
        #[serde(default)]
        token: Number,
        #[serde(default)]
        owner: Owner,
        ends_ms: u32,
        generation: Number,
        slot: u16,
        limit: u16,
        #[serde(default)]
        key: Key,
    },
    TimedOut(AcquireRef),
    Busy(AcquireRef),
    Released(GrantRef),
    NotHeld(GrantRef),
    Place {
        #[serde(default)]
        owner: Owner,
        place: u32,
        waiters: u32,
        #[serde(default)]
        key: Key,
    },
    Elsewhere(AcquireRef),
    Unknown(AcquireRef),
    Renewed {
        #[serde(default)]
        token: Number,
        ends_ms: u32,
        #[serde(default)]
        key: Key,
    },
    Extended {
        #[serde(default)]
        owner: Owner,
        place: u32,
        waiters: u32,
        #[serde(default)]
        key: Key,
    },
    Deferred(Deferral),
    Adopted(Adoption),
    Declared(GrantRef),
    /// Without `token` and `value`, there is no leader.
    Observed {
        #[serde(default)]
        owner: Owner,
        token: Option<Number>,
        value: Option<String>,
        #[serde(default)]
        holders: u32,
        #[serde(default)]
        waiters: u32,
        #[serde(default)]
        key: Key,
    },
    Rejected {
        /// The op of the rejected request.
        op: char,
        code: u8,
        /// The owner, ID or token of that request.
        #[serde(default)]
        owner: Owner,
        #[serde(default)]
        key: Key,
    },
    Holder {
        #[serde(default)]
        owner: Owner,
        holders: u32,
        waiters: u32,
        held: u32,
        #[serde(default)]
        state: u8,
        /// Unknown if it is omitted.
        since: Option<u32>,
        name: String,
    },
    Revoked(Number),
    Member {
        index: Number,
        position: u8,
        count: u8,
        address: String,
    },
    Moved(String),
    Leader(String),
    Error(String),
    /// This many empty frames.
    KeepAlive(usize),
    Text(String),
    Hex(String),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SendPieces {
    pub(crate) frames: Vec<Response>,
    /// Bytes per write. By default, everything is sent in one write.
    pub(crate) bytes: Option<usize>,
    /// Pause between writes.
    #[serde(default)]
    pub(crate) pause_ms: u64,
    /// Sends only this many bytes.
    pub(crate) only_first: Option<usize>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Cut {
    pub(crate) frame: Request,
    pub(crate) after: usize,
    pub(crate) how: CloseMode,
}

/// How the server closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CloseMode {
    /// A FIN. With TLS, there is no `close_notify`, so the stream is truncated.
    Fin,
    /// An RST.
    Rst,
    /// A TLS `close_notify`, then a FIN.
    CloseNotify,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExpectKeepAlive {
    /// Counted from the start of this step.
    #[serde(default)]
    pub(crate) not_before_ms: NotBefore,
}

/// An adoption with the old token, or its response with the new one.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Adoption {
    #[serde(default)]
    pub(crate) token: Number,
    #[serde(default)]
    pub(crate) owner: Owner,
    pub(crate) lease: u8,
    #[serde(default)]
    pub(crate) key: Key,
}

/// A deferred release, or its response.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Deferral {
    #[serde(default)]
    pub(crate) token: Number,
    pub(crate) delay_ms: u64,
    #[serde(default)]
    pub(crate) key: Key,
}
