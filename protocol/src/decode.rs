//! The incremental decoder.
//!
//! Its output depends only on the bytes, never on how they are split into reads. Every error is
//! detected at a fixed offset: an unknown op at that byte, an oversized frame at its 193rd byte,
//! and anything else at the LF.

use std::marker::PhantomData;

use crate::extensions::{Extension, Extensions};
use crate::frame::{ClientFrame, ServerFrame};
use crate::key::{InvalidKey, Key};
use crate::limits::{LEASE_SECS, MAX_FRAME_BYTES};
use crate::message::{ClientMessage, ServerMessage};
use crate::reason::Reason;

/// A decoding error. It is fatal to the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// A frame is longer than 192 bytes.
    #[error("frame exceeds {MAX_FRAME_BYTES} bytes")]
    LineTooLong,
    /// The op is not defined for this direction and the negotiated extensions.
    #[error("unknown op {0:#04x}")]
    BadOp(u8),
    /// The key is invalid.
    #[error("invalid key: {0}")]
    BadKey(InvalidKey),
    /// A lease outside 1 to 250 seconds.
    #[error("invalid lease of {0} s: must be {start} to {end} s", start = LEASE_SECS.start(), end = LEASE_SECS.end())]
    BadLease(u8),
    /// The text of an `M`, `L` or `E` frame is invalid.
    #[error("invalid text in {0:?} frame")]
    BadText(char),
}

impl Malformed {
    /// Returns the reason that a server sends for this error.
    #[must_use]
    pub const fn reason(self) -> Reason {
        match self {
            Self::LineTooLong => Reason::LineTooLong,
            // Only servers send text frames, so a server never decodes `BadText`.
            Self::BadOp(_) | Self::BadText(_) => Reason::BadOp,
            Self::BadKey(_) => Reason::BadKey,
            Self::BadLease(_) => Reason::BadLease,
        }
    }
}

mod sealed {
    pub trait Sealed {}
    impl Sealed for super::ClientToServer {}
    impl Sealed for super::ServerToClient {}
    impl Sealed for super::ToServer {}
    impl Sealed for super::ToClient {}
}

/// The direction of a stream, which determines its frame type.
pub trait Direction: sealed::Sealed {
    /// The frame type, which borrows from the input.
    type Frame<'a>: Copy;

    /// Returns the header length of `op`, or `None` if this direction has no such op.
    #[doc(hidden)]
    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize>;

    /// Parses a frame. `header` has exactly the length that `header_bytes` returned.
    #[doc(hidden)]
    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<Self::Frame<'a>, Malformed>;
}

/// From client to server, up to extension 1.
#[derive(Clone, Copy, Debug)]
pub enum ClientToServer {}

/// From server to client, up to extension 1.
#[derive(Clone, Copy, Debug)]
pub enum ServerToClient {}

/// From client to server, with every extension.
#[derive(Clone, Copy, Debug)]
pub enum ToServer {}

/// From server to client, with every extension.
#[derive(Clone, Copy, Debug)]
pub enum ToClient {}

impl Direction for ClientToServer {
    type Frame<'a> = ClientFrame<'a>;

    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'A' => Some(10),
            b'R' => Some(8),
            b'C' | b'P' | b'V' if extensions.has(Extensions::FIRST) => Some(8),
            _ => None,
        }
    }

    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<ClientFrame<'a>, Malformed> {
        if op == b'A' {
            let (wait, lease) = (header[0], lease(header[1])?);
            return Ok(ClientFrame::Acquire { wait, lease, owner: u64_at(header, 2), key: key(text)? });
        }
        let (number, key) = (u64_at(header, 0), key(text)?);
        Ok(match op {
            b'R' => ClientFrame::Release { token: number, key },
            b'C' => ClientFrame::Cancel { owner: number, key },
            b'P' => ClientFrame::Place { owner: number, key },
            b'V' => ClientFrame::Verify { owner: number, key },
            _ => return Err(Malformed::BadOp(op)),
        })
    }
}

impl Direction for ServerToClient {
    type Frame<'a> = ServerFrame<'a>;

    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'A' => Some(16),
            b'G' if extensions.has(Extensions::FIRST) => Some(20),
            b'P' if extensions.has(Extensions::FIRST) => Some(16),
            b'T' | b'B' | b'R' | b'N' => Some(8),
            b'M' | b'L' | b'E' => Some(0),
            _ => None,
        }
    }

    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<ServerFrame<'a>, Malformed> {
        match op {
            b'M' => return Ok(ServerFrame::Moved { address: address(op, text)? }),
            b'L' => return Ok(ServerFrame::Leader { address: address(op, text)? }),
            b'E' => return Ok(ServerFrame::Error { reason: reason(text)? }),
            _ => {}
        }
        let (number, key) = (u64_at(header, 0), key(text)?);
        Ok(match op {
            b'A' => ServerFrame::Granted { token: number, owner: u64_at(header, 8), key },
            b'G' => ServerFrame::GrantedUntil {
                token: number,
                owner: u64_at(header, 8),
                ends_ms: u32_at(header, 16),
                key,
            },
            b'P' => ServerFrame::Place {
                owner: number,
                place: u32_at(header, 8),
                waiters: u32_at(header, 12),
                key,
            },
            b'T' => ServerFrame::TimedOut { owner: number, key },
            b'B' => ServerFrame::Busy { owner: number, key },
            b'R' => ServerFrame::Released { token: number, key },
            b'N' => ServerFrame::NotHeld { token: number, key },
            _ => return Err(Malformed::BadOp(op)),
        })
    }
}

impl Direction for ToServer {
    type Frame<'a> = ClientMessage<'a>;

    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'W' if extensions.has(Extensions::PLACES) => Some(9),
            b'K' if extensions.has(Extensions::RENEWALS) => Some(9),
            _ => ClientToServer::header_bytes(op, extensions),
        }
    }

    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<ClientMessage<'a>, Malformed> {
        match op {
            b'W' => {
                let lease = lease(header[0])?;
                Ok(ClientMessage::Attach { lease, owner: u64_at(header, 1), key: key(text)? })
            }
            b'K' => {
                let lease = lease(header[0])?;
                Ok(ClientMessage::Renew { lease, token: u64_at(header, 1), key: key(text)? })
            }
            _ => ClientToServer::read(op, header, text).map(ClientMessage::Frame),
        }
    }
}

impl Direction for ToClient {
    type Frame<'a> = ServerMessage<'a>;

    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'W' | b'U' if extensions.has(Extensions::PLACES) => Some(8),
            b'K' if extensions.has(Extensions::RENEWALS) => Some(12),
            _ => ServerToClient::header_bytes(op, extensions),
        }
    }

    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<ServerMessage<'a>, Malformed> {
        match op {
            b'W' => Ok(ServerMessage::Elsewhere { owner: u64_at(header, 0), key: key(text)? }),
            b'U' => Ok(ServerMessage::Unknown { owner: u64_at(header, 0), key: key(text)? }),
            b'K' => Ok(ServerMessage::Renewed {
                token: u64_at(header, 0),
                ends_ms: u32_at(header, 8),
                key: key(text)?,
            }),
            _ => ServerToClient::read(op, header, text).map(ServerMessage::Frame),
        }
    }
}

fn lease(secs: u8) -> Result<u8, Malformed> {
    if LEASE_SECS.contains(&secs) { Ok(secs) } else { Err(Malformed::BadLease(secs)) }
}

fn key(text: &[u8]) -> Result<Key<'_>, Malformed> {
    Key::from_bytes(text).map_err(Malformed::BadKey)
}

fn address(op: u8, text: &[u8]) -> Result<&str, Malformed> {
    std::str::from_utf8(text).map_err(|_| Malformed::BadText(char::from(op)))
}

fn reason(text: &[u8]) -> Result<&str, Malformed> {
    let is_valid = !text.is_empty() && text.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'_'));
    if is_valid { address(b'E', text) } else { Err(Malformed::BadText('E')) }
}

fn u64_at(header: &[u8], at: usize) -> u64 {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&header[at..at + 8]);
    u64::from_be_bytes(bytes)
}

fn u32_at(header: &[u8], at: usize) -> u32 {
    let mut bytes = [0; 4];
    bytes.copy_from_slice(&header[at..at + 4]);
    u32::from_be_bytes(bytes)
}

/// Decodes frames from a stream that arrives in pieces.
///
/// It buffers at most one incomplete frame (192 bytes) and nothing between frames, so an idle
/// connection holds no buffer.
#[derive(Debug)]
pub struct Decoder<D> {
    /// The bytes of the incomplete frame.
    partial: Vec<u8>,
    extensions: Extensions,
    error: Option<Malformed>,
    empty_frames: u64,
    direction: PhantomData<D>,
}

impl<D: Direction> Decoder<D> {
    /// Creates a decoder positioned at a frame boundary.
    #[must_use]
    pub const fn new(extension: Extension) -> Self {
        Self::with(Extensions::of(extension))
    }

    /// Like [`new`](Self::new), for the set of extensions negotiated in the handshake.
    #[must_use]
    pub const fn with(extensions: Extensions) -> Self {
        Self { partial: Vec::new(), extensions, error: None, empty_frames: 0, direction: PhantomData }
    }

    /// Returns the number of empty frames (heartbeats) received so far.
    ///
    /// ```
    /// use ticketing_protocol::{ClientToServer, Decoder, Extension};
    /// let mut decoder = Decoder::<ClientToServer>::new(Extension::On);
    /// decoder.feed(b"\nR\0\0\0\0\0\0\0\x01key\n\n", |_| ())?;
    /// assert_eq!(decoder.empty_frames(), 2);
    /// # Ok::<(), ticketing_protocol::Malformed>(())
    /// ```
    #[must_use]
    pub const fn empty_frames(&self) -> u64 {
        self.empty_frames
    }

    /// Reads the next piece of the stream and calls `on_frame` for each frame
    /// that it completes. Empty frames are skipped.
    ///
    /// # Errors
    /// Returns [`Malformed`] if the stream is invalid. All frames before the error have been passed
    /// to `on_frame`. Every later call returns the same error.
    pub fn feed(&mut self, input: &[u8], mut on_frame: impl FnMut(D::Frame<'_>)) -> Result<(), Malformed> {
        if let Some(malformed) = self.error {
            return Err(malformed);
        }
        let outcome = self.read(input, &mut on_frame);
        if let Err(malformed) = outcome {
            self.error = Some(malformed);
            self.partial = Vec::new();
        }
        debug_assert!(self.partial.len() <= MAX_FRAME_BYTES, "partial frame exceeds the size limit");
        outcome
    }

    /// Returns whether a frame has started and its LF has not arrived yet.
    #[must_use]
    pub const fn is_mid_frame(&self) -> bool {
        !self.partial.is_empty()
    }

    fn read(&mut self, mut input: &[u8], on_frame: &mut impl FnMut(D::Frame<'_>)) -> Result<(), Malformed> {
        if !self.partial.is_empty() {
            // One byte beyond the maximum frame length always yields a frame or an error.
            let buffered = self.partial.len();
            let taken = input.len().min(MAX_FRAME_BYTES + 1 - buffered);
            self.partial.extend_from_slice(&input[..taken]);
            match self.next(&self.partial)? {
                Some((frame, used)) => {
                    on_frame(frame);
                    input = &input[used - buffered..];
                    self.partial.clear();
                }
                None => return Ok(()),
            }
        }
        loop {
            while let [b'\n', rest @ ..] = input {
                input = rest;
                self.empty_frames += 1;
            }
            match self.next(input)? {
                Some((frame, used)) => {
                    on_frame(frame);
                    input = &input[used..];
                }
                None => break,
            }
        }
        if input.is_empty() {
            // Free the buffer of the last incomplete frame.
            self.partial = Vec::new();
        } else {
            self.partial.extend_from_slice(input);
        }
        Ok(())
    }

    /// Returns the frame at the start of `input` and its length including the LF, or `None` if it
    /// is incomplete.
    fn next<'a>(&self, input: &'a [u8]) -> Result<Option<(D::Frame<'a>, usize)>, Malformed> {
        let Some((&op, after_op)) = input.split_first() else {
            return Ok(None);
        };
        let header_bytes = D::header_bytes(op, self.extensions).ok_or(Malformed::BadOp(op))?;
        let Some((header, after_header)) = after_op.split_at_checked(header_bytes) else {
            return Ok(None);
        };
        let max_text = MAX_FRAME_BYTES - 1 - header_bytes;
        match after_header.iter().take(max_text + 1).position(|&byte| byte == b'\n') {
            Some(text_bytes) => {
                let frame = D::read(op, header, &after_header[..text_bytes])?;
                Ok(Some((frame, 1 + header_bytes + text_bytes + 1)))
            }
            None if after_header.len() > max_text => Err(Malformed::LineTooLong),
            None => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The capacity limit for a partial frame. The `Vec` doubles as it grows to 193 bytes.
    const MAX_CAPACITY: usize = 2 * MAX_FRAME_BYTES;

    /// Feeds `pieces` and checks the buffer size after each.
    fn assert_bounded<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) {
        let mut decoder = Decoder::<ClientToServer>::new(Extension::On);
        for piece in pieces {
            let outcome = decoder.feed(piece, |_| ());
            assert!(decoder.partial.len() <= MAX_FRAME_BYTES);
            assert!(decoder.partial.capacity() <= MAX_CAPACITY);
            if outcome.is_err() || !decoder.is_mid_frame() {
                assert_eq!(decoder.partial.capacity(), 0);
            }
        }
    }

    proptest! {
        #[test]
        fn buffers_at_most_one_frame(
            // Favor `R` and LF so that frames start and end often.
            stream in prop::collection::vec(prop_oneof![Just(b'R'), Just(b'\n'), any::<u8>()], 0..2_000),
            piece in 1..500_usize,
        ) {
            assert_bounded(stream.chunks(piece));
        }
    }

    #[test]
    fn large_read_does_not_leave_a_large_buffer() {
        let frames = b"R\0\0\0\0\0\0\0\x01key\n".repeat(5_000);
        for cut in 0..30 {
            let (first, rest) = frames.split_at(cut);
            assert_bounded([first, rest]);
            assert_bounded([first, &rest[..rest.len() - 5]]);
            assert_bounded([first, rest, &first[..cut.min(5)]]);
        }
        assert_bounded(frames.chunks(7));
    }

    #[test]
    fn buffers_192_bytes_and_rejects_the_next() {
        for piece in [1, 7, 191, 192] {
            let mut decoder = Decoder::<ServerToClient>::new(Extension::Off);
            for bytes in [b'L'; 192].chunks(piece) {
                assert_eq!(decoder.feed(bytes, |_| ()), Ok(()));
            }
            assert_eq!(decoder.partial.len(), MAX_FRAME_BYTES);
            assert_eq!(decoder.feed(b"x", |_| ()), Err(Malformed::LineTooLong));
        }
    }

    #[test]
    fn unknown_ops_are_rejected_immediately() {
        fn taken<D: Direction>(extensions: impl Into<Extensions>) -> String {
            let extensions = extensions.into();
            let taken =
                |op: &u8| Decoder::<D>::with(extensions).feed(&[*op], |_| ()) != Err(Malformed::BadOp(*op));
            (0..=u8::MAX).filter(|op| *op != b'\n').filter(taken).map(char::from).collect()
        }
        assert_eq!(taken::<ClientToServer>(Extension::Off), "AR");
        assert_eq!(taken::<ClientToServer>(Extension::On), "ACPRV");
        assert_eq!(taken::<ServerToClient>(Extension::Off), "ABELMNRT");
        assert_eq!(taken::<ServerToClient>(Extension::On), "ABEGLMNPRT");
        assert_eq!(taken::<ClientToServer>(Extensions::ALL), "ACPRV");
        assert_eq!(taken::<ServerToClient>(Extensions::ALL), "ABEGLMNPRT");
        assert_eq!(taken::<ToServer>(Extensions::FIRST), "ACPRV");
        assert_eq!(taken::<ToClient>(Extensions::FIRST), "ABEGLMNPRT");
        assert_eq!(taken::<ToServer>(Extensions::ALL), "ACKPRVW");
        assert_eq!(taken::<ToClient>(Extensions::ALL), "ABEGKLMNPRTUW");
    }
}
