//! Decodes the traffic at the client's socket for the checkers.

use std::collections::BTreeMap;
use std::task::Waker;

use ticketing_protocol::{
    ClientFrame, ClientMessage, Decoder, Extensions, Malformed, RequestFrame, Requests, ResponseFrame,
    Responses, ServerFrame, ServerMessage,
};

use crate::context::{Context, ELECTION};
use crate::mutant::Mutant;
use crate::network::endpoint::Side;
use crate::time::Time;

/// Both directions of one connection.
#[derive(Debug)]
pub(crate) struct Wire {
    sent: Lines<Requests>,
    received: Lines<Responses>,
    requests: OpenRequests,
}

/// The requests on a connection that have no response yet.
#[derive(Debug, Default)]
struct OpenRequests {
    client: (u8, u32),
    conn: u64,
    /// Acquires without a response.
    pending: Vec<(u64, Vec<u8>)>,
    /// The owners of attaches that have not been granted.
    attached: Vec<u64>,
    /// When each observation was sent, by ID.
    observations: BTreeMap<u64, Time>,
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
        let sent = Lines { open: false, decoder: Decoder::with(Extensions::SUPPORTED) };
        let received = Lines { open: false, decoder: Decoder::with(Extensions::SUPPORTED) };
        Self { sent, received, requests: OpenRequests { client, conn, ..OpenRequests::default() } }
    }

    /// The client's kernel accepted these bytes.
    pub(crate) fn sent(&mut self, ctx: &mut Context, bytes: &[u8]) {
        let greets = !self.sent.open;
        let frames = self.sent.frames(bytes);
        let outcome = self.sent.decoder.feed(frames, |frame| self.requests.sent(ctx, frame));
        self.check_framing(ctx, outcome);
        if greets && self.sent.open {
            self.send_again(ctx);
        }
    }

    /// The `SendsAgain` mutant: resends the acquires that an earlier connection lost.
    fn send_again(&self, ctx: &mut Context) {
        let lost = ctx.lost.extract_if(.., |(client, _)| *client == self.requests.client).collect::<Vec<_>>();
        for (_, frame) in lost {
            let Context { now, queue, random, network, .. } = ctx;
            let link = (self.requests.conn, Side::Server);
            // A small buffer truncates the frame, which is also a bug.
            let _ = network.write(*now, queue, random, link, &frame, Waker::noop());
        }
    }

    /// The client has read these bytes.
    pub(crate) fn received(&mut self, ctx: &mut Context, bytes: &[u8]) {
        let frames = self.received.frames(bytes);
        let outcome = self.received.decoder.feed(frames, |frame| self.requests.received(ctx, frame));
        self.check_framing(ctx, outcome);
    }

    fn check_framing(&self, ctx: &mut Context, outcome: Result<(), Malformed>) {
        if let Err(malformed) = outcome {
            ctx.ledger.fail("Framing", format!("connection {}: {malformed}", self.requests.conn));
        }
    }

    /// The connection closed on this side.
    pub(crate) fn ends(&mut self, ctx: &mut Context) {
        let OpenRequests { client, pending, attached, .. } = &mut self.requests;
        attached.drain(..).for_each(|owner| ctx.ledger.loses_attach(owner));
        ctx.lost.extend(pending.drain(..).map(|(_, frame)| (*client, frame)));
    }
}

impl OpenRequests {
    fn sent(&mut self, ctx: &mut Context, frame: RequestFrame<'_>) {
        match frame {
            RequestFrame::Message(ClientMessage::Frame(ClientFrame::Acquire { owner, .. })) => {
                self.acquires(ctx, owner, frame);
            }
            RequestFrame::Acquire { owner, lease, key, .. } => {
                // A campaign does not reveal its owners to the caller.
                if key.as_str() == ELECTION {
                    ctx.ledger.campaigns(self.client, owner, &ELECTION.into());
                }
                ctx.extensions.started(owner, lease);
                self.acquires(ctx, owner, frame);
            }
            RequestFrame::Message(ClientMessage::Frame(ClientFrame::Release { token, .. })) => {
                ctx.ledger.release_sent(token);
            }
            RequestFrame::Message(ClientMessage::Frame(ClientFrame::Verify { owner, .. })) => {
                ctx.extensions.verifies(owner);
            }
            RequestFrame::Message(ClientMessage::Attach { owner, lease, .. }) => {
                self.attached.push(owner);
                ctx.record.reattached(owner);
                ctx.extensions.started(owner, lease);
            }
            RequestFrame::ExtendWait { owner, .. } => ctx.extensions.sent(ctx.now, owner),
            RequestFrame::Observe { id, .. } => _ = self.observations.insert(id, ctx.now),
            RequestFrame::Message(_) | RequestFrame::Declare { .. } => {}
            _ => ctx.ledger.fail("Framing", format!("connection {}: unknown request {frame:?}", self.conn)),
        }
    }

    fn acquires(&mut self, ctx: &mut Context, owner: u64, frame: RequestFrame<'_>) {
        ctx.record.submitted(owner, self.conn);
        if ctx.plan.is(Mutant::SendsAgain) {
            let mut bytes = Vec::new();
            frame.encode(&mut bytes);
            self.pending.push((owner, bytes));
        }
    }

    fn received(&mut self, ctx: &mut Context, frame: ResponseFrame<'_>) {
        match frame {
            ResponseFrame::Message(ServerMessage::Frame(ServerFrame::Granted { token, owner, .. })) => {
                self.granted(ctx, owner, token, 0);
            }
            ResponseFrame::Message(ServerMessage::Frame(ServerFrame::GrantedUntil {
                token,
                owner,
                ends_ms,
                ..
            }))
            | ResponseFrame::ShareGranted { token, owner, ends_ms, .. } => {
                self.granted(ctx, owner, token, ends_ms);
            }
            ResponseFrame::Message(ServerMessage::Frame(ServerFrame::TimedOut { owner, .. })) => {
                ctx.ledger.timed_out(owner);
                self.pending.retain(|(pending, _)| *pending != owner);
            }
            ResponseFrame::Message(ServerMessage::Frame(ServerFrame::Busy { owner, .. }))
            | ResponseFrame::Rejected { id: owner, .. } => {
                self.pending.retain(|(pending, _)| *pending != owner);
                self.observations.remove(&owner);
            }
            ResponseFrame::WaitExtended { owner, position, .. } => {
                ctx.ledger.count.extended += u64::from(position > 0);
                ctx.extensions.answered(owner, position);
            }
            ResponseFrame::Declared { token, .. } => ctx.ledger.declared(token),
            ResponseFrame::Observed { id, token, key, value, .. } => match self.observations.remove(&id) {
                Some(sent) => {
                    let value = value.as_ref().map_or(&[][..], |value| value.as_bytes());
                    ctx.ledger.observed(sent, key.as_bytes(), token, value);
                }
                None => ctx.ledger.fail("Observation", format!("{id:x} is not pending")),
            },
            ResponseFrame::Message(_) => {}
            // No operator forces a release.
            ResponseFrame::Revoked { .. } | _ => {
                ctx.ledger.fail("Framing", format!("connection {}: unexpected {frame:?}", self.conn));
            }
        }
    }

    fn granted(&mut self, ctx: &mut Context, owner: u64, token: u64, ends_ms: u32) {
        self.pending.retain(|(pending, _)| *pending != owner);
        self.attached.retain(|&attached| attached != owner);
        ctx.received(owner, token, ends_ms);
    }
}
