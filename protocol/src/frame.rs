//! The frames of the base protocol and of every extension.
//!
//! A frame is `op | fixed header of that op | text | LF`. The header is binary and may contain
//! 0x0A, so a decoder skips it by length before searching for the LF.

use crate::decode::Decoder;

pub use crate::request::Request;
pub use crate::response::Response;

/// Decodes the stream from a client.
pub type RequestDecoder = Decoder<Request<'static>>;

/// Decodes the stream from a server.
pub type ResponseDecoder = Decoder<Response<'static>>;
