//! What a client and a server tell each other, as the judges overhear it at the client's end.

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
    heard: Lines<ToClient>,
    /// Acquires that have no answer.
    pending: Vec<(u64, Vec<u8>)>,
    /// The owners of attaches that no grant has answered.
    attached: Vec<u64>,
}

/// Frames behind the one line of the handshake.
#[derive(Debug)]
struct Lines<D> {
    open: bool,
    decoder: Decoder<D>,
}

impl<D> Lines<D> {
    /// The bytes of them that are frames.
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
        let heard = Lines { open: false, decoder: Decoder::with(Extensions::ALL) };
        Self { client, conn, sent, heard, pending: Vec::new(), attached: Vec::new() }
    }

    /// The client's kernel has taken these bytes.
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
            ClientMessage::Frame(ClientFrame::Release { token, .. }) => ctx.ledger.given_back(token),
            ClientMessage::Attach { owner, .. } => attached.push(owner),
            ClientMessage::Frame(_) | ClientMessage::Renew { .. } => {}
        });
        self.judge(ctx, outcome);
        if greets && self.sent.open {
            self.send_again(ctx);
        }
    }

    /// A mistake that is put in: what an earlier connection has lost is sent once more.
    fn send_again(&self, ctx: &mut Context) {
        let lost = ctx.lost.extract_if(.., |(client, _)| *client == self.client).collect::<Vec<_>>();
        for (_, frame) in lost {
            let Context { now, queue, random, network, .. } = ctx;
            let way = (self.conn, Side::Server);
            // A small buffer cuts it short, which is a mistake too.
            let _ = network.write(*now, queue, random, way, &frame, Waker::noop());
        }
    }

    /// The client has read these bytes.
    pub(crate) fn heard(&mut self, ctx: &mut Context, bytes: &[u8]) {
        let Self { heard, pending, attached, .. } = self;
        let frames = heard.frames(bytes);
        let outcome = heard.decoder.feed(frames, |message| match message {
            ServerMessage::Frame(
                ServerFrame::Granted { token, owner, .. } | ServerFrame::GrantedUntil { token, owner, .. },
            ) => {
                pending.retain(|(pending, _)| *pending != owner);
                attached.retain(|&attached| attached != owner);
                ctx.heard(owner, token);
            }
            ServerMessage::Frame(ServerFrame::TimedOut { owner, .. } | ServerFrame::Busy { owner, .. }) => {
                pending.retain(|(pending, _)| *pending != owner);
            }
            ServerMessage::Frame(_)
            | ServerMessage::Elsewhere { .. }
            | ServerMessage::Unknown { .. }
            | ServerMessage::Renewed { .. } => {}
        });
        self.judge(ctx, outcome);
    }

    fn judge(&self, ctx: &mut Context, outcome: Result<(), Malformed>) {
        if let Err(malformed) = outcome {
            ctx.ledger.fail("Framing", format!("connection {}: {malformed}", self.conn));
        }
    }

    /// The connection is over at this end.
    pub(crate) fn ends(&mut self, ctx: &mut Context) {
        self.attached.drain(..).for_each(|owner| ctx.ledger.loses_attach(owner));
        ctx.lost.extend(self.pending.drain(..).map(|(_, frame)| (self.client, frame)));
    }
}
