//! The dashboard and alerts in `deploy/monitoring` use only metrics that exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use ticketing_test_support::{Authority, Cluster, Server, TIMEOUT, binary, wait_until};

use crate::tenants::{self, fixture};

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

/// The names of the Ticketing and process metrics in a text.
fn metrics(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("ticketing_") || word.starts_with("process_")).collect()
}

/// The metrics of a durable leader that has contact with its followers, and of a server with a certificate
/// and tenants.
fn offered() -> BTreeSet<String> {
    let cluster = Cluster::steady(3, true);
    let authority = Authority::new();
    let directory = fixture::directory(fixture::POLICY);
    let with_tls = tenants::server(&directory)
        .tls(&authority.issue("server", &["localhost"]))
        .admin_secret(directory.path())
        .start();
    let leader = cluster.node(cluster.leader());
    wait_until("the leader has contact with both followers", TIMEOUT, || {
        leader.admin_get("/metrics").1.matches("ticketing_member_lag_entries{").count() == 2
    });
    let pages = [leader, &with_tls].map(|server| server.admin_get("/metrics").1);
    let samples = pages.iter().flat_map(|page| page.lines()).filter(|line| !line.starts_with('#'));
    samples.filter_map(|line| line.split(['{', ' ']).next()).map(str::to_owned).collect()
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn every_referenced_metric_is_exported() {
    let offered = offered();
    for path in ["deploy/monitoring/alerts.yml", "deploy/monitoring/grafana-dashboard.json"] {
        let text = read(path);
        let wanted = metrics(&text);
        assert!(wanted.len() > 10, "{path}: {wanted:?}");
        let missing: Vec<_> = wanted.into_iter().filter(|name| !offered.contains(*name)).collect();
        assert!(missing.is_empty(), "{path} uses metrics that no server exports: {missing:?}");
    }
}

#[test]
fn every_alert_is_documented_and_tested_firing_and_silent() {
    let (alerts, docs) = (read("deploy/monitoring/alerts.yml"), read("docs/alerts.md"));
    let tests = read("deploy/monitoring/alerts.test.yml");
    let names: Vec<_> = alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(names.len() > 10, "{names:?}");
    for name in names {
        let anchor = name.to_lowercase();
        assert!(docs.contains(&format!("<a id=\"{anchor}\">")), "no region of docs/alerts.md lists {name}");
        let link = format!("docs/alerts.md#{anchor}\n");
        assert!(alerts.contains(&link), "{name} does not link to its runbook");
        assert!(tests.contains(&format!("alertname=\"{name}\"")), "{name} never fires in the rule tests");
    }

    // An alert whose metric is missing from this test would stay silent for the wrong reason.
    let healthy = tests.split("- name: ").find(|test| test.starts_with("a healthy cluster\n")).unwrap();
    let missing: Vec<_> = metrics(&alerts).difference(&metrics(healthy)).copied().collect();
    assert!(missing.is_empty(), "the healthy cluster lacks {missing:?}");
}

#[test]
fn every_reason_for_busy_has_a_remedy() {
    let docs = read("docs/alerts.md");
    for reason in ticketing_engine::BusyReason::ALL {
        assert!(docs.contains(&format!("\n| `{}` |", reason.name())), "{reason:?}");
    }
}

#[test]
fn a_durable_server_exports_its_feature_level_and_disk_space() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::builder().data_dir(directory.path()).admin().start();
    wait_until("the level is known", TIMEOUT, || server.metric("ticketing_feature_level") >= Some(4.0));
    let available = || server.metric("ticketing_disk_available_bytes");
    wait_until("the disk is sampled", TIMEOUT, || available() > Some(0.0));
    assert!(available() <= server.metric("ticketing_disk_size_bytes"));
}

#[test]
fn a_membership_change_is_exported_until_it_ends() {
    let cluster = Cluster::steady(3, false);
    let leader = cluster.node(cluster.leader());
    let admin = leader.admin_addr().to_string();
    let pending = || leader.metric("ticketing_membership_change_pending");
    assert_eq!(pending(), Some(0.0));
    for (args, expected) in [(["replace", "b"], 1.0), (["resize", "--abort"], 0.0)] {
        wait_until("the command succeeds", TIMEOUT, || {
            let output = Command::new(binary("ticketing-server", "ticketing-server"))
                .args(args)
                .args(["--admin", &admin])
                .output();
            output.unwrap().status.success()
        });
        wait_until("the change is reported", TIMEOUT, || pending() == Some(expected));
    }
}

#[test]
fn a_failed_reload_is_exported_until_one_succeeds() {
    let directory = tempfile::tempdir().unwrap();
    let (file, moved) = (directory.path().join("secret"), directory.path().join("moved"));
    fs::write(&file, "a secret for the reload test\n").unwrap();
    let server = Server::builder().arg("--client-secret-file").arg(&file).admin().start();
    let failed = || server.metric("ticketing_last_reload_failed");
    assert_eq!(failed(), Some(0.0));
    for (from, to, expected) in [(&file, &moved, 1.0), (&moved, &file, 0.0)] {
        fs::rename(from, to).unwrap();
        server.signal(Signal::HUP);
        wait_until("the reload is reported", TIMEOUT, || failed() == Some(expected));
    }
}
