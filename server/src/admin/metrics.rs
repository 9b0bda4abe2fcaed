//! Renders the metrics in the Prometheus text format. Values are counted where the events happen
//! and only formatted here. A key is never used as a label.

#[cfg(target_os = "linux")]
mod process;

use std::fmt::{self, Write as _};
use std::sync::atomic::Ordering;
use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, gauge, with_local_recorder};
use metrics_exporter_prometheus::PrometheusBuilder;
use ticketing_cluster::{Cluster, Degradation, HistogramSnapshot, Status};
use ticketing_protocol::ErrorReason;

use crate::admin::state::Admin;
use crate::credentials::usage::SessionsBySecret;
use crate::driver::Report;
use crate::shared::Shared;

/// Renders the current values.
pub(crate) fn render(admin: &Admin) -> String {
    let (shared, report) = (&*admin.shared, &admin.report());
    let status = admin.cluster.as_ref().map(Cluster::status);
    let cluster = status.as_ref();
    let recorder = PrometheusBuilder::new().build_recorder();
    let handle = recorder.handle();
    with_local_recorder(&recorder, || {
        build();
        health(admin, report);
        feature_level(admin, cluster);
        disk_space(admin);
        connections(shared);
        secrets(shared);
        certificates(shared);
        locks(shared, report);
        outcomes(shared, report);
        if let Some(status) = cluster {
            replication(shared, report, status);
        }
    });
    let mut page = handle.render();
    // Writing to a string cannot fail.
    let _ = histograms(&mut page, report, cluster);
    #[cfg(target_os = "linux")]
    let _ = process::write(&mut page);
    page
}

fn current(name: &'static str, help: &'static str, value: u64) {
    describe_gauge!(name, help);
    // Exact up to 2^53, far above every limit.
    gauge!(name).set(value as f64);
}

fn seconds(name: &'static str, help: &'static str, value: Duration) {
    describe_gauge!(name, help);
    gauge!(name).set(value.as_secs_f64());
}

fn total(name: &'static str, help: &'static str, value: u64) {
    describe_counter!(name, help);
    counter!(name).absolute(value);
}

fn build() {
    let name = "ticketing_build_info";
    describe_gauge!(name, "Always 1, labelled with the server version.");
    gauge!(name, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
}

fn health(admin: &Admin, report: &Report) {
    let is_leading = report.is_leader && admin.can_commit();
    current(
        "ticketing_leading",
        "1 while this server is the leader and can commit, else 0.",
        is_leading.into(),
    );
    let (name, degraded) = ("ticketing_degraded", admin.degraded());
    describe_gauge!(name, "1 while this server is degraded for this reason, else 0.");
    for reason in Degradation::ALL {
        gauge!(name, "reason" => reason.name()).set(u8::from(degraded.contains(reason)));
    }
    total(
        "ticketing_log_regressions_total",
        "Log regressions that this process has detected, in its own log or in a follower's.",
        admin.log_regressions(),
    );
}

fn feature_level(admin: &Admin, status: Option<&Status>) {
    let Some((cluster, status)) = admin.cluster.as_ref().zip(status) else { return };
    let level = cluster.state().borrow().records;
    current("ticketing_feature_level", "Feature level in force, as known to this node.", level.into());
    current(
        "ticketing_upgrade_unfinished",
        "1 while finish-upgrade would raise the feature level, else 0.",
        status.upgrade_unfinished.into(),
    );
}

fn disk_space(admin: &Admin) {
    let Some(space) = *admin.disk_space.borrow() else { return };
    current(
        "ticketing_disk_available_bytes",
        "Available space on the data directory's file system.",
        space.available_bytes,
    );
    current("ticketing_disk_size_bytes", "Size of the data directory's file system.", space.size_bytes);
}

fn histograms(page: &mut String, report: &Report, cluster: Option<&Status>) -> fmt::Result {
    let timings = &report.timings;
    times(
        page,
        "ticketing_grant_duration_seconds",
        "Time from the arrival of an acquire to its response, for uncontended locks.",
        &timings.grant,
    )?;
    times(
        page,
        "ticketing_queue_duration_seconds",
        "Time from the arrival of an acquire to its grant, for acquires that were queued.",
        &timings.queue,
    )?;
    if cluster.is_some() {
        times(
            page,
            "ticketing_commit_duration_seconds",
            "Time from the proposal of a batch until a quorum committed it.",
            &timings.commit,
        )?;
    }
    if let Some(syncs) = cluster.and_then(|status| status.sync_times.as_ref()) {
        times(page, "ticketing_fsync_duration_seconds", "Duration of WAL fsyncs.", syncs)?;
    }
    Ok(())
}

/// Writes an aggregated histogram directly, because the recorder accepts only individual samples.
fn times(page: &mut String, name: &str, help: &str, times: &HistogramSnapshot) -> fmt::Result {
    writeln!(page, "# HELP {name} {help}\n# TYPE {name} histogram")?;
    for (bound, count) in times.cumulative() {
        writeln!(page, "{name}_bucket{{le=\"{}\"}} {count}", bound.as_secs_f64())?;
    }
    writeln!(page, "{name}_bucket{{le=\"+Inf\"}} {}", times.count())?;
    writeln!(page, "{name}_sum {}\n{name}_count {}\n", times.sum().as_secs_f64(), times.count())
}

fn secrets(shared: &Shared) {
    current(
        "ticketing_last_reload_failed",
        "1 if the last reload of secrets and certificates failed, else 0.",
        shared.counters.last_reload_failed.load(Ordering::Relaxed).into(),
    );
    let name = "ticketing_secret_sessions";
    describe_gauge!(
        name,
        "Open sessions by client secret: the first or second in the file, or a removed one."
    );
    let SessionsBySecret { first, second, removed } = shared.credentials.sessions_by_secret();
    for (secret, sessions) in [("first", first), ("second", second.unwrap_or(0)), ("removed", removed)] {
        gauge!(name, "secret" => secret).set(sessions as f64);
    }
}

fn connections(shared: &Shared) {
    let (counters, limits) = (&shared.counters, &shared.limits);
    current("ticketing_connections", "Open connections.", counters.connections.get());
    current("ticketing_connections_max", "Limit of open connections.", limits.connections.into());
    current(
        "ticketing_unauthenticated_connections",
        "Open connections that have not authenticated yet.",
        counters.unauthenticated.get(),
    );
    current(
        "ticketing_unauthenticated_connections_max",
        "Limit of unauthenticated connections.",
        limits.unauthenticated.into(),
    );
    total(
        "ticketing_connections_accepted_total",
        "Incoming connections, including rejected ones.",
        counters.accepted.get(),
    );
    total(
        "ticketing_sessions_total",
        "Connections that authenticated and were served.",
        counters.authenticated.get(),
    );
    total(
        "ticketing_accept_failures_total",
        "Failed accept calls, usually caused by a lack of file descriptors.",
        counters.accept_failures.get(),
    );
    total("ticketing_tls_failures_total", "TLS handshakes that failed.", counters.tls_failures.get());
    total(
        "ticketing_silent_connections_total",
        "Connections that were closed because a waiting client stopped sending keep-alives.",
        counters.silent.get(),
    );
    let name = "ticketing_errors_total";
    describe_counter!(name, "Connections that the server closed with an error, by reason.");
    for &reason in ErrorReason::ALL {
        counter!(name, "reason" => reason.as_str()).absolute(counters.errors(reason).get());
    }
    current(
        "ticketing_unread_output_bytes_max",
        "Limit of unread response bytes per connection.",
        limits.unread_output as u64,
    );
    total(
        "ticketing_output_pauses_total",
        "Times that reading from a connection was paused because of unread responses.",
        counters.output_pauses.get(),
    );
    current(
        "ticketing_in_flight_max",
        "Limit of in-flight requests per connection.",
        limits.engine.in_flight_per_connection.into(),
    );
    total(
        "ticketing_in_flight_pauses_total",
        "Times that reading from a connection was paused because of too many in-flight requests.",
        counters.in_flight_pauses.get(),
    );
}

fn certificates(shared: &Shared) {
    let name = "ticketing_certificate_expiry_timestamp_seconds";
    describe_gauge!(name, "Earliest certificate expiry in this setting's file, as a Unix timestamp.");
    for expiry in shared.credentials.expiries() {
        gauge!(name, "setting" => expiry.setting).set(expiry.not_after as f64);
    }
}

fn locks(shared: &Shared, report: &Report) {
    let (engine, limits) = (&report.engine, &shared.limits.engine);
    current("ticketing_held_locks", "Locks that are held.", engine.held);
    current("ticketing_held_locks_max", "Limit of held locks; each share counts.", limits.held.into());
    current(
        "ticketing_holders",
        "Exclusive grants and shares, which count toward --max-held.",
        engine.holders,
    );
    current("ticketing_shares", "Grants of shared locks and semaphores.", engine.shares);
    current(
        "ticketing_observers",
        "Requests that wait for an election's leader to change.",
        engine.observers,
    );
    current("ticketing_observers_max", "Limit of observers.", limits.observers.into());
    current("ticketing_waiters", "Acquires that are waiting in a queue.", engine.waiters);
    current("ticketing_waiters_max", "Limit of waiters.", limits.waiters.into());
    current("ticketing_places", "Waiters whose queue entries are replicated.", engine.places);
    current("ticketing_places_max", "Limit of replicated queue entries.", limits.places.into());
    current("ticketing_waiters_per_key_max", "Limit of waiters per key.", limits.waiters_per_key.into());
    current(
        "ticketing_tombstones",
        "Tombstones: acquires that were verified as not granted.",
        engine.tombstones,
    );
    current("ticketing_tombstones_max", "Limit of tombstones.", limits.tombstones.into());
}

fn replication(shared: &Shared, report: &Report, status: &Status) {
    current("ticketing_term", "Current Raft term.", status.term);
    current("ticketing_voters", "Voting members.", status.voters.len() as u64);
    current("ticketing_learners", "Non-voting members that are catching up.", status.learners.len() as u64);
    current("ticketing_applied_index", "Index of the last log entry applied on this node.", status.applied);
    current("ticketing_log_bytes", "Memory used by the Raft log.", status.log_bytes);
    current(
        "ticketing_batches_in_flight",
        "Batches that are waiting for a quorum.",
        report.batches_in_flight,
    );
    current(
        "ticketing_out_of_touch_milliseconds",
        "Time since the last contact with a quorum, directly or through the leader.",
        status.out_of_touch_ms,
    );
    seconds(
        "ticketing_out_of_touch_seconds",
        "Time since the last contact with a quorum, directly or through the leader.",
        Duration::from_millis(status.out_of_touch_ms),
    );

    let leadership = report.leadership.age(shared.clock.now()).unwrap_or_default();
    seconds(
        "ticketing_leadership_age_seconds",
        "Time since this node observed the current leader take over; 0 if no leader is known.",
        leadership,
    );
    total(
        "ticketing_leader_changes_total",
        "Leader changes observed by this node, excluding the first election.",
        report.leadership.changes(),
    );
    members(status, leadership);

    let name = "ticketing_role";
    describe_gauge!(name, "1 for this node's current role, else 0.");
    for role in ticketing_cluster::ROLES {
        gauge!(name, "role" => role).set(if status.role == role { 1.0 } else { 0.0 });
    }
}

/// Per-member metrics, on the leader only. A member without any contact counts from the leader's election.
fn members(status: &Status, leadership: Duration) {
    let (lag, silence) = ("ticketing_member_lag_entries", "ticketing_member_silence_seconds");
    describe_gauge!(lag, "Log entries by which a member lags. Reported by the leader only.");
    describe_gauge!(silence, "Time since a member last responded. Reported by the leader only.");
    if status.role != "leader" {
        return;
    }
    let others = status.voters.iter().chain(&status.learners);
    for member in others.filter(|member| Some(member.node) != status.node) {
        if let Some(matched) = member.matched {
            let behind = status.last_log_index.saturating_sub(matched);
            gauge!(lag, "member" => member.slot.clone()).set(behind as f64);
        }
        let silent = member.heard_ms_ago.map_or(leadership, Duration::from_millis);
        gauge!(silence, "member" => member.slot.clone()).set(silent.as_secs_f64());
    }
}

fn outcomes(shared: &Shared, report: &Report) {
    let engine = &report.engine;
    total("ticketing_requests_total", "Requests received.", shared.counters.requests.get());
    total("ticketing_grants_total", "Acquires that were granted.", engine.granted);
    total("ticketing_timeouts_total", "Acquires that timed out while waiting.", engine.timed_out);
    total(
        "ticketing_busy_total",
        "Acquires that were rejected as busy: limit reached, cancelled, or draining.",
        engine.busy,
    );
    total(
        "ticketing_observers_rejected_total",
        "Observers that were rejected as busy: limit reached, or duplicate ID.",
        engine.observers_rejected,
    );
    total("ticketing_releases_total", "Locks that were released.", engine.released);
    total("ticketing_not_held_total", "Releases of a token that does not hold its key.", engine.not_held);
    total("ticketing_expirations_total", "Leases that expired.", engine.expired);
    total(
        "ticketing_lost_grants_total",
        "Grants that could not be delivered, and were released or granted again.",
        engine.given_back,
    );
    total(
        "ticketing_turns_total",
        "Iterations of the driver loop, each of which processes a batch of requests and timers.",
        report.turns,
    );
}
