//! `ticketing history`.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use ticketing_test_support::{Cluster, Raw, Server, TIMEOUT, binary, wait_until};

use crate::common::{CommandRunExt as _, bare};

fn history(server: &Server, args: &[&str]) -> Command {
    let mut command = bare();
    command.env("TZ", "JST-9").args(["history", "--admin", &server.admin_addr().to_string()]).args(args);
    command
}

fn page(server: &Server, args: &[&str]) -> Value {
    history(server, args).run_with(["--json"]).expect(0).json()
}

#[test]
fn one_address_covers_the_cluster_and_a_transfer_leaves_no_gap() {
    let mut cluster = Cluster::steady(3, false);
    wait_until("all nodes are ready", TIMEOUT, || {
        (0..3).all(|it| cluster.status_contains(it, "\"ready\":true"))
    });
    let first = cluster.leader();
    let (second, third) = ((first + 1) % 3, (first + 2) % 3);
    let mut client = Raw::open(cluster.node(first).addr());
    client.acquire_and_release("k");
    let token = client.take("k", 7, 250);
    let mut transfer = Command::new(binary("ticketing-server", "ticketing-server"));
    transfer.args([
        "transfer",
        ["a", "b", "c"][second],
        "--admin",
        &cluster.node(first).admin_addr().to_string(),
    ]);
    wait_until("leadership has moved", TIMEOUT, || transfer.output().unwrap().status.success());

    let mut all = Value::Null;
    wait_until("the third node reports both leaders", TIMEOUT, || {
        all = page(cluster.node(third), &["k", "--since", "1h"]);
        all["holds"].as_array().unwrap().len() == 2 && all["missing"] == json!([])
    });
    let (current, released) = (&all["holds"][0], &all["holds"][1]);
    assert_eq!(
        [&current["token"], &current["end"], &released["end"]],
        [&token.to_string(), "held", "released"]
    );
    let is_later = |gap: &Value| gap["from_ms"].as_u64() >= released["granted_at_ms"].as_u64();
    assert!(!all["gaps"].as_array().unwrap().iter().any(is_later), "{all}");

    cluster.kill(first);
    let run = history(cluster.node(third), &["k", "--at", "now"]).run_with(["--human"]).expect(0);
    assert!(run.stderr.contains(&format!("member {} are missing", ["a", "b", "c"][first])), "{run:?}");
    assert!(run.stdout.contains("time zone JST"), "{run:?}");
}

#[test]
fn a_job_that_ends_within_its_minimum_hold_is_not_reported_as_expired() {
    let server = Server::builder().admin().start();
    let address = server.addr().to_string();
    bare().run_with(["--server", &address, "hold", "cli", "--hold-at-least", "2", "--", "true"]).expect(0);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (broker, lease) = (ticketing::TicketBroker::connect([&address]).unwrap(), Duration::from_secs(3));
        let ticket = broker.acquire("sdk", Duration::ZERO, lease).await.unwrap();
        // A close in the last second of the lease reports nothing.
        ticket.hold_at_least(lease / 2).await.unwrap();
        ticket.release().await.unwrap();
        broker.close().await;
    });
    for key in ["cli", "sdk"] {
        let mut hold = Value::Null;
        wait_until("the hold has ended", TIMEOUT, || {
            hold = page(&server, &[key])["holds"][0].clone();
            !hold.is_null()
        });
        assert_eq!(hold["end"], "released", "{hold}");
    }
}

#[test]
fn the_reason_for_a_forced_release_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let builder = Server::builder().admin().data_dir(directory.path());
    let server = builder.start();
    Raw::open(server.addr()).take("k", 1, 250);
    let release = ["release", "k", "--force", "--reason", "db3 is\u{1b}gone", "--admin"];
    bare().args(release).run_with([server.admin_addr().to_string()]).expect(0);
    wait_until("the end is saved", TIMEOUT, || {
        let mut files = fs::read_dir(directory.path().join("history")).into_iter().flatten().flatten();
        files.any(|file| fs::read_to_string(file.path()).is_ok_and(|lines| lines.contains("forced")))
    });
    server.kill();

    let server = builder.start();
    assert_eq!(page(&server, &["k"])["holds"][0]["reason"], "db3 is\u{1b}gone");
    let run = history(&server, &["k"]).run_with(["--human"]).expect(0);
    assert!(run.stdout.contains(r#"reason: "db3 is\u{1b}gone""#), "{run:?}");
}

#[test]
fn invalid_times_are_usage_errors() {
    for (args, problem) in [
        (&["--at", "3"][..], "--at \"3\": expected a time"),
        (&["--at", "2999-01-01"], "is in the future"),
        (&["--since", "1h", "--until", "2h"], "ends before it starts"),
        (&["--at", "1h", "--since", "2h"], "cannot be used with"),
    ] {
        let run = bare().args(["history", "k"]).run_with(args).expect(64);
        assert!(run.stderr.contains(problem), "{run:?}");
    }
}
