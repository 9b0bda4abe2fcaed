//! How a founder begins its cluster, when it is told to.

mod force;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::info;

use crate::node::{Inner, Running};
use crate::types::calls::Form;
use crate::types::cluster_state::{ClusterState, Stage};
use crate::types::raft::NodeId;

/// How long this process may take to become a founder: it has a database to make.
const FORM_PATIENCE: Duration = Duration::from_secs(15);

/// How long the first election may keep whoever waits for it.
const ELECTION_PATIENCE: Duration = Duration::from_secs(5);

impl Inner {
    /// Hands a formation to the task that owns the lifecycle of this process.
    pub(crate) async fn form(&self, form: Form) -> Result<(), String> {
        let (done, outcome) = oneshot::channel();
        let ended = || "this process is ending".to_owned();
        self.formations.send((form, done)).await.map_err(|_| ended())?;
        match timeout(FORM_PATIENCE, outcome).await {
            Ok(outcome) => outcome.map_err(|_| ended())?,
            Err(_) => Err(format!("it has not begun within {FORM_PATIENCE:?}: is its disk very slow?")),
        }
    }

    /// Begins the cluster, and gives it a moment to choose its leader: whoever has
    /// initialised it asks for locks next.
    pub(crate) async fn begin_to_serve(&self) -> Result<(), String> {
        self.begin().await?;
        let mut state = self.state.subscribe();
        let leads_or_follows = |state: &ClusterState| match &state.leader {
            Some(leader) if Some(leader.node) == state.node => state.epoch.is_some() || state.in_grace,
            Some(_) => true,
            None => false,
        };
        // It has begun in any case.
        let _ = timeout(ELECTION_PATIENCE, state.wait_for(leads_or_follows)).await;
        Ok(())
    }

    /// Begins the cluster whose founders have all agreed.
    pub(crate) async fn begin(&self) -> Result<(), String> {
        let running = self.running().ok_or("this process is not a founder")?;
        let form = running.form.as_ref().ok_or("this process is not a founder")?;
        if self.stage() != Stage::Forming {
            return Ok(());
        }
        let members = (1..).zip(&form.founders);
        let members = members.map(|(id, founder): (NodeId, _)| (id, founder.member.clone()));
        let members = members.collect::<BTreeMap<_, _>>();
        running.raft.initialize(members).await.map_err(|error| error.to_string())?;
        if self.config.slots.len() == 1 {
            info!(domain = %running.identity, "a new data directory, and so a new fencing domain");
        } else {
            info!(identity = %running.identity, "the cluster begins");
        }
        Ok(())
    }

    /// Makes a server alone the leader of its cluster, with no time lost.
    pub(crate) async fn lead_alone(&self, running: &Running) -> Result<(), String> {
        if running.raft.is_initialized().await.map_err(|error| error.to_string())? {
            // Nobody else could lead.
            running.raft.trigger().elect(false).await.map_err(|error| error.to_string())
        } else {
            self.begin().await
        }
    }
}
