//! The lock history and the event log.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;
use ticketing_test_support::{
    Cluster, Raw, Server, ServerBuilder, Signal, TIMEOUT, binary, wait_until, wire,
};

fn with_event_log() -> (TempDir, PathBuf, ServerBuilder) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("events.jsonl");
    (directory, path.clone(), Server::builder().admin().arg("--event-log").arg(path))
}

fn events(path: &Path) -> Vec<Value> {
    fs::read_to_string(path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn stop(server: &mut Server) {
    server.signal(Signal::TERM);
    assert!(server.wait_exit().success());
}

#[test]
fn a_new_leader_reports_inherited_holds_and_its_gap() {
    let mut cluster = Cluster::steady(3, false);
    let leader = cluster.leader();
    let token = Raw::open(cluster.node(leader).addr()).take("k", 1, 250);
    let history = |node: &Server| serde_json::from_str::<Value>(&node.admin_get("/history?key=k").1).unwrap();
    let at_follower = history(cluster.node((leader + 1) % 3));
    assert_eq!(at_follower["gaps"].as_array().unwrap().last().unwrap()["to_ms"], Value::Null);
    cluster.kill(leader);
    let leader = cluster.node(cluster.leader());
    let mut client = Raw::open(leader.addr());
    client.release_held("k", token);
    client.acquire_and_release("k");

    let (page, address) = (history(leader), client.tcp().local_addr().unwrap().to_string());
    let (own, inherited, gap) = (&page["holds"][0], &page["holds"][1], &page["gaps"][0]);
    assert!(own["client"] == address && own["wait_ms"] == 0 && own["released_by"].is_null(), "{page}");
    assert!(inherited["inherited"] == true && inherited["wait_ms"].is_null(), "{page}");
    assert_eq!([&inherited["token"], &inherited["released_by"]["client"]], [&token.to_string(), &address]);
    assert!(
        gap["reason"] == "not_leader"
            && gap["to_ms"].as_u64().unwrap() <= own["granted_at_ms"].as_u64().unwrap()
    );
}

#[test]
fn the_event_log_has_the_selected_keys_and_is_complete_after_a_shutdown() {
    let (_directory, path, server) = with_event_log();
    // The last line of an earlier process lacks its line feed.
    fs::write(&path, r#"{"event":"old"}"#).unwrap();
    let mut server = server.args(["--event-log-prefix", "a/, b/", "--history", "0"]).start();
    let mut leader = Raw::open_with_all_extensions(server.addr());
    leader.acquire("a/leader", 1, 0, 200);
    let (token, _) = leader.expect_granted_until("a/leader", 1);
    leader.send(wire::declare("a/leader", token, "host:80"));
    leader.read();
    drop(leader);
    for key in ["c/k", "b/k"] {
        Raw::open(server.addr()).acquire_and_release(key);
    }
    stop(&mut server);
    let events = events(&path);
    let names = events.iter().map(|event| &event["event"]).collect::<Vec<_>>();
    assert_eq!(names, ["old", "recording_started", "granted", "declared", "granted", "released"]);
    assert_eq!(
        [&events[3]["value"], &events[3]["token"], &events[5]["key"]],
        ["host:80", &token.to_string(), "b/k"]
    );
}

#[test]
fn the_event_log_has_the_documented_mode() {
    let (_directory, path, server) = with_event_log();
    let _server = server.start();
    let mode = fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let manual = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operations/routine.md");
    assert!(fs::read_to_string(manual).unwrap().contains(&format!("mode 0{mode:o}")), "{mode:o}");
}

#[test]
fn rotation_loses_no_event() {
    let (_directory, path, server) = with_event_log();
    let (mut server, mut holds) = (server.start(), 0);
    fs::rename(&path, path.with_extension("1")).unwrap();
    wait_until("the log is reopened", TIMEOUT, || {
        Raw::open(server.addr()).acquire_and_release("k");
        holds += 1;
        path.exists()
    });
    stop(&mut server);
    assert_eq!(events(&path.with_extension("1")).len() + events(&path).len(), 1 + 2 * holds);
}

#[test]
fn a_full_file_is_reported_and_resumes_without_a_torn_line() {
    let (_directory, path, server) = with_event_log();
    let mut server = server.file_kib(64).start();
    let mut client = Raw::open(server.addr());
    (0..150).for_each(|_| client.acquire_and_release("k".repeat(128)));
    drop(client);
    server.wait_log("cannot write the event log");
    fs::rename(&path, path.with_extension("1")).unwrap();
    wait_until("the log resumes", TIMEOUT, || {
        server.metric("ticketing_event_log_written_total") == Some(301.0)
    });
    stop(&mut server);
    assert_eq!(events(&path.with_extension("1")).len() + events(&path).len(), 301);
}

#[test]
fn a_stalled_pipe_is_reported_before_any_drop_and_blocks_neither_grants_nor_shutdown() {
    let (_directory, path, server) = with_event_log();
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    let mut server = server.start();
    let mut client = Raw::open(server.addr());
    client.acquire_and_release("early");
    server.wait_log("the pipe has no reader");
    let mut lines = BufReader::new(File::open(&path).unwrap()).lines();
    assert!(lines.nth(2).unwrap().unwrap().contains(r#""event":"released","key":"early""#));

    // Over 1 MiB, which fills a pipe with any page size.
    (0..700).for_each(|_| client.acquire_and_release("\u{1}".repeat(128)));
    drop(client);
    wait_until("the stall is reported", TIMEOUT, || {
        server.admin_get("/status").1.contains("The event log is stalled")
            && server.metric("ticketing_event_log_stalled") == Some(1.0)
    });
    assert_eq!(server.metric("ticketing_event_log_dropped_total"), Some(0.0));
    stop(&mut server);
    server.wait_log("event log is incomplete at shutdown");
}

#[test]
fn bad_settings_prevent_startup() {
    let (_directory, path, server) = with_event_log();
    let (_, log) = server.args(["--event-log-prefix", "a/*,b/"]).try_start().unwrap_err();
    assert!(log.contains("wildcard"), "{log}");
    for (flag, value, cause) in [
        ("--event-log", path.join("file").to_str().unwrap(), "file: cannot open"),
        ("--event-log-prefix", "a/", "needs --event-log"),
        ("--event-log", "-", "not `-`"),
        ("--history", "1000001", "at most 1000000"),
    ] {
        let (_, log) = Server::builder().args([flag, value]).try_start().unwrap_err();
        assert!(log.contains(cause), "{log}");
    }
}

/// The page of `key` for the whole cluster, with more parameters.
fn cluster_history(node: &Server, key: &str, more: &str) -> Value {
    serde_json::from_str(&node.admin_get(&format!("/history?cluster=true&key={key}{more}")).1).unwrap()
}

/// Whether a line of the history files contains `text`.
fn is_saved(data_dir: &Path, text: &str) -> bool {
    let files = fs::read_dir(data_dir.join("history")).into_iter().flatten().flatten();
    files.filter_map(|file| fs::read_to_string(file.path()).ok()).any(|lines| lines.contains(text))
}

#[test]
fn notable_holds_and_current_holders_survive_a_crash_and_corrupt_files_only_leave_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    let builder = Server::builder().admin().data_dir(directory.path());
    let server = builder.start();
    let mut client = Raw::open(server.addr());
    let address = client.tcp().local_addr().unwrap().to_string();
    client.take("crashed", 1, 1);
    client.take("current", 2, 250);
    wait_until("the holds are saved", TIMEOUT, || {
        is_saved(directory.path(), "expired") && is_saved(directory.path(), "current")
    });
    let granted_at = cluster_history(&server, "crashed", "")["holds"][0]["granted_at_ms"].as_u64().unwrap();
    server.kill();

    let mut server = builder.start();
    let at = |ms: u64| format!("&since_ms={ms}&until_ms={ms}");
    for (key, at, end) in [("crashed", at(granted_at + 500), "expired"), ("current", at(u64::MAX), "held")] {
        let page = cluster_history(&server, key, &at);
        assert!(page["holds"][0]["client"] == address && page["holds"][0]["end"] == end, "{page}");
    }
    assert_eq!(cluster_history(&server, "crashed", &at(granted_at - 500))["holds"], json!([]));
    drop(client);
    stop(&mut server);

    for file in fs::read_dir(directory.path().join("history")).unwrap() {
        fs::write(file.unwrap().path(), [0xff; 100]).unwrap();
    }
    let page = cluster_history(&builder.start(), "crashed", &at(granted_at + 500));
    assert!(page["holds"] == json!([]) && page["gaps"][0]["to_ms"].as_u64() > Some(granted_at), "{page}");
}

#[test]
fn a_hung_write_of_the_history_blocks_neither_grants_nor_queries_nor_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    let history = directory.path().join("history");
    fs::create_dir(&history).unwrap();
    // Opening a pipe without a reader never returns.
    assert!(Command::new("mkfifo").arg(history.join("manifest.new")).status().unwrap().success());
    let mut server = Server::builder().admin().data_dir(directory.path()).start();
    Raw::open(server.addr()).take("k", 1, 1);
    wait_until("the hold has expired", TIMEOUT, || {
        cluster_history(&server, "k", "")["holds"][0]["end"] == "expired"
    });
    Raw::open(server.addr()).acquire_and_release("k");
    stop(&mut server);
    server.wait_log("history files are incomplete at shutdown");
}

#[test]
fn standard_output_can_be_a_socket() {
    let (output, reader) = UnixStream::pair().unwrap();
    let mut server = Command::new(binary("ticketing-server", "ticketing-server"));
    server
        .args(["--in-memory", "--listen", "127.0.0.1:0", "--event-log", "/dev/stdout"])
        .stderr(Stdio::null());
    let mut child = server.stdout(OwnedFd::from(output)).spawn().unwrap();
    drop(server);
    reader.set_read_timeout(Some(TIMEOUT)).unwrap();
    let has_event =
        BufReader::new(reader).lines().map_while(Result::ok).any(|it| it.contains("recording_started"));
    child.kill().and_then(|()| child.wait()).unwrap();
    assert!(has_event);
}
