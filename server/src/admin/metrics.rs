//! The metrics page. Everything is counted where it happens, and only written
//! down in the format of Prometheus here; no key is ever a label.

#[cfg(target_os = "linux")]
mod process;

use std::fmt::{self, Write as _};
use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, gauge, with_local_recorder};
use metrics_exporter_prometheus::PrometheusBuilder;
use ticketing_cluster::{Cluster, Degradation, HistogramSnapshot, Status};
use ticketing_protocol::Reason;

use crate::admin::state::Admin;
use crate::driver::Report;
use crate::shared::Shared;

/// The page, as of now.
pub(crate) fn render(admin: &Admin) -> String {
    let (shared, report) = (&*admin.shared, &admin.report());
    let status = admin.cluster.as_ref().map(Cluster::status);
    let cluster = status.as_ref();
    let recorder = PrometheusBuilder::new().build_recorder();
    let handle = recorder.handle();
    with_local_recorder(&recorder, || {
        build();
        health(admin, report);
        connections(shared);
        certificates(shared);
        locks(shared, report);
        outcomes(shared, report);
        if let Some(status) = cluster {
            replication(shared, report, status);
        }
    });
    let mut page = handle.render();
    // To write into a string cannot fail.
    let _ = histograms(&mut page, report, cluster);
    #[cfg(target_os = "linux")]
    let _ = process::write(&mut page);
    page
}

fn now(name: &'static str, help: &'static str, value: u64) {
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
    describe_gauge!(name, "1, beside the version of this server.");
    gauge!(name, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
}

fn health(admin: &Admin, report: &Report) {
    let is_leading = report.is_leader && admin.can_commit();
    now("ticketing_leading", "1 while this server is the leader and can commit, else 0.", is_leading.into());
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

fn histograms(page: &mut String, report: &Report, cluster: Option<&Status>) -> fmt::Result {
    let timings = &report.timings;
    times(
        page,
        "ticketing_grant_duration_seconds",
        "From the arrival of an acquire to its answer, where the lock was free.",
        &timings.grant,
    )?;
    times(
        page,
        "ticketing_queue_duration_seconds",
        "From the arrival of an acquire until the lock was handed on to it, where it had to queue.",
        &timings.queue,
    )?;
    if cluster.is_some() {
        times(
            page,
            "ticketing_commit_duration_seconds",
            "From the proposal of a batch until a majority had it.",
            &timings.commit,
        )?;
    }
    if let Some(syncs) = cluster.and_then(|status| status.sync_times.as_ref()) {
        times(
            page,
            "ticketing_fsync_duration_seconds",
            "How long the disk took to make sure of what was written to the log.",
            syncs,
        )?;
    }
    Ok(())
}

/// The recorder counts one time after the other. These are counted already.
fn times(page: &mut String, name: &str, help: &str, times: &HistogramSnapshot) -> fmt::Result {
    writeln!(page, "# HELP {name} {help}\n# TYPE {name} histogram")?;
    for (bound, count) in times.cumulative() {
        writeln!(page, "{name}_bucket{{le=\"{}\"}} {count}", bound.as_secs_f64())?;
    }
    writeln!(page, "{name}_bucket{{le=\"+Inf\"}} {}", times.count())?;
    writeln!(page, "{name}_sum {}\n{name}_count {}\n", times.sum().as_secs_f64(), times.count())
}

fn connections(shared: &Shared) {
    let (counters, limits) = (&shared.counters, &shared.limits);
    now("ticketing_connections", "Open connections.", counters.connections.get());
    now("ticketing_connections_max", "Limit of open connections.", limits.connections.into());
    now(
        "ticketing_unauthenticated_connections",
        "Open connections that have not authenticated yet.",
        counters.unauthenticated.get(),
    );
    now(
        "ticketing_unauthenticated_connections_max",
        "Limit of connections that have not authenticated yet.",
        limits.unauthenticated.into(),
    );
    total(
        "ticketing_connections_accepted_total",
        "Connections that came in, those turned away too.",
        counters.accepted.get(),
    );
    total(
        "ticketing_sessions_total",
        "Connections that authenticated and were served.",
        counters.authenticated.get(),
    );
    total(
        "ticketing_accept_failures_total",
        "Times that no connection could be accepted, for want of file descriptors as a rule.",
        counters.accept_failures.get(),
    );
    total("ticketing_tls_failures_total", "TLS handshakes that failed.", counters.tls_failures.get());
    total(
        "ticketing_silent_connections_total",
        "Connections that were closed because their client waited and gave no more signs of life.",
        counters.silent.get(),
    );
    let name = "ticketing_errors_total";
    describe_counter!(name, "Connections that the server ended with an error, by reason.");
    for reason in Reason::ALL {
        counter!(name, "reason" => reason.as_str()).absolute(counters.errors(reason).get());
    }
    now(
        "ticketing_unread_output_bytes_max",
        "Limit of the answers that a connection may leave unread.",
        limits.unread_output as u64,
    );
    total(
        "ticketing_output_pauses_total",
        "Times that a connection was not read on until it had read its answers.",
        counters.output_pauses.get(),
    );
    now(
        "ticketing_in_flight_max",
        "Limit of the requests of one connection without an answer.",
        limits.engine.in_flight_per_connection.into(),
    );
    total(
        "ticketing_in_flight_pauses_total",
        "Times that a connection was not read on until its requests in flight were fewer.",
        counters.in_flight_pauses.get(),
    );
}

fn certificates(shared: &Shared) {
    let name = "ticketing_certificate_expiry_timestamp_seconds";
    describe_gauge!(
        name,
        "When the first certificate in the file of this setting ends, in seconds since 1970."
    );
    for expiry in shared.credentials.expiries() {
        gauge!(name, "setting" => expiry.setting).set(expiry.ends as f64);
    }
}

fn locks(shared: &Shared, report: &Report) {
    let (engine, limits) = (&report.engine, &shared.limits.engine);
    now("ticketing_held_locks", "Locks that are held.", engine.held);
    now("ticketing_held_locks_max", "Limit of locks held at one time.", limits.held.into());
    now("ticketing_waiters", "Acquires that wait.", engine.waiters);
    now("ticketing_waiters_max", "Limit of acquires that wait.", limits.waiters.into());
    now("ticketing_places", "Acquires that wait and whose places are in the log.", engine.places);
    now("ticketing_places_max", "Limit of places in the log.", limits.places.into());
    now(
        "ticketing_waiters_per_key_max",
        "Limit of acquires that wait for one key.",
        limits.waiters_per_key.into(),
    );
    now("ticketing_tombstones", "Verified refusals that are remembered.", engine.tombstones);
    now(
        "ticketing_tombstones_max",
        "Limit of verified refusals that are remembered.",
        limits.tombstones.into(),
    );
}

fn replication(shared: &Shared, report: &Report, status: &Status) {
    now("ticketing_term", "Election term.", status.term);
    now("ticketing_voters", "Nodes that have a vote.", status.voters.len() as u64);
    now("ticketing_learners", "Nodes that are about to have one.", status.learners.len() as u64);
    now("ticketing_applied_index", "Last entry of the log that is applied here.", status.applied);
    now("ticketing_log_bytes", "Memory that the log takes.", status.log_bytes);
    now("ticketing_batches_in_flight", "Batches that wait for a majority.", report.batches_in_flight);
    now(
        "ticketing_out_of_touch_milliseconds",
        "Time since a majority was seen, by this node or through its leader.",
        status.out_of_touch_ms,
    );
    seconds(
        "ticketing_out_of_touch_seconds",
        "Time since a majority was seen, by this node or through its leader.",
        Duration::from_millis(status.out_of_touch_ms),
    );

    let leadership = report.leadership.age(shared.clock.now()).unwrap_or_default();
    seconds(
        "ticketing_leadership_age_seconds",
        "For how long this node has seen the same one lead; 0: it knows of no leader.",
        leadership,
    );
    total(
        "ticketing_leader_changes_total",
        "Times that this node saw one begin to lead, after the first.",
        report.leadership.changes(),
    );
    members(status, leadership);

    let name = "ticketing_role";
    describe_gauge!(name, "1 for what this node is, 0 for everything else.");
    for role in ticketing_cluster::ROLES {
        gauge!(name, "role" => role).set(if status.role == role { 1.0 } else { 0.0 });
    }
}

/// What a leader knows of the others. A node that it has never heard is silent since it leads.
fn members(status: &Status, leadership: Duration) {
    let (lag, silence) = ("ticketing_member_lag_entries", "ticketing_member_silence_seconds");
    describe_gauge!(lag, "Entries of the log that a member is still to get; the leader alone tells.");
    describe_gauge!(silence, "Time since a member answered the leader, which alone tells.");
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
    total("ticketing_requests_total", "Requests that arrived.", shared.counters.requests.get());
    total("ticketing_grants_total", "Acquires that were granted.", engine.granted);
    total("ticketing_timeouts_total", "Acquires whose wait ran out.", engine.timed_out);
    total("ticketing_busy_total", "Acquires that were refused: a limit, a cancel, or draining.", engine.busy);
    total("ticketing_releases_total", "Locks that were released.", engine.released);
    total("ticketing_not_held_total", "Releases of a token that does not hold its key.", engine.not_held);
    total("ticketing_expirations_total", "Locks whose lease ran out.", engine.expired);
    total(
        "ticketing_lost_grants_total",
        "Grants that were lost with their connection, and given back or granted anew.",
        engine.given_back,
    );
    total("ticketing_turns_total", "Batches of requests and timers that were worked through.", report.turns);
}
