//! What the status page is told: the whole state of this server, each second anew.

use std::borrow::Cow;
use std::time::SystemTime;

use serde::Serialize;
use serde_json::Value;
use ticketing_cluster::Status;

use crate::admin::certificates::{Certificate, certificates};
use crate::admin::forced_releases::ForcedRelease;
use crate::admin::limits::{Limit, limits};
use crate::admin::members::Members;
use crate::admin::moment::unix_millis;
use crate::admin::selection::Unseen;
use crate::admin::state::Admin;
use crate::admin::status_page::elections::Election;
use crate::admin::status_page::history::{Charts, History, Refused};
use crate::admin::warnings::warnings;
use crate::driver::Report;

/// What the page is told each second.
#[derive(Debug, Serialize)]
pub(crate) struct Snapshot {
    /// By the clock of this machine, in milliseconds since 1970.
    pub(crate) at_ms: u64,
    pub(crate) version: &'static str,
    pub(crate) uptime_seconds: u64,
    /// What keeps this server from granting locks, or from knowing who does.
    pub(crate) obstacle: Option<Cow<'static, str>>,
    /// What may soon keep locks from being granted.
    pub(crate) warnings: Vec<String>,
    /// Whether this server grants locks itself.
    pub(crate) decides: bool,
    /// `None`: it serves alone.
    pub(crate) cluster: Option<Members>,
    pub(crate) locks: Locks,
    pub(crate) charts: Charts,
    pub(crate) limits: Vec<Limit>,
    pub(crate) certificates: Vec<Certificate>,
    pub(crate) refusals: Vec<Refused>,
    /// What operators have freed here, the latest first.
    pub(crate) forced_releases: Vec<ForcedRelease>,
    pub(crate) elections: Vec<Election>,
}

/// The locks that matter most, as `/locks` tells of them.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Locks {
    /// Why there are none here.
    pub(crate) unseen: Option<&'static str>,
    pub(crate) longest_queues: Vec<Value>,
    pub(crate) oldest: Vec<Value>,
    pub(crate) ending_first: Vec<Value>,
}

impl Locks {
    pub(crate) fn unseen(why: Unseen) -> Self {
        let why = match why {
            Unseen::Elsewhere => "elsewhere",
            Unseen::Overdue => "overdue",
        };
        Self { unseen: Some(why), ..Self::default() }
    }

    /// How many wait for the lock for which most wait.
    fn longest_queue(&self) -> u64 {
        self.longest_queues.first().and_then(|lock| lock["waiters"].as_u64()).unwrap_or(0)
    }
}

impl Snapshot {
    /// `status`: that of the log, if there is one.
    pub(crate) fn of(
        admin: &Admin,
        report: &Report,
        status: Option<Status>,
        history: &History,
        locks: Locks,
        elections: Vec<Election>,
    ) -> Self {
        let cluster = admin.members(status);
        let limits = limits(admin, report, locks.longest_queue());
        let certificates = certificates(&admin.shared);
        Self {
            at_ms: unix_millis(SystemTime::now()),
            version: env!("CARGO_PKG_VERSION"),
            uptime_seconds: admin.started.elapsed().as_secs(),
            obstacle: admin.obstacle(),
            decides: report.is_leader,
            warnings: warnings(&admin.degraded(), cluster.as_ref(), &limits, &certificates),
            cluster,
            limits,
            certificates,
            locks,
            charts: history.charts(),
            refusals: history.refusals(),
            forced_releases: admin.forced.last(),
            elections,
        }
    }
}
