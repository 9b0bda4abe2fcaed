//! Decodes the traffic at the client's socket for the checkers.

use std::task::Waker;

use ticketing_protocol::{
    ClientFrame, ClientMessage, Decoder, Extensions, Malformed, ServerFrame, ServerMessage, ToClient,
    ToServer,
};

use crate::context::Context;
use crate::mutant::Mutant;
use crate::network::endpoint::Side;

/// Both directions of one connection.
#[derive(Debug)]
pub(crate) struct Wire {
    client: (u8, u32),
    conn: u64,
    sent: Lines<ToServer>,
    received: Lines<ToClient>,
    /// Acquires without a response.
    pending: Vec<(u64, Vec<u8>)>,
    /// The owners of attaches that have not been granted.
    attached: Vec<u64>,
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
    pub(crate) fn new(client: (u8, u32), conn: u64) -> Self {
        let sent = Lines { open: false, decoder: Decoder::with(Extensions::ALL) };
        let received = Lines { open: false, decoder: Decoder::with(Extensions::ALL) };
        Self { client, conn, sent, received, pending: Vec::new(), attached: Vec::new() }
    }

    /// The client's kernel accepted these bytes.
    pub(crate) fn sent(&mut self, ctx: &mut Context, bytes: &[u8]) {
        let greets = !self.sent.open;
        let Self { conn, sent, pending, attached, .. } = self;
        let frames = sent.frames(bytes);
        let outcome = sent.decoder.feed(frames, |message| match message {
            ClientMessage::Frame(frame @ ClientFrame::Acquire { owner, .. }) => {
                ctx.record.submitted(owner, *conn);
                if ctx.plan.is(Mutant::SendsAgain) {
                    let mut bytes = Vec::new();
                    frame.encode(&mut bytes);
                    pending.push((owner, bytes));
                }
            }
            ClientMessage::Frame(ClientFrame::Release { token, .. }) => ctx.ledger.release_sent(token),
            ClientMessage::Attach { owner, .. } => attached.push(owner),
            ClientMessage::Frame(_) | ClientMessage::Renew { .. } => {}
        });
        self.check_framing(ctx, outcome);
        if greets && self.sent.open {
            self.send_again(ctx);
        }
    }

    /// The `SendsAgain` mutant: resends the acquires that an earlier connection lost.
    fn send_again(&self, ctx: &mut Context) {
        let lost = ctx.lost.extract_if(.., |(client, _)| *client == self.client).collect::<Vec<_>>();
        for (_, frame) in lost {
            let Context { now, queue, random, network, .. } = ctx;
            let link = (self.conn, Side::Server);
            // A small buffer truncates the frame, which is also a bug.
            let _ = network.write(*now, queue, random, link, &frame, Waker::noop());
        }
    }

    /// The client has read these bytes.
    pub(crate) fn received(&mut self, ctx: &mut Context, bytes: &[u8]) {
        let Self { received, pending, attached, .. } = self;
        let frames = received.frames(bytes);
        let outcome = received.decoder.feed(frames, |message| match message {
            ServerMessage::Frame(
                ServerFrame::Granted { token, owner, .. } | ServerFrame::GrantedUntil { token, owner, .. },
            ) => {
                pending.retain(|(pending, _)| *pending != owner);
                attached.retain(|&attached| attached != owner);
                ctx.received(owner, token);
            }
            ServerMessage::Frame(ServerFrame::TimedOut { owner, .. } | ServerFrame::Busy { owner, .. }) => {
                pending.retain(|(pending, _)| *pending != owner);
            }
            ServerMessage::Frame(_)
            | ServerMessage::Elsewhere { .. }
            | ServerMessage::Unknown { .. }
            | ServerMessage::Renewed { .. } => {}
        });
        self.check_framing(ctx, outcome);
    }

    fn check_framing(&self, ctx: &mut Context, outcome: Result<(), Malformed>) {
        if let Err(malformed) = outcome {
            ctx.ledger.fail("Framing", format!("connection {}: {malformed}", self.conn));
        }
    }

    /// The connection closed on this side.
    pub(crate) fn ends(&mut self, ctx: &mut Context) {
        self.attached.drain(..).for_each(|owner| ctx.ledger.loses_attach(owner));
        ctx.lost.extend(self.pending.drain(..).map(|(_, frame)| (self.client, frame)));
    }
}
