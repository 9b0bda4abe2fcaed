//! The processes on a node's machine: the server, and an operator's commands.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use ticketing_cluster::{Cluster, Init, RESTART_GRACE_SECS, StartMode};
use ticketing_kernel::Pid;
use ticketing_peer::{Config, Limits, Secret};
use ticketing_server::config::Secrets;
use ticketing_server::{Settings, StopReason, ValidSettings, simulation};
use tokio::sync::oneshot;

use super::tap::Tap;
use super::{Node, with};
use crate::address::{ADMIN_PORT, CLIENT_PORT, PEER_PORT, address, ip};
use crate::operator::admin_client;
use crate::plan::Plan;
use crate::time::{Clock, SECOND, Time};
use crate::{context, tenants, trace};

pub(super) const PEER_SECRET: &[u8] = b"the simulated peer secret";

/// A joining node exits if no leader contacts it for 30 s. This allows for the drift of its clock.
const JOIN_TIMEOUT: Time = 29 * SECOND;

/// The time after a partition or an outage in which the leader must contact a joining node.
const RECONNECT_TIME: Time = 10 * SECOND;

impl Node {
    /// Starts the server. After the first start of the first node, an operator initializes the cluster.
    pub(crate) fn start(&mut self, plan: &Plan) {
        let (slot, config) = (self.slot, self.config(plan));
        let is_first = slot == 0 && self.machine.pid.is_none() && self.member_list.is_some();
        let (stop, stopped) = oneshot::channel();
        (self.server.stop, self.server.limits) = (Some(stop), self.limits);
        self.machine.pid = Some(self.machine.spawn(format!("node {slot}"), async move {
            with(slot, |ctx, node| {
                node.clock = Clock::new(simulation::now(), ctx.now, node.machine.drift_ppm);
                node.server.oldest_policy = ctx.policies.len().saturating_sub(1);
            });
            let result = serve(slot, config, stopped).await;
            trace::note(format_args!("exits: {result:?}"));
            with(slot, |ctx, node| {
                node.ended();
                if let Err(error) = result
                    && !node.machine.has_run_out_of_space()
                    && !std::mem::take(&mut node.may_fail)
                {
                    ctx.ledger.fail("Exit", format!("node {slot}: {error}"));
                }
            });
        }));
        if is_first {
            self.init();
        }
    }

    fn config(&self, plan: &Plan) -> ValidSettings {
        let disk = self.machine.host.disk();
        let mut settings = Settings::default();
        settings.listen = Some(address(self.slot, CLIENT_PORT));
        settings.admin = Some(address(self.slot, ADMIN_PORT));
        settings.data_dir = plan.durable.then(|| disk.join("data"));
        settings.in_memory = Some(!plan.durable);
        let mut secrets = Secrets::default();
        self.limits.apply(plan, &mut settings);
        if let Some(directory) = tenants::directory_of(plan, self.slot) {
            tenants::configure(&directory, &mut settings, &mut secrets);
        }
        settings.cluster.clone_from(&self.member_list);
        match self.mode {
            StartMode::Normal => {}
            StartMode::FromStandalone => settings.from_standalone = Some(true),
            StartMode::Readdress(domain) => settings.readdress = Some(domain.to_string()),
        }
        if settings.cluster.is_some() {
            settings.slot = Some(format!("n{}", self.member));
            settings.peer_listen = Some(address(self.slot, PEER_PORT));
            settings.peer_round_trip = Settings::defaults().peer_round_trip.max(Some(plan.round_trip_millis));
            settings.log_memory = plan.log_memory;
            settings.state_dir = plan.has_state_dir.then(|| disk.join("state"));
            secrets.peer_secret = Some(PEER_SECRET.to_vec());
        }
        // A node that has moved no longer has a loopback address.
        if !ip(self.slot).is_loopback() {
            settings.admin_allow_remote = Some(true);
            settings.insecure_no_auth = Some(plan.tenants_directory.is_none());
        }
        if let Some(misconfiguration) = self.misconfiguration {
            misconfiguration.apply(&mut settings, &mut secrets);
        }
        settings.validate(secrets).expect("valid settings")
    }

    /// Posts a request to the admin API, in the background.
    pub(crate) fn operate(&self, path: String) {
        let admin = address(self.slot, ADMIN_PORT);
        if self.machine.is_up() {
            self.machine.spawn(format!("operator {}", self.slot), async move {
                trace::note(&path);
                let response = admin_client(admin).request("POST", &path).await;
                trace::note(format_args!("{path}: {response:?}"));
                context::with(|ctx| ctx.last_response = response.ok());
            });
        }
    }

    /// Runs `init --restart-grace 0`, in the background.
    pub(crate) fn init(&self) {
        let init = first_init(self.member_list.as_ref().expect("a member list"));
        self.machine.spawn(format!("operator {}", self.slot), async move {
            let result = init.run().await;
            trace::note(format_args!("init: {result:?}"));
        });
    }

    /// Runs `init --new-identity --force`, in the background.
    pub(crate) fn force_init(&self) -> Pid {
        let init = Init {
            new_identity: true,
            restart_grace_secs: RESTART_GRACE_SECS,
            wait: Duration::from_secs(5),
            ..first_init(self.member_list.as_ref().expect("a member list"))
        };
        self.machine.spawn(format!("operator {}", self.slot), async move {
            let result = init.force().await;
            trace::note(format_args!("forced init: {result:?}"));
        })
    }
}

/// The parameters of `init --restart-grace 0`.
pub(super) fn first_init(member_list: &str) -> Init {
    let secret = Secret::new(PEER_SECRET).expect("a valid secret");
    Init {
        slots: member_list.parse().expect("a valid member list"),
        peer: Config { secret, tls: None, limits: Limits::default() },
        token_floor: 0,
        new_identity: false,
        restart_grace_secs: 0,
        wait: Duration::from_secs(3600),
    }
}

async fn serve(slot: u8, config: ValidSettings, mut stopped: oneshot::Receiver<()>) -> Result<(), String> {
    let started_at = context::with(|ctx| ctx.now);
    let retires = || {
        with(slot, |_, node| {
            node.is_retired = node.may_retire;
            node.is_retired
        })
    };
    let (mut server, cluster) =
        match simulation::start(config, Tap(slot)).await.map_err(|error| error.to_string()) {
            Err(error) if error.contains("has been replaced or removed") && retires() => return Ok(()),
            // A fault has hidden a new member, and the operator tries again.
            Err(error) if error.contains("--from-standalone has changed nothing") => return Ok(()),
            started => started?,
        };
    with(slot, |_, node| node.server.cluster = cluster);
    let reload = with(slot, |_, node| Arc::clone(&node.server.reload));
    let failure = loop {
        tokio::select! {
            reason = server.failed() => break Some(reason),
            _ = &mut stopped => break None,
            () = reload.notified() => {}
        }
        server.reload();
        tokio::spawn(expect_policy(slot));
    };
    let may_abandon_join = with(slot, |_, node| node.server.cluster.take())
        .is_some_and(|cluster| is_cut_off_while_joining(slot, &cluster, started_at));
    match failure {
        None => server.shutdown(pending()).await,
        Some(StopReason::Replaced) if retires() => {}
        Some(StopReason::Failed) if may_abandon_join => {}
        Some(reason) => return Err(format!("stopped: {reason:?}")),
    }
    Ok(())
}

/// Whether a joining node has reached its [`JOIN_TIMEOUT`] during a partition or a long outage of the leader, or
/// within [`RECONNECT_TIME`] of one.
fn is_cut_off_while_joining(slot: u8, cluster: &Cluster, started_at: Time) -> bool {
    let state = cluster.state().borrow().clone();
    let is_joining = !state.votes && state.leader.is_none();
    with(slot, |ctx, node| {
        is_joining
            && ctx.now >= started_at + JOIN_TIMEOUT
            && ctx.now - RECONNECT_TIME < node.partitioned_until.max(ctx.leaderless_at)
    })
}

/// Requires that the latest tenants file is in effect after a second in which the process runs.
async fn expect_policy(slot: u8) {
    let latest = context::with(|ctx| ctx.policies.len() - 1);
    for _ in 0..5 {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    with(slot, |_, node| node.server.oldest_policy = latest);
}
