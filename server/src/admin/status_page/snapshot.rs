//! The data of the status page: the server's complete state, sent once per second.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::SystemTime;

use serde::Serialize;
use serde_json::Value;
use ticketing_cluster::Status;

use crate::admin::certificates::{Certificate, certificates};
use crate::admin::forced_releases::ForcedRelease;
use crate::admin::limits::{Limit, limits};
use crate::admin::members::Members;
use crate::admin::reads::ReadError;
use crate::admin::state::Admin;
use crate::admin::status_page::banner;
use crate::admin::status_page::elections::Election;
use crate::admin::status_page::history::{Charts, History, RejectionCount};
use crate::admin::status_page::warned::warned_members;
use crate::admin::symptoms::{Hold, Wait};
use crate::admin::tenants;
use crate::admin::timestamp::unix_millis;
use crate::admin::warnings::suspected_leader;
use crate::driver::Report;

/// The page lists only the newest forced releases of all tenants.
const MAX_FORCED_RELEASES: usize = 20;

/// One update of the status page.
#[derive(Debug, Serialize)]
pub(crate) struct Snapshot {
    /// Unix time in milliseconds, by this machine's clock.
    pub(crate) at_ms: u64,
    pub(crate) version: &'static str,
    pub(crate) uptime_seconds: u64,
    /// The reason why this server is not ready.
    pub(crate) obstacle: Option<Cow<'static, str>>,
    /// Conditions that may soon prevent grants.
    pub(crate) warnings: Vec<String>,
    /// The names of the members that a warning is about, in addition to those whose `health` shows it.
    pub(crate) warned_members: BTreeSet<String>,
    /// Whether other machines may open the page, because it requires a secret.
    pub(crate) has_admin_secret: bool,
    /// Whether this server grants locks itself.
    pub(crate) decides: bool,
    /// `None` for a standalone server.
    pub(crate) cluster: Option<Members>,
    pub(crate) locks: Locks,
    pub(crate) oldest_wait: Option<Wait>,
    pub(crate) oldest_hold: Option<Hold>,
    pub(crate) charts: Charts,
    pub(crate) limits: Vec<Limit>,
    /// `None` without tenants.
    pub(crate) policy: Option<tenants::PolicyStatus>,
    pub(crate) certificates: Vec<Certificate>,
    pub(crate) refusals: Vec<RejectionCount>,
    /// Recent forced releases on this server, newest first.
    pub(crate) forced_releases: Vec<ForcedRelease>,
    pub(crate) elections: Vec<Election>,
}

/// The top locks in each sort order, in the format of `/locks`.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Locks {
    /// The reason why the lists are empty, if the locks could not be read.
    pub(crate) unseen: Option<&'static str>,
    pub(crate) longest_queues: Vec<Value>,
    pub(crate) oldest: Vec<Value>,
    pub(crate) ending_first: Vec<Value>,
    /// The elected leaders of applications, oldest first.
    pub(crate) leaders: Vec<Value>,
    /// In the format of `/contention`; `None` without a history.
    pub(crate) most_waited: Option<Value>,
}

impl Locks {
    pub(crate) fn unseen(why: ReadError) -> Self {
        let why = match why {
            ReadError::NotLeader => "elsewhere",
            ReadError::Timeout => "overdue",
        };
        Self { unseen: Some(why), ..Self::default() }
    }

    /// The largest number of waiters for one key.
    fn longest_queue(&self) -> u64 {
        self.longest_queues.first().and_then(|lock| lock["waiters"].as_u64()).unwrap_or(0)
    }
}

impl Snapshot {
    /// `status` is the cluster status, if this server has a log.
    pub(crate) fn of(
        admin: &Admin,
        report: &Report,
        status: Option<Status>,
        history: &History,
        locks: Locks,
        elections: Vec<Election>,
    ) -> Self {
        let limits = limits(admin, report, locks.longest_queue());
        let certificates = certificates(&admin.shared);
        let mut warned_members = warned_members(admin, status.as_ref(), &limits, &certificates);
        let cluster = admin.members(status);
        let suspect = cluster.as_ref().and_then(|it| suspected_leader(&it.members));
        warned_members.extend(suspect.map(|leader| leader.slot.clone()));
        Self {
            at_ms: unix_millis(SystemTime::now()),
            version: env!("CARGO_PKG_VERSION"),
            uptime_seconds: admin.started.elapsed().as_secs(),
            obstacle: admin.obstacle(),
            decides: report.is_leader,
            warnings: banner::lines(admin, cluster.as_ref(), &limits, &certificates),
            warned_members,
            has_admin_secret: admin.shared.credentials.current().admin.is_some(),
            cluster,
            limits,
            policy: tenants::status(admin),
            certificates,
            locks,
            oldest_wait: admin.symptoms.oldest_wait(),
            oldest_hold: admin.symptoms.oldest_hold(),
            charts: history.charts(),
            refusals: history.rejections(),
            forced_releases: admin.forced.last().into_iter().take(MAX_FORCED_RELEASES).collect(),
            elections,
        }
    }
}
