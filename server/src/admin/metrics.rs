//! Renders the metrics in the Prometheus text format. Values are counted where the events happen
//! and only formatted here. A key is never used as a label.
//!
//! # Adding a metric
//! `git grep ticketing_event_log_dropped_total` shows a complete example.
//!
//! 1. Count it where the event happens: connections and requests in `counters.rs`, the engine's decisions in
//!    its `Stats`, latencies in `driver/timings.rs`, and Raft and membership in the cluster's `Status`.
//! 2. Export it here, with a help text. Start the name with `ticketing_`, and end that of a counter with
//!    `_total`. A limit has the name of its usage metric, with the suffix `_max`.
//! 3. Bound its labels, because every label value is a new series. Show a client's name only if
//!    `may_name_clients` is set, because other callers may not read lock details.
//! 4. Cause the event in a process test, and read the value with `Server::metric`.
//! 5. If it shows a fault, add an alert to `deploy/monitoring/alerts.yml`. In `alerts.test.yml`, add a case in
//!    which the alert fires, and add the metric to the case "a healthy cluster".
//! 6. Name the alert in a region of `docs/alerts.md`, run `cargo xtask docs`, and add a line to the changelog.

mod page;
#[cfg(target_os = "linux")]
mod process;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use prometheus::proto::MetricType::{COUNTER, GAUGE};
use ticketing_cluster::{Cluster, Degradation, Status};
use ticketing_protocol::Reason;

use crate::admin::credentials;
use crate::admin::metrics::page::Page;
use crate::admin::state::Admin;
use crate::admin::symptoms::Hold;
use crate::admin::tenants::{self, QuotaStatus};
use crate::credentials::usage::SessionsBySecret;
use crate::driver::Report;
use crate::history::queue::EventQueue;
use crate::shared::Shared;

/// A younger hold is not labelled with its holder, because every label value is a new series.
const MIN_NAMED_HOLD_SECS: u64 = 10;

/// Renders the current values. `may_name_clients`: whether the caller may read lock details.
pub(crate) fn render(admin: &Admin, may_name_clients: bool) -> prometheus::Result<String> {
    let (shared, report) = (&*admin.shared, &admin.report());
    let status = admin.cluster.as_ref().map(Cluster::status);
    let cluster = status.as_ref();
    let page = &mut Page::default();
    let help = "Always 1, labelled with the server version.";
    page.labelled(GAUGE, "ticketing_build_info", help, "version", [(env!("CARGO_PKG_VERSION"), 1.0)]);
    health(page, admin, report);
    feature_level(page, cluster);
    disk_space(page, admin);
    connections(page, shared);
    secrets(page, admin);
    policy(page, admin);
    certificates(page, shared);
    event_log(page, shared);
    locks(page, shared, report);
    page.gauge(
        "ticketing_oldest_waiter_age_seconds",
        "Time that the oldest waiter has been queued on this leader, excluding election candidates. It stops growing after 18 hours.",
        admin.symptoms.oldest_wait_secs(),
    );
    oldest_hold(page, admin, may_name_clients);
    outcomes(page, shared, report);
    if let Some(status) = cluster {
        replication(page, shared, report, status);
    }
    histograms(page, report, cluster);
    #[cfg(target_os = "linux")]
    process::collect(page);
    page.encode()
}

fn health(page: &mut Page, admin: &Admin, report: &Report) {
    let is_leading = report.is_leader && admin.can_commit();
    page.gauge(
        "ticketing_leading",
        "1 while this server is the leader and can commit, else 0.",
        is_leading.into(),
    );
    let (help, degraded) = ("1 while this server is degraded for this reason, else 0.", admin.degraded());
    let reasons = Degradation::ALL.iter().map(|reason| (reason.name(), degraded.contains(reason).into()));
    page.labelled(GAUGE, "ticketing_degraded", help, "reason", reasons);
    page.total(
        "ticketing_log_regressions_total",
        "Log regressions that this process has detected, in its own log or in a follower's.",
        admin.log_regressions(),
    );
}

fn oldest_hold(page: &mut Page, admin: &Admin, may_name_clients: bool) {
    let hold = admin.symptoms.oldest_hold();
    page.gauge(
        "ticketing_oldest_hold_age_seconds",
        "Age of the oldest running hold, excluding elected leaders and finished jobs. 0 on a follower.",
        hold.as_ref().map_or(0, |hold| hold.held_seconds),
    );
    let named = hold.as_ref().filter(|hold| may_name_clients && hold.held_seconds >= MIN_NAMED_HOLD_SECS);
    let holder = named.and_then(Hold::holder).unwrap_or_default();
    let help = "Always 1, labelled with the client of the oldest running hold if that is at least 10 s old.";
    page.labelled(GAUGE, "ticketing_oldest_hold_info", help, "holder", [(holder, 1.0)]);
}

fn event_log(page: &mut Page, shared: &Shared) {
    let disabled = EventQueue::default();
    let queue = shared.history.event_log.as_deref().unwrap_or(&disabled);
    page.total("ticketing_event_log_written_total", "Lines written to the event log.", queue.written.get());
    let help = "Events dropped because the event log's queue was full.";
    page.total("ticketing_event_log_dropped_total", help, queue.dropped.get());
    let help = "1 while writes to the event log fail or block, else 0.";
    page.gauge("ticketing_event_log_stalled", help, queue.is_stalled.load(Ordering::Relaxed).into());
}

fn feature_level(page: &mut Page, status: Option<&Status>) {
    let Some(status) = status else { return };
    let level = status.feature_level;
    page.gauge("ticketing_feature_level", "Feature level in force, as known to this node.", level.into());
}

fn disk_space(page: &mut Page, admin: &Admin) {
    let Some(space) = *admin.disk_space.borrow() else { return };
    page.gauge(
        "ticketing_disk_available_bytes",
        "Available space on the data directory's file system.",
        space.available_bytes,
    );
    page.gauge("ticketing_disk_size_bytes", "Size of the data directory's file system.", space.size_bytes);
}

fn histograms(page: &mut Page, report: &Report, cluster: Option<&Status>) {
    let timings = &report.timings;
    page.histogram(
        "ticketing_grant_duration_seconds",
        "Time from the arrival of an acquire to its response, for uncontended locks.",
        &timings.grant,
    );
    page.histogram(
        "ticketing_queue_duration_seconds",
        "Time from the arrival of a queued acquire, or the last extension of its wait, to its grant.",
        &timings.queue,
    );
    if cluster.is_some() {
        page.histogram(
            "ticketing_commit_duration_seconds",
            "Time from the proposal of a batch until a quorum committed it.",
            &timings.commit,
        );
    }
    if let Some(syncs) = cluster.and_then(|status| status.sync_times.as_ref()) {
        page.histogram("ticketing_fsync_duration_seconds", "Duration of WAL fsyncs.", syncs);
    }
}

fn secrets(page: &mut Page, admin: &Admin) {
    let (shared, differing) = (&admin.shared, credentials::differing_members(admin));
    let help = "Members whose secrets or CAs differ from this node's.";
    page.gauge("ticketing_secret_differing_members", help, differing.len() as u64);
    page.gauge(
        "ticketing_last_reload_failed",
        "1 while a secret, a certificate or the tenants file is unusable, else 0.",
        shared.counters.last_reload_failed.load(Ordering::Relaxed).into(),
    );
    let help = "Open sessions by client secret: the first or second in the file.";
    let SessionsBySecret { first, second } = shared.credentials.sessions_by_secret();
    let sessions = [("first", first), ("second", second.unwrap_or(0))];
    let sessions = sessions.map(|(secret, count)| (secret, count as f64));
    page.labelled(GAUGE, "ticketing_secret_sessions", help, "secret", sessions);
}

fn policy(page: &mut Page, admin: &Admin) {
    let (differing, tenants) =
        tenants::status(admin).map(|it| (it.differing_members, it.tenants)).unwrap_or_default();
    let help = "Members whose tenants file differs from this node's; 0 if this node has none.";
    page.gauge("ticketing_policy_differing_members", help, differing.len() as u64);
    let denied = tenants.iter().map(|tenant| (&*tenant.name, tenant.denied as f64));
    page.labelled(
        COUNTER,
        "ticketing_tenant_denied_total",
        "Requests of a tenant's clients that lacked a right.",
        "tenant",
        denied,
    );
    let mut by_resource = |kind, name, help, value: fn(&QuotaStatus) -> f64| {
        let series = tenants.iter().flat_map(|tenant| {
            tenant.quotas.iter().map(move |(&resource, quota)| ([&*tenant.name, resource], value(quota)))
        });
        page.with_labels(kind, name, help, ["tenant", "resource"], series);
    };
    let help = "A tenant's usage of a resource. Followers report only connections.";
    by_resource(GAUGE, "ticketing_tenant_usage", help, |quota| quota.used.into());
    by_resource(GAUGE, "ticketing_tenant_quota", "A tenant's quota of a resource.", |quota| quota.max.into());
    let help = "Requests and connections that were rejected at a tenant's quota.";
    by_resource(COUNTER, "ticketing_tenant_rejected_total", help, |quota| quota.rejected as f64);
}

fn connections(page: &mut Page, shared: &Shared) {
    let (counters, limits) = (&shared.counters, &shared.limits);
    page.gauge("ticketing_connections", "Open connections.", counters.connections.get());
    page.gauge("ticketing_connections_max", "Limit of open connections.", limits.connections.into());
    page.gauge(
        "ticketing_unauthenticated_connections",
        "Open connections that have not authenticated yet.",
        counters.unauthenticated.get(),
    );
    page.gauge(
        "ticketing_unauthenticated_connections_max",
        "Limit of unauthenticated connections.",
        limits.unauthenticated.into(),
    );
    page.total(
        "ticketing_connections_accepted_total",
        "Incoming connections, including rejected ones.",
        counters.accepted.get(),
    );
    page.total(
        "ticketing_sessions_total",
        "Connections that authenticated and were served.",
        counters.authenticated.get(),
    );
    page.total(
        "ticketing_accept_failures_total",
        "Failed accept calls, usually caused by a lack of file descriptors.",
        counters.accept_failures.get(),
    );
    page.total("ticketing_tls_failures_total", "TLS handshakes that failed.", counters.tls_failures.get());
    page.total(
        "ticketing_tls_rejections_total",
        "TLS handshakes that either side ended after the client's hello, which excludes TCP health checks.",
        counters.tls_rejections.get(),
    );
    page.total(
        "ticketing_silent_connections_total",
        "Connections that were closed because a waiting client stopped sending keep-alives.",
        counters.silent.get(),
    );
    let help = "Connections that the server closed with an error, by reason.";
    let errors = Reason::ALL.iter().map(|&reason| (reason.as_str(), counters.errors(reason).get() as f64));
    page.labelled(COUNTER, "ticketing_errors_total", help, "reason", errors);
    page.gauge(
        "ticketing_unread_output_bytes_max",
        "Limit of unread response bytes per connection.",
        limits.unread_output as u64,
    );
    page.total(
        "ticketing_output_pauses_total",
        "Times that reading from a connection was paused because of unread responses.",
        counters.output_pauses.get(),
    );
    page.gauge(
        "ticketing_in_flight_max",
        "Limit of in-flight requests per connection.",
        limits.engine.in_flight_per_connection.into(),
    );
    page.total(
        "ticketing_in_flight_pauses_total",
        "Times that reading from a connection was paused because of too many in-flight requests.",
        counters.in_flight_pauses.get(),
    );
}

fn certificates(page: &mut Page, shared: &Shared) {
    let help = "Earliest certificate expiry in this setting's file, as a Unix timestamp.";
    let expiries = shared.credentials.expiries();
    let ends = expiries.iter().map(|expiry| (expiry.setting, expiry.not_after as f64));
    page.labelled(GAUGE, "ticketing_certificate_expiry_timestamp_seconds", help, "setting", ends);
    let help = "Validity period of the certificate that expires first in this setting's file.";
    let lifetimes = expiries.iter().map(|expiry| (expiry.setting, expiry.lifetime_secs as f64));
    page.labelled(GAUGE, "ticketing_certificate_lifetime_seconds", help, "setting", lifetimes);
}

fn locks(page: &mut Page, shared: &Shared, report: &Report) {
    let (engine, limits) = (&report.engine, &shared.limits.engine);
    page.gauge("ticketing_held_locks", "Keys that are held.", engine.held);
    page.gauge("ticketing_held_locks_max", "Limit of held locks; each share counts.", limits.held.into());
    page.gauge(
        "ticketing_holders",
        "Exclusive grants and shares, which count toward --max-held.",
        engine.holders,
    );
    page.gauge("ticketing_shares", "Grants of shared locks and semaphores.", engine.shares);
    page.gauge(
        "ticketing_observers",
        "Requests that wait for an election's leader to change.",
        engine.observers,
    );
    page.gauge("ticketing_observers_max", "Limit of observers.", limits.observers.into());
    page.gauge("ticketing_waiters", "Acquires that are waiting in a queue.", engine.waiters);
    page.gauge("ticketing_waiters_max", "Limit of waiters.", limits.waiters.into());
    page.gauge("ticketing_places", "Queue entries that the leader has proposed for replication, including those that have not committed yet.", engine.places);
    page.gauge("ticketing_places_max", "Limit of ticketing_places.", limits.places.into());
    page.gauge("ticketing_waiters_per_key_max", "Limit of waiters per key.", limits.waiters_per_key.into());
    page.gauge(
        "ticketing_tombstones",
        "Tombstones: acquires that were verified as not granted.",
        engine.tombstones,
    );
    page.gauge("ticketing_tombstones_max", "Limit of tombstones.", limits.tombstones.into());
}

fn replication(page: &mut Page, shared: &Shared, report: &Report, status: &Status) {
    page.gauge("ticketing_term", "Current Raft term.", status.term);
    page.gauge("ticketing_voters", "Voting members.", status.voters.len() as u64);
    page.gauge(
        "ticketing_learners",
        "Non-voting members that are catching up.",
        status.learners.len() as u64,
    );
    page.gauge(
        "ticketing_membership_change_pending",
        "1 while a resize or replacement is in progress, else 0.",
        status.plan.is_some().into(),
    );
    page.gauge(
        "ticketing_applied_index",
        "Index of the last log entry applied on this node.",
        status.applied,
    );
    page.gauge("ticketing_log_bytes", "Memory used by the Raft log.", status.log_bytes);
    page.gauge(
        "ticketing_batches_in_flight",
        "Batches that are waiting for a quorum.",
        report.batches_in_flight,
    );
    page.gauge(
        "ticketing_out_of_touch_milliseconds",
        "Time since the last contact with a quorum, directly or through the leader.",
        status.out_of_touch_ms,
    );
    page.seconds(
        "ticketing_out_of_touch_seconds",
        "Time since the last contact with a quorum, directly or through the leader.",
        Duration::from_millis(status.out_of_touch_ms),
    );

    let leadership = report.leadership.age(shared.clock.now()).unwrap_or_default();
    page.seconds(
        "ticketing_leadership_age_seconds",
        "Time since this node observed the current leader take over; 0 if no leader is known.",
        leadership,
    );
    page.total(
        "ticketing_leader_changes_total",
        "Leader changes observed by this node, excluding the first election.",
        report.leadership.changes(),
    );
    members(page, status, leadership);

    let roles = ticketing_cluster::ROLES.map(|role| (role, (status.role == role).into()));
    page.labelled(GAUGE, "ticketing_role", "1 for this node's current role, else 0.", "role", roles);
}

/// Per-member metrics, on the leader only. A member without any contact counts from the leader's election.
fn members(page: &mut Page, status: &Status, leadership: Duration) {
    if status.role != "leader" {
        return;
    }
    let others = status.voters.iter().chain(&status.learners);
    // A member and its replacement share a name, but a series must be unique: the later one is reported.
    let (mut lag, mut silence) = (BTreeMap::new(), BTreeMap::new());
    for member in others.filter(|member| Some(member.node) != status.node) {
        if let Some(matched) = member.matched {
            lag.insert(&*member.slot, status.last_log_index.saturating_sub(matched) as f64);
        }
        let silent = member.heard_ms_ago.map_or(leadership, Duration::from_millis);
        silence.insert(&*member.slot, silent.as_secs_f64());
    }
    let help = "Log entries by which a member lags. Reported by the leader only.";
    page.labelled(GAUGE, "ticketing_member_lag_entries", help, "member", lag);
    let help = "Time since a member last responded. Reported by the leader only.";
    page.labelled(GAUGE, "ticketing_member_silence_seconds", help, "member", silence);
}

fn outcomes(page: &mut Page, shared: &Shared, report: &Report) {
    let engine = &report.engine;
    page.total("ticketing_requests_total", "Requests received.", shared.counters.requests.get());
    page.total("ticketing_grants_total", "Acquires that were granted.", engine.granted);
    page.total("ticketing_timeouts_total", "Acquires that timed out, including try-locks.", engine.timed_out);
    page.total(
        "ticketing_failed_waits_total",
        "Waits that timed out or were cancelled, excluding try-locks and election candidates.",
        engine.failed_waits,
    );
    page.total(
        "ticketing_busy_total",
        "Acquires that were rejected as busy: limit reached, cancelled, or draining.",
        engine.busy,
    );
    let busy = shared.counters.busy.totals().map(|(reason, total)| (reason.name(), total as f64));
    page.labelled(COUNTER, "ticketing_busy_responses_total", "Busy responses, by reason.", "reason", busy);
    page.total(
        "ticketing_observers_rejected_total",
        "Observers that were rejected as busy: limit reached, or duplicate ID.",
        engine.observers_rejected,
    );
    page.total("ticketing_releases_total", "Locks that were released.", engine.released);
    page.total(
        "ticketing_not_held_total",
        "Releases of a token that does not hold its key.",
        engine.not_held,
    );
    page.total(
        "ticketing_expirations_total",
        "Leases that expired before their work had finished.",
        engine.expired,
    );
    page.total(
        "ticketing_lost_grants_total",
        "Grants that could not be delivered, and were released or granted again.",
        engine.given_back,
    );
    page.total(
        "ticketing_turns_total",
        "Iterations of the driver loop, each of which processes a batch of requests and timers.",
        report.turns,
    );
}
