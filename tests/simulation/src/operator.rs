//! The operator: while the random faults last, it lowers limits, changes quotas and releases locks by force.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use ticketing_admin_client::{AdminClient, AdminError, AdminSecret};
use ticketing_history::{Call, Outcome};
use tokio::time::sleep;

use crate::address::{ADMIN_PORT, address};
use crate::limits::Limits;
use crate::machine::Machine;
use crate::mix::Mix;
use crate::plan::Plan;
use crate::random::Random;
use crate::tenants::{self, ADMIN_SECRET, Policy};
use crate::time::{SECOND, Time};
use crate::trace::note;
use crate::{context, server};

/// Its process in the history.
const PROCESS: (u8, u32) = (u8::MAX, 0);

/// The mean time between two forced releases, and between two versions of the tenants file.
const RELEASE_PAUSE: Time = 2 * SECOND;
const POLICY_PAUSE: Time = 15 * SECOND;

/// Its machine suffers no faults. The nodes read the tenants file from its disk, as from a shared volume.
#[derive(Debug)]
pub(crate) struct Operator(Machine);

impl Operator {
    /// Prepares the files that the nodes need. A basic run has no operator.
    pub(crate) fn new(plan: &mut Plan, random: &mut Random) -> Option<Self> {
        let machine =
            (plan.mix != Mix::Basic).then(|| Machine::new(Ipv4Addr::new(127, 77, 3, 1), 0, random))?;
        plan.tenants_directory = (plan.mix == Mix::Tenants).then(|| machine.host.disk());
        tenants::create_files(plan);
        Some(Self(machine))
    }

    /// Starts after the script, which needs ample limits. A node gets the lower ones at its next start, so it
    /// may restore more than they allow.
    pub(crate) fn start(self) {
        let (end, directory) = context::with(|ctx| {
            let limits = Limits::generate(&ctx.plan, &mut ctx.random);
            note(format_args!("{limits:?}"));
            ctx.ledger.max_hold_secs = limits.hold_secs;
            server::all(|nodes| nodes.iter_mut().for_each(|node| node.limits = limits));
            (ctx.now + ctx.plan.faulty_for, ctx.plan.tenants_directory.clone())
        });
        self.0.spawn("operator".into(), async move {
            let releases = async {
                while pause(RELEASE_PAUSE, end).await {
                    tokio::spawn(force_random_release());
                }
            };
            tokio::join!(biased; releases, change_policies(directory, end));
            std::future::pending::<()>().await;
        });
    }
}

/// A client of the admin API at `address`.
pub(crate) fn admin_client(address: SocketAddr) -> AdminClient {
    let has_secret = context::with(|ctx| ctx.plan.mix == Mix::Tenants);
    AdminClient::new(address, has_secret.then(|| AdminSecret::new(ADMIN_SECRET.as_bytes())))
}

/// Sleeps for a random time, at most until `end`. Returns whether time is left.
async fn pause(mean: Time, end: Time) -> bool {
    let (pause, left) = context::with(|ctx| (ctx.random.around(mean), end.saturating_sub(ctx.now)));
    sleep(Duration::from_nanos(pause.min(left))).await;
    pause < left
}

async fn change_policies(directory: Option<PathBuf>, end: Time) {
    let Some(directory) = directory else { return };
    let deploy = async |policy: Policy| {
        note(format_args!("{policy:?}"));
        // Nothing here blocks, so no node runs in between.
        context::with(|ctx| ctx.policies.push(policy));
        policy.write(&directory);
        for slot in 0..server::all(|nodes| nodes.len()) {
            pause(SECOND / 5, Time::MAX).await;
            server::all(|nodes| nodes[slot].server.reload.clone()).notify_one();
        }
    };
    loop {
        deploy(context::with(|ctx| Policy::generate(&ctx.plan, &mut ctx.random))).await;
        if !pause(POLICY_PAUSE, end).await {
            return deploy(Policy::AMPLE).await;
        }
    }
}

/// Releases a grant, or repeats the request for one that has ended. Most requests go to the leader.
async fn force_random_release() {
    let choice = context::with(|ctx| {
        let (key, token) = ctx.ledger.pick_received(&mut ctx.random)?;
        let slot = server::all(|nodes| {
            let leader = nodes.iter().find(|node| node.server.deciding.is_some() && ctx.random.chance(0.8));
            leader.unwrap_or(&nodes[ctx.random.index(nodes.len())]).slot
        });
        Some((key, token, slot))
    });
    if let Some((key, token, slot)) = choice {
        force_release(&key, token, slot).await;
    }
}

/// Sends a forced release to a node. Returns `None` if the response is invalid, which fails the run.
pub(crate) async fn force_release(key: &str, token: u64, slot: u8) -> Option<Outcome> {
    let op = context::with(|ctx| {
        ctx.ledger.forces(token);
        ctx.record.begins(ctx.now, PROCESS, key, Call::Release { token: ctx.ledger.acquired_as(token) }, None)
    });
    note(format_args!("forces the release of {token} on node {slot}"));
    let key = percent_encode(key.as_bytes(), NON_ALPHANUMERIC);
    let path = format!("/locks/{key}?token={token}&reason=simulation");
    let response = admin_client(address(slot, ADMIN_PORT)).request("DELETE", &path).await;
    note(format_args!("forced release of {token}: {response:?}"));
    context::with(|ctx| {
        let outcome = match response {
            Ok(_) => Outcome::Released,
            Err(AdminError::Refused { status: 404, .. }) => Outcome::NotHeld { retried: false },
            Err(AdminError::Refused { status: 421, .. }) => Outcome::NotSent,
            Err(AdminError::Refused { status: 503, .. } | AdminError::Unreachable(_)) => {
                Outcome::Indeterminate
            }
            Err(error) => {
                ctx.ledger.fail("Forced release", format!("{path}: {error:?}"));
                return None;
            }
        };
        ctx.ledger.forced(token, outcome);
        // An adoption or an attach continues a grant under a new token, and the history knows only the first one. It
        // would mistake the rejection of a replaced token for a lost lock, so only the ledger checks that response.
        let is_omitted = outcome == Outcome::NotHeld { retried: false } && ctx.ledger.is_replaced(token);
        ctx.record.ends(ctx.now, op, if is_omitted { Outcome::NotSent } else { outcome });
        Some(outcome)
    })
}
