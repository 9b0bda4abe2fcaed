//! The types of earlier releases, as conversions over the current codec. Do not use them in new code.

use std::time::Duration;

use crate::decode::Decoder;
use crate::direction::{Direction, Sealed};
use crate::error::{DecodeError, Malformed};
use crate::extensions::Extensions;
use crate::key::Key;
use crate::limits::FIRST_FRAME_TIMEOUT;
use crate::request::Request;
use crate::response::{RejectCode, Response};
use crate::value::Value;

/// The former name of [`FIRST_FRAME_TIMEOUT`].
pub const FIRST_FRAME_PATIENCE: Duration = FIRST_FRAME_TIMEOUT;

/// Defines a released frame enum and its direction. Each variant has the same fields as the current variant
/// after its `=>`. The variant in brackets wraps the enum of the previous release.
macro_rules! released {
    (
        $(#[$attribute:meta])*
        enum $name:ident => $current:ident {
            $([$wrapper:ident($previous:ident)])?
            $($variant:ident { $($field:ident: $type:ty),* } => $target:ident,)*
        }
        direction $direction:ident: $extensions:expr
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the current variants document the fields")]
        pub enum $name<'a> {
            $(
                /// A frame of the base protocol or of an earlier extension.
                $wrapper($previous<'a>),
            )?
            $(
                #[doc = concat!("See [`", stringify!($current), "::", stringify!($target), "`].")]
                $variant { $($field: $type),* },
            )*
        }

        impl<'a> $name<'a> {
            /// Appends the frame to `out`, LF included.
            pub fn encode(&self, out: &mut Vec<u8>) {
                $current::from(*self).encode(out);
            }

            fn from_current(frame: $current<'a>) -> Option<Self> {
                $(if let $current::$target { $($field),* } = frame {
                    return Some(Self::$variant { $($field),* });
                })*
                $(if let Some(frame) = $previous::from_current(frame) {
                    return Some(Self::$wrapper(frame));
                })?
                None
            }
        }

        impl<'a> From<$name<'a>> for $current<'a> {
            fn from(frame: $name<'a>) -> Self {
                match frame {
                    $($name::$wrapper(frame) => frame.into(),)?
                    $($name::$variant { $($field),* } => Self::$target { $($field),* },)*
                }
            }
        }

        $(impl<'a> From<$previous<'a>> for $name<'a> {
            fn from(frame: $previous<'a>) -> Self {
                Self::$wrapper(frame)
            }
        })?

        #[doc = concat!("The direction of a [`Decoder`] that yields [`", stringify!($name), "`].")]
        #[derive(Clone, Copy, Debug)]
        pub enum $direction {}

        impl Sealed for $direction {}

        impl Direction for $direction {
            type Frame<'a> = $name<'a>;

            fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
                $current::header_bytes(op, extensions.common($extensions))
            }

            fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<$name<'a>, DecodeError> {
                $name::from_current($current::read(op, header, text)?).ok_or(Malformed::BadOp(op).into())
            }
        }
    };
}

const UP_TO_6: Extensions = Extensions::ALL.union(Extensions::ELECTIONS).union(Extensions::REVOCATIONS);

// Released programs negotiate `SUPPORTED` and decode with `Requests` or `Responses`.
const _: () = assert!(UP_TO_6.has(Extensions::SUPPORTED), "add new extensions only to `CURRENT`");

released! {
    /// A request up to extension 1. New code should use [`Request`].
    enum ClientFrame => Request {
        Acquire { wait: u8, lease: u8, owner: u64, key: Key<'a> } => Acquire,
        Release { token: u64, key: Key<'a> } => Release,
        Cancel { owner: u64, key: Key<'a> } => Cancel,
        Place { owner: u64, key: Key<'a> } => Place,
        Verify { owner: u64, key: Key<'a> } => Verify,
    }
    direction ClientToServer: Extensions::FIRST
}

released! {
    /// A request up to extension 3. New code should use [`Request`].
    enum ClientMessage => Request {
        [Frame(ClientFrame)]
        Attach { lease: u8, owner: u64, key: Key<'a> } => Attach,
        Renew { lease: u8, token: u64, key: Key<'a> } => Renew,
    }
    direction ToServer: Extensions::ALL
}

released! {
    /// A request up to extension 6. New code should use [`Request`].
    #[non_exhaustive]
    enum RequestFrame => Request {
        [Message(ClientMessage)]
        Acquire { wait: u8, lease: u8, owner: u64, limit: u16, key: Key<'a> } => AcquireWithLimit,
        ExtendWait { wait: u8, owner: u64, limit: u16, key: Key<'a> } => ExtendWait,
        Declare { token: u64, key: Key<'a>, value: Value<'a> } => Declare,
        Observe { wait: u8, id: u64, seen: u64, key: Key<'a> } => Observe,
    }
    direction Requests: UP_TO_6
}

released! {
    /// A response up to extension 1. New code should use [`Response`].
    enum ServerFrame => Response {
        Granted { token: u64, owner: u64, key: Key<'a> } => Granted,
        GrantedUntil { token: u64, owner: u64, ends_ms: u32, key: Key<'a> } => GrantedUntil,
        TimedOut { owner: u64, key: Key<'a> } => TimedOut,
        Busy { owner: u64, key: Key<'a> } => Busy,
        Released { token: u64, key: Key<'a> } => Released,
        NotHeld { token: u64, key: Key<'a> } => NotHeld,
        Place { owner: u64, place: u32, waiters: u32, key: Key<'a> } => Place,
        Moved { address: &'a str } => Moved,
        Leader { address: &'a str } => Leader,
        Error { reason: &'a str } => Error,
    }
    direction ServerToClient: Extensions::FIRST
}

released! {
    /// A response up to extension 3. New code should use [`Response`].
    enum ServerMessage => Response {
        [Frame(ServerFrame)]
        Elsewhere { owner: u64, key: Key<'a> } => Elsewhere,
        Unknown { owner: u64, key: Key<'a> } => Unknown,
        Renewed { token: u64, ends_ms: u32, key: Key<'a> } => Renewed,
    }
    direction ToClient: Extensions::ALL
}

released! {
    /// A response up to extension 6. New code should use [`Response`].
    #[non_exhaustive]
    enum ResponseFrame => Response {
        [Message(ServerMessage)]
        ShareGranted {
            token: u64, owner: u64, ends_ms: u32, generation: u64, slot: u16, limit: u16, key: Key<'a>
        } => ShareGranted,
        WaitExtended { owner: u64, position: u32, waiters: u32, key: Key<'a> } => WaitExtended,
        Rejected { op: u8, code: RejectCode, id: u64, key: Key<'a> } => Rejected,
        Declared { token: u64, key: Key<'a> } => Declared,
        Observed {
            id: u64, token: u64, holders: u32, waiters: u32, key: Key<'a>, value: Option<Value<'a>>
        } => Observed,
        Revoked { token: u64 } => Revoked,
    }
    direction Responses: UP_TO_6
}

impl<'a> From<ClientFrame<'a>> for RequestFrame<'a> {
    fn from(frame: ClientFrame<'a>) -> Self {
        Self::Message(frame.into())
    }
}

impl<'a> From<ServerFrame<'a>> for ResponseFrame<'a> {
    fn from(frame: ServerFrame<'a>) -> Self {
        Self::Message(frame.into())
    }
}

/// Whether extension 1 was negotiated in the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Extension {
    /// Base version 1: `G`, `C`, `P` and `V` are unknown ops.
    #[default]
    Off,
    /// Extension 1.
    On,
}

impl Extensions {
    const fn of(extension: Extension) -> Self {
        match extension {
            Extension::Off => Self::NONE,
            Extension::On => Self::FIRST,
        }
    }
}

impl From<Extension> for Extensions {
    fn from(extension: Extension) -> Self {
        Self::of(extension)
    }
}

impl<D: Direction> Decoder<D> {
    /// Like [`with`](Self::with), for at most extension 1.
    #[must_use]
    pub const fn new(extension: Extension) -> Self {
        Self::with(Extensions::of(extension))
    }
}
