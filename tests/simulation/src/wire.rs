//! Acts on every socket operation: it feeds the checkers, wakes the controller and plays a failing proxy.

mod framing;
mod requests;

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use ticketing_kernel::{ConnId, Connection, Io, Side};

use crate::address::{ADMIN_PORT, PEER_PORT};
use crate::client;
use crate::context;
use crate::time::{SECOND, Time};
use framing::Wire;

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
    let has_client_frames = side == Side::Client && connection.port != ADMIN_PORT;
    let Some(number) = client::on(connection.client).filter(|_| has_client_frames) else { return };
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
            Io::Closed => wire.requests.closed(ctx),
        }
    });
}
