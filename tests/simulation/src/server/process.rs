//! The processes on a node's machine: the server, and an operator's commands.

use std::future::pending;

use ticketing_admin_client::AdminClient;
use ticketing_server::config::Secrets;
use ticketing_server::{Settings, StopReason, ValidSettings, simulation};
use tokio::sync::oneshot;

use super::tap::Tap;
use super::{Node, with};
use crate::address::{ADMIN_PORT, CLIENT_PORT, PEER_PORT, address};
use crate::plan::Plan;
use crate::time::Clock;
use crate::trace;

impl Node {
    /// Starts the server. `members` has the machine of each member.
    pub(crate) fn start(&mut self, plan: &Plan, members: &[u8]) {
        let (slot, config) = (self.slot, self.config(plan, members));
        let (stop, stopped) = oneshot::channel();
        self.server.stop = Some(stop);
        self.machine.pid = Some(self.machine.spawn(format!("node {slot}"), async move {
            with(slot, |ctx, node| {
                node.clock = Clock::new(simulation::now(), ctx.now, node.machine.drift_ppm);
            });
            let result = serve(slot, config, stopped).await;
            trace::note(format_args!("exits: {result:?}"));
            with(slot, |ctx, node| {
                node.ended();
                if let Err(error) = result
                    && !std::mem::take(&mut node.disk_fails)
                {
                    ctx.ledger.fail("Exit", format!("node {slot}: {error}"));
                }
            });
        }));
    }

    fn config(&self, plan: &Plan, members: &[u8]) -> ValidSettings {
        let disk = self.machine.host.disk();
        let mut settings = Settings::default();
        settings.listen = Some(address(self.slot, CLIENT_PORT));
        settings.admin = Some(address(self.slot, ADMIN_PORT));
        settings.data_dir = plan.durable.then(|| disk.join("data"));
        let mut secrets = Secrets::default();
        if members.len() > 1 {
            let entries = (0..).zip(members).map(|(member, &slot)| {
                let slot = if member == self.member { self.slot } else { slot };
                format!("n{member}={}@{}", address(slot, PEER_PORT), address(slot, CLIENT_PORT))
            });
            settings.cluster = Some(entries.collect::<Vec<_>>().join(","));
            settings.slot = Some(format!("n{}", self.member));
            settings.log_memory = plan.log_memory;
            settings.state_dir = plan.has_state_dir.then(|| disk.join("state"));
            secrets.peer_secret = Some(b"the simulated peer secret".to_vec());
            if self.slot == 0 && self.machine.pid.is_none() {
                (settings.init, settings.restart_grace) = (Some(true), Some(0));
            }
        }
        settings.validate(secrets).expect("valid settings")
    }

    /// Posts a request to the admin API, in the background.
    pub(crate) fn operate(&self, path: String) {
        let admin = address(self.slot, ADMIN_PORT);
        if self.machine.is_up() {
            self.machine.spawn(format!("operator {}", self.slot), async move {
                trace::note(&path);
                let response = AdminClient::new(admin, None).request("POST", &path).await;
                trace::note(format_args!("{path}: {response:?}"));
            });
        }
    }
}

async fn serve(slot: u8, config: ValidSettings, stopped: oneshot::Receiver<()>) -> Result<(), String> {
    let (mut server, cluster) =
        simulation::start(config, Tap(slot)).await.map_err(|error| error.to_string())?;
    with(slot, |_, node| node.server.cluster = cluster);
    let failure = tokio::select! {
        reason = server.failed() => Some(reason),
        _ = stopped => None,
    };
    drop(with(slot, |_, node| node.server.cluster.take()));
    match failure {
        None => server.shutdown(pending()).await,
        Some(StopReason::Replaced) if with(slot, |_, node| node.is_replaceable) => {}
        Some(reason) => return Err(format!("stopped: {reason:?}")),
    }
    Ok(())
}
