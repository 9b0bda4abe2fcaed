//! The tenants file and the event log of an earlier release work unchanged.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use ticketing_test_support::{Raw, Reply, Server, Signal};

use super::releases::Release;

const SECRET: &str = "the secret of this test";
const TENANTS: &str = "[tenant.shop]\nprefixes = ['shop/']\nallow_default = true\nmax_held = 1";

/// The first level whose releases have these files.
const FIRST_LEVEL: u8 = 5;

/// The name and the fields of each event.
fn shapes(lines: &str) -> Vec<(Value, BTreeSet<String>)> {
    let events = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    events.map(|it| (it["event"].clone(), it.as_object().unwrap().keys().cloned().collect())).collect()
}

/// Holds a lock up to the tenant's quota, on a server with the files in `directory`. Returns the whole event log.
fn run(program: Option<PathBuf>, directory: &Path) -> String {
    let [tenants, log, data] = ["tenants.toml", "events.jsonl", "data"].map(|it| directory.join(it));
    let builder = Server::builder().admin().admin_secret(directory).secret(SECRET).data_dir(&data);
    let builder = builder.arg("--tenants-file").arg(&tenants).arg("--event-log").arg(&log);
    let mut server = builder.program(program).start();
    let mut client = Raw::open_with(server.addr(), SECRET.as_bytes(), false);
    let token = client.take("shop/first", 1, 250);
    client.acquire("shop/second", 2, 0, 250);
    assert!(matches!(client.read(), Reply::Busy { .. }));
    client.release_held("shop/first", token);
    drop(client);
    server.signal(Signal::TERM);
    assert!(server.wait_exit().success());
    fs::read_to_string(&log).unwrap()
}

/// Writes the files to the directory `files`, with the server of `release`.
pub(super) fn write(release: Release, files: &Path) {
    if release.level >= FIRST_LEVEL {
        let directory = files.join("tenants");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("tenants.toml"), TENANTS).unwrap();
        run(Some(release.server()), &directory);
    }
}

/// Checks that the tenants file in the directory `files` applies, and that its event log continues.
pub(super) fn open(release: Release, files: &Path) {
    if release.level < FIRST_LEVEL {
        return;
    }
    let directory = files.join("tenants");
    let old = fs::read_to_string(directory.join("events.jsonl")).unwrap();
    let all = run(None, &directory);
    let new = all.strip_prefix(&old).expect("the earlier events have changed");
    let holds = |lines| shapes(lines).into_iter().filter(|(_, it)| it.contains("token")).collect::<Vec<_>>();
    assert_eq!((holds(&old).len(), holds(new).len()), (2, 2), "{all}");
    for (old, new) in holds(&old).iter().zip(holds(new)) {
        assert!(old.0 == new.0 && old.1.is_subset(&new.1), "{all}");
    }
}
