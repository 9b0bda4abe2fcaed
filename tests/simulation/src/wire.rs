//! Decodes the traffic at the client's socket for the checkers.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use ticketing_kernel::{ConnId, Connection, Io, Side};
use ticketing_protocol::frame::{Request, Response};
use ticketing_protocol::{Decoder, Extensions, Malformed};

use crate::address::PEER_PORT;
use crate::client;
use crate::context::{self, Context, ELECTION};
use crate::time::{SECOND, Time};

/// The fraction of writes after which a failing proxy resets the connection.
const PROXY_RESETS: f64 = 0.3;

/// Its maximum forwarding delays, comparable to a reconnect, a grace period and a lease.
const PROXY_DELAYS: [Time; 3] = [SECOND / 2, 4 * SECOND, 20 * SECOND];

static WIRES: Mutex<BTreeMap<ConnId, Wire>> = Mutex::new(BTreeMap::new());

/// Observes every socket operation.
pub(crate) fn tap(connection: Connection, side: Side, io: Io<'_>) {
    if connection.port == PEER_PORT && matches!(io, Io::Wrote(_)) {
        context::with(|ctx| {
            if ctx.peer_writes_left == 1 {
                ctx.controller.unpark();
            }
            ctx.peer_writes_left = ctx.peer_writes_left.saturating_sub(1);
        });
    }
    let Some(number) = client::on(connection.client).filter(|_| side == Side::Client) else { return };
    client::with(number, |ctx, client| {
        let (id, mut wires) = (connection.id, WIRES.lock().unwrap_or_else(PoisonError::into_inner));
        let wire = wires.entry(id).or_insert_with(|| Wire::new(client.who(), id.0));
        match io {
            Io::Wrote(bytes) => {
                wire.sent(ctx, bytes);
                // These requests can arrive after those of the client's next connection.
                if ctx.now < client.proxy_fails_until && ctx.random.chance(PROXY_RESETS) {
                    let longest = ctx.random.pick(&PROXY_DELAYS).unwrap_or(0);
                    id.stall(Side::Client, ctx.random.between(0, longest));
                    id.reset_side(Side::Client);
                    // Leaves the responses unsent.
                    if ctx.random.chance(0.3) {
                        id.choke(Side::Server, 0);
                    }
                }
            }
            Io::Read(bytes) => wire.received(ctx, bytes),
            Io::Closed => {
                wire.requests.attached.drain(..).for_each(|owner| ctx.ledger.loses_attach(owner));
                ctx.partial_member_lists += u32::from(wire.requests.has_partial_list);
            }
        }
    });
}

/// Both directions of one connection.
#[derive(Debug)]
struct Wire {
    sent: Lines<Request<'static>>,
    received: Lines<Response<'static>>,
    requests: OpenRequests,
}

/// The requests on a connection that have no response yet.
#[derive(Debug, Default)]
struct OpenRequests {
    client: (u8, u32),
    conn: u64,
    /// The owners of attaches that have not been granted.
    attached: Vec<u64>,
    /// More entries of a member list are due.
    has_partial_list: bool,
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
    fn new(client: (u8, u32), conn: u64) -> Self {
        let sent = Lines { open: false, decoder: Decoder::with(Extensions::CURRENT) };
        let received = Lines { open: false, decoder: Decoder::with(Extensions::CURRENT) };
        Self { sent, received, requests: OpenRequests { client, conn, ..OpenRequests::default() } }
    }

    /// The client's kernel accepted these bytes.
    fn sent(&mut self, ctx: &mut Context, bytes: &[u8]) {
        let frames = self.sent.frames(bytes);
        let outcome = self.sent.decoder.feed(frames, |frame| self.requests.sent(ctx, frame));
        self.check_framing(ctx, outcome);
    }

    /// The client has read these bytes.
    fn received(&mut self, ctx: &mut Context, bytes: &[u8]) {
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

impl OpenRequests {
    fn sent(&mut self, ctx: &mut Context, frame: Request<'_>) {
        match frame {
            Request::Acquire { owner, .. } => {
                ctx.record.submitted(owner, self.conn);
            }
            Request::AcquireWithLimit { owner, lease, key, .. } => {
                // A campaign does not reveal its owners to the caller.
                if key.as_str() == ELECTION {
                    ctx.ledger.campaigns(self.client, owner, &ELECTION.into());
                }
                ctx.extensions.started(owner, lease);
                ctx.record.submitted(owner, self.conn);
            }
            Request::Release { token, .. } => {
                ctx.ledger.release_sent(token);
            }
            Request::Verify { owner, .. } => {
                ctx.extensions.verifies(owner);
            }
            Request::Attach { owner, lease, .. } => {
                self.attached.push(owner);
                ctx.record.reattached(owner);
                ctx.extensions.started(owner, lease);
            }
            Request::ExtendWait { owner, .. } => ctx.extensions.sent(ctx.now, owner),
            Request::Observe { id, .. } => _ = self.observations.insert(id, ctx.now),
            Request::Cancel { .. }
            | Request::Place { .. }
            | Request::Renew { .. }
            | Request::Declare { .. } => {}
            _ => ctx.ledger.fail("Framing", format!("connection {}: unknown request {frame:?}", self.conn)),
        }
    }

    fn received(&mut self, ctx: &mut Context, frame: Response<'_>) {
        match frame {
            Response::Granted { token, owner, .. } => {
                self.granted(ctx, owner, token, 0);
            }
            Response::GrantedUntil { token, owner, ends_ms, .. }
            | Response::ShareGranted { token, owner, ends_ms, .. } => {
                self.granted(ctx, owner, token, ends_ms);
            }
            Response::TimedOut { owner, .. } => {
                ctx.ledger.timed_out(owner);
            }
            Response::Busy { owner, .. } | Response::Rejected { id: owner, .. } => {
                self.observations.remove(&owner);
            }
            Response::WaitExtended { owner, position, .. } => {
                ctx.ledger.count.extended += u64::from(position > 0);
                ctx.extensions.answered(owner, position);
            }
            Response::Declared { token, .. } => ctx.ledger.declared(token),
            Response::Observed { id, token, key, value, .. } => match self.observations.remove(&id) {
                Some(sent) => {
                    let value = value.as_ref().map_or(&[][..], |value| value.as_bytes());
                    ctx.ledger.observed(sent, key.as_bytes(), token, value);
                }
                None => ctx.ledger.fail("Observation", format!("{id:x} is not pending")),
            },
            Response::Member { position, count, .. } => self.has_partial_list = position + 1 < count,
            Response::Released { .. }
            | Response::NotHeld { .. }
            | Response::Place { .. }
            | Response::Moved { .. }
            | Response::Leader { .. }
            | Response::Error { .. }
            | Response::Elsewhere { .. }
            | Response::Unknown { .. }
            | Response::Renewed { .. } => {}
            // No operator forces a release.
            Response::Revoked { .. } | _ => {
                ctx.ledger.fail("Framing", format!("connection {}: unexpected {frame:?}", self.conn));
            }
        }
    }

    fn granted(&mut self, ctx: &mut Context, owner: u64, token: u64, ends_ms: u32) {
        self.attached.retain(|&attached| attached != owner);
        ctx.received(owner, token, ends_ms);
    }
}
