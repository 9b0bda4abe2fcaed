//! The alerts of tenants, secrets and the event log fire on the real failure that they name.

use std::fs;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, mkfifoat, open};
use ticketing_chaos::Scrapes;
use ticketing_test_support::{Cluster, Raw, Server, ServerBuilder, Signal, wait_until, wire};

use super::TIMEOUT;

const SECRET: &str = "the secret of this test";
const FILE: &str = "tenants.toml";
const POLICY: &str = "[tenant.shop]\nprefixes = ['shop/']\nallow_default = true\nmax_held = 1";

fn with_tenants(directory: &Path) -> ServerBuilder {
    fs::write(directory.join(FILE), POLICY).unwrap();
    let server = Server::builder().admin().admin_secret(directory).secret(SECRET);
    server.arg("--tenants-file").arg(directory.join(FILE))
}

fn scrape_at(scrapes: &mut Scrapes, server: &Server, metric: &str, value: f64) {
    wait_until(metric, TIMEOUT, || server.metric(metric) == Some(value));
    scrapes.scrape_server(server);
}

#[test]
#[ignore = "requires promtool"]
fn a_tenant_reaches_its_quota_and_the_new_policy_is_invalid() {
    let (mut scrapes, directory) = (Scrapes::new(), tempfile::tempdir().unwrap());
    let server = with_tenants(directory.path()).start();
    let rejected = r#"ticketing_tenant_rejected_total{tenant="shop",resource="held"}"#;
    scrape_at(&mut scrapes, &server, rejected, 0.0);
    scrapes.assert_quiet();

    let mut client = Raw::open_with(server.addr(), SECRET.as_bytes(), false);
    client.take("shop/first", 1, 250);
    client.send(wire::acquire("shop/second", 2, 0, 250));
    scrape_at(&mut scrapes, &server, rejected, 1.0);
    scrapes.assert_fires_at_once("TicketingTenantAtQuota");

    fs::write(directory.path().join(FILE), format!("{POLICY},000")).unwrap();
    server.signal(Signal::HUP);
    scrape_at(&mut scrapes, &server, "ticketing_last_reload_failed", 1.0);
    scrapes.assert_fires_at_once("TicketingReloadFailed");
}

#[test]
#[ignore = "requires promtool"]
fn only_one_node_reloads_the_policy() {
    let (mut scrapes, directory) = (Scrapes::new(), tempfile::tempdir().unwrap());
    let cluster = Cluster::start_with(&with_tenants(directory.path()), 3, false);
    let leader = cluster.node(cluster.leader());
    scrape_at(&mut scrapes, leader, "ticketing_policy_differing_members", 0.0);
    fs::write(directory.path().join(FILE), format!("{POLICY}000")).unwrap();
    leader.signal(Signal::HUP);
    scrape_at(&mut scrapes, leader, "ticketing_policy_differing_members", 2.0);
    scrapes.assert_fires("TicketingPolicyMismatch");
}

#[test]
#[ignore = "requires promtool"]
fn only_one_node_reloads_the_client_secret() {
    let (mut scrapes, directory) = (Scrapes::new(), tempfile::tempdir().unwrap());
    let file = directory.path().join("client.secret");
    fs::write(&file, SECRET).unwrap();
    let cluster = Cluster::start_with(&Server::builder().arg("--client-secret-file").arg(&file), 3, false);
    // On the leader, the reload would be a revocation.
    let node = cluster.node((cluster.leader() + 1) % 3);
    scrape_at(&mut scrapes, node, "ticketing_secret_differing_members", 0.0);
    fs::write(&file, "another secret, of one node").unwrap();
    node.signal(Signal::HUP);
    scrape_at(&mut scrapes, node, r#"ticketing_degraded{reason="member_misconfigured"}"#, 1.0);
    scrapes.assert_fires("TicketingMemberMisconfigured");
    scrape_at(&mut scrapes, node, "ticketing_secret_differing_members", 2.0);
    scrapes.assert_fires("TicketingSecretMismatch");
}

#[test]
#[ignore = "requires promtool"]
fn the_reader_of_the_event_log_exits() {
    let (mut scrapes, directory) = (Scrapes::new(), tempfile::tempdir().unwrap());
    let pipe = directory.path().join("events");
    mkfifoat(CWD, &pipe, Mode::RUSR | Mode::WUSR).unwrap();
    let reader = open(&pipe, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty()).unwrap();
    let server = Server::builder().admin().arg("--event-log").arg(&pipe).start();
    scrapes.scrape_server(&server);
    scrapes.assert_quiet();

    drop(reader);
    Raw::open(server.addr()).take("key", 1, 250);
    scrape_at(&mut scrapes, &server, "ticketing_event_log_stalled", 1.0);
    scrapes.assert_fires("TicketingEventLogFailing");
}
