//! Splits the bytes of one client connection into frames.

use ticketing_protocol::frame::{Request, Response};
use ticketing_protocol::{Decoder, Extensions, Malformed};

use super::requests::OpenRequests;
use crate::context::Context;

/// Both directions of one connection.
#[derive(Debug)]
pub(super) struct Wire {
    sent: Lines<Request<'static>>,
    received: Lines<Response<'static>>,
    pub(super) requests: OpenRequests,
}

/// The frames that follow the handshake line.
#[derive(Debug)]
struct Lines<D> {
    open: bool,
    decoder: Decoder<D>,
}

impl<D> Lines<D> {
    /// Strips the handshake line.
    fn frames<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        if self.open {
            return bytes;
        }
        let end = bytes.iter().position(|&byte| byte == b'\n');
        self.open = end.is_some();
        end.and_then(|end| bytes.get(end + 1..)).unwrap_or_default()
    }
}

impl Wire {
    pub(super) fn new(client: (u8, u32), conn: u64) -> Self {
        let sent = Lines { open: false, decoder: Decoder::with(Extensions::CURRENT) };
        let received = Lines { open: false, decoder: Decoder::with(Extensions::CURRENT) };
        Self { sent, received, requests: OpenRequests::new(client, conn) }
    }

    /// The client's kernel accepted these bytes.
    pub(super) fn sent(&mut self, ctx: &mut Context, bytes: &[u8]) {
        let frames = self.sent.frames(bytes);
        let outcome = self.sent.decoder.feed(frames, |frame| self.requests.sent(ctx, frame));
        self.check_framing(ctx, outcome);
    }

    /// The client has read these bytes.
    pub(super) fn received(&mut self, ctx: &mut Context, bytes: &[u8]) {
        let frames = self.received.frames(bytes);
        let outcome = self.received.decoder.feed(frames, |frame| self.requests.received(ctx, frame));
        self.check_framing(ctx, outcome);
    }

    fn check_framing(&self, ctx: &mut Context, outcome: Result<(), Malformed>) {
        if let Err(malformed) = outcome {
            ctx.ledger.fail("Framing", format!("connection {}: {malformed}", self.requests.conn));
        }
    }
}
