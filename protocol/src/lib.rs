//! The Ticketing wire protocol: a codec with no I/O, no clock and no per-frame allocation.
//!
//! The server and the client share this crate, so the format is defined in one place.
//!
//! * [`limits`]: the size limits and timeouts of the protocol.
//! * [`Key`]: a validated lock name.
//! * [`Value`]: the validated value of an elected leader.
//! * [`ClientFrame`], [`ServerFrame`]: the frames of the base protocol and extension 1.
//! * [`ClientMessage`], [`ServerMessage`]: the frames up to extension 3.
//! * [`RequestFrame`], [`ResponseFrame`]: the frames of all [extensions](Extensions).
//! * [`Decoder`]: the incremental decoder. It yields the same frames however a stream is split.
//!
//! ```
//! use ticketing_protocol::{ClientFrame, ClientToServer, Decoder, Extension, Key};
//!
//! let mut wire = Vec::new();
//! let key = Key::new("seat:12")?;
//! ClientFrame::Acquire { wait: 30, lease: 10, owner: 7, key }.encode(&mut wire);
//!
//! let mut decoder = Decoder::<ClientToServer>::new(Extension::Off);
//! let mut seen = 0;
//! decoder.feed(&wire, |frame| {
//!     assert_eq!(frame, ClientFrame::Acquire { wait: 30, lease: 10, owner: 7, key });
//!     seen += 1;
//! })?;
//! assert_eq!(seen, 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod decode;
mod direction;
mod error;
mod extensions;
mod frame;
pub mod handshake;
mod key;
pub mod limits;
mod message;
mod reason;
mod request;
mod response;
mod value;

pub use decode::Decoder;
pub use direction::{ClientToServer, Direction, Requests, Responses, ServerToClient, ToClient, ToServer};
pub use error::{DecodeError, Malformed};
pub use extensions::{Extension, Extensions};
pub use frame::{ClientFrame, ServerFrame};
pub use key::{InvalidKey, Key};
pub use message::{ClientMessage, ServerMessage};
pub use reason::{ErrorReason, Reason};
pub use request::RequestFrame;
pub use response::{RejectCode, ResponseFrame};
pub use value::{InvalidValue, Value};
