//! The Ticketing wire protocol: a codec with no I/O, no clock and no per-frame allocation.
//!
//! The server and the client share this crate, so the format is defined in one place.
//!
//! * [`limits`]: the size limits and timeouts of the protocol.
//! * [`Key`]: a validated lock name.
//! * [`Value`]: the validated value of an elected leader.
//! * [`frame`]: the requests and responses of the base protocol and all [extensions](Extensions).
//! * [`Decoder`]: the incremental decoder. It yields the same frames however a stream is split.
//!
//! ```
//! use ticketing_protocol::frame::{Request, RequestDecoder};
//! use ticketing_protocol::{Extensions, Key};
//!
//! let mut wire = Vec::new();
//! let key = Key::new("seat:12")?;
//! Request::Acquire { wait: 30, lease: 10, owner: 7, key }.encode(&mut wire);
//!
//! let mut decoder = RequestDecoder::with(Extensions::NONE);
//! let mut seen = 0;
//! decoder.feed(&wire, |frame| {
//!     assert_eq!(frame, Request::Acquire { wait: 30, lease: 10, owner: 7, key });
//!     seen += 1;
//! })?;
//! assert_eq!(seen, 1);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod decode;
mod direction;
mod error;
mod extensions;
mod fields;
pub mod frame;
pub mod handshake;
mod holder;
mod key;
pub mod limits;
mod reason;
mod request;
mod response;
mod scan;
mod value;

pub use decode::Decoder;
pub use direction::Direction;
pub use error::Malformed;
pub use extensions::Extensions;
pub use holder::{HolderReport, HolderState};
pub use key::{InvalidKey, Key};
pub use reason::Reason;
pub use response::RejectCode;
pub use value::{InvalidValue, Value};
