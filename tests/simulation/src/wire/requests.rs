//! Reports the frames of one client connection to the checkers.

use std::collections::BTreeMap;

use ticketing_history::Call;
use ticketing_protocol::RejectCode;
use ticketing_protocol::frame::{Request, Response};

use crate::context::{Context, ELECTION};
use crate::time::Time;

/// The requests on a connection that have no response yet.
#[derive(Debug, Default)]
pub(super) struct OpenRequests {
    client: (u8, u32),
    pub(super) conn: u64,
    /// The owners of attaches that have not been granted.
    attached: Vec<u64>,
    /// More entries of a member list are due.
    has_partial_list: bool,
    /// When each observation was sent, by ID.
    observations: BTreeMap<u64, Time>,
}

impl OpenRequests {
    pub(super) fn new(client: (u8, u32), conn: u64) -> Self {
        Self { client, conn, ..Self::default() }
    }

    pub(super) fn closed(&mut self, ctx: &mut Context) {
        self.attached.drain(..).for_each(|owner| ctx.ledger.loses_attach(owner));
        ctx.partial_member_lists += u32::from(self.has_partial_list);
    }

    pub(super) fn sent(&mut self, ctx: &mut Context, frame: Request<'_>) {
        match frame {
            Request::Acquire { owner, wait, lease, key } => {
                self.acquires(ctx, owner, key.as_str(), Call::acquire(wait, lease));
            }
            Request::AcquireWithLimit { owner, wait, lease, limit, key } => {
                ctx.extensions.started(owner, lease);
                self.acquires(ctx, owner, key.as_str(), Call::acquire_with_limit(wait.into(), lease, limit));
            }
            Request::ChainedAcquire { owner, lease, key, .. } => {
                ctx.links.insert(owner);
                self.acquires(ctx, owner, key.as_str(), Call::acquire(0, lease));
            }
            Request::Release { token, .. } | Request::DeferRelease { token, .. } => {
                ctx.ledger.release_sent(token);
            }
            Request::Adopt { token, owner, key, .. } => {
                ctx.ledger.adopts(self.client, owner, key.as_str(), token);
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

    pub(super) fn received(&mut self, ctx: &mut Context, frame: Response<'_>) {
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
            Response::Rejected { op, code: RejectCode::QUOTA_EXCEEDED, id, .. } => {
                self.observations.remove(&id);
                ctx.ledger.quota_exceeded(op, id);
            }
            Response::Busy { owner, .. } | Response::Rejected { id: owner, .. } => {
                self.observations.remove(&owner);
            }
            Response::WaitExtended { owner, position, .. } => {
                ctx.ledger.count.extended += u64::from(position > 0);
                ctx.extensions.answered(owner, position);
            }
            Response::ReleaseDeferred { token, .. } => ctx.ledger.confirms_deferral(token),
            Response::Adopted { lease: 1.., token, owner, .. } => ctx.ledger.received(ctx.now, owner, token),
            Response::Declared { token, .. } => ctx.ledger.declared(token),
            Response::Observed { id, token, key, value, .. } => match self.observations.remove(&id) {
                Some(sent) => {
                    let value = value.as_ref().map_or(&[][..], |value| value.as_bytes());
                    ctx.ledger.observed(sent, key.as_bytes(), token, value);
                }
                None => ctx.ledger.fail("Observation", format!("{id:x} is not pending")),
            },
            Response::Member { position, count, .. } => self.has_partial_list = position + 1 < count,
            Response::Revoked { token } => ctx.ledger.revoked(token),
            // No client reads too slowly, and no server is full. A quota must leave a session to its earlier work.
            Response::Error { reason: reason @ ("overloaded" | "too_many_connections") } => {
                ctx.ledger.fail("Quota", format!("connection {} is closed: {reason}", self.conn));
            }
            Response::Released { .. }
            | Response::NotHeld { .. }
            | Response::Adopted { .. }
            | Response::Place { .. }
            | Response::Moved { .. }
            | Response::Leader { .. }
            | Response::Error { .. }
            | Response::Elsewhere { .. }
            | Response::Unknown { .. }
            | Response::Holder(_)
            | Response::Renewed { .. } => {}
            _ => {
                ctx.ledger.fail("Framing", format!("connection {}: unexpected {frame:?}", self.conn));
            }
        }
    }

    /// A campaign, a `hold` and a call for several keys do not reveal their owners before they are sent.
    fn acquires(&self, ctx: &mut Context, owner: u64, key: &str, call: Call) {
        if key == ELECTION {
            ctx.ledger.campaigns(self.client, owner, &key.into());
        } else if ctx.record.acquire_of(owner).is_none() {
            ctx.ledger.asks(self.client, owner, &key.into());
            ctx.record.begins(ctx.now, self.client, key, call, Some(owner));
        }
        ctx.record.submitted(owner, self.conn);
    }

    fn granted(&mut self, ctx: &mut Context, owner: u64, token: u64, ends_ms: u32) {
        self.attached.retain(|&attached| attached != owner);
        if ctx.links.contains(&owner) {
            ctx.ledger.count.chained += 1;
            // Only the response to a verify has no expiry.
            ctx.recovered_links += u32::from(ends_ms == 0);
        }
        ctx.received(owner, token, ends_ms);
    }
}
