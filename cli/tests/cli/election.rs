//! `ticketing elect` and `ticketing leader`.

use std::fs;

use serde_json::{Value, json};
use ticketing_test_support::{Cluster, Server, Signal, TIMEOUT, wait_until};

use crate::common::{CommandRunExt as _, bare, first_line, shell};

#[test]
fn candidates_keep_their_order_across_a_failover() {
    let mut cluster = Cluster::steady(3, false);
    let (dir, servers) = (tempfile::tempdir().unwrap(), cluster.clients());
    let ticketing = || {
        let mut command = bare();
        command.env("TICKETING_SERVERS", &servers).current_dir(&dir);
        command
    };
    let status = || ticketing().run_with(["leader", "e"]);
    assert_eq!(
        status().expect(108).json(),
        json!({"key": "e", "value": null, "token": null, "holders": 0, "waiters": 0})
    );
    let log = dir.path().join("watched");
    let _watch = ticketing().args(["leader", "e", "--watch"]).stdout(fs::File::create(&log).unwrap()).start();
    let watched = |value: Value| {
        wait_until("the watch reports the leader", TIMEOUT, || {
            let text = fs::read_to_string(&log).unwrap();
            let last = text.lines().last().and_then(|line| serde_json::from_str::<Value>(line).ok());
            last.is_some_and(|last| last["value"] == value)
        });
    };

    let candidates = [("a", 0), ("b", 1), ("c", 2)].map(|(value, waiters)| {
        let script = format!("echo $TICKETING_TOKEN > {value}; exec sleep 600");
        let running = ticketing()
            .args(["elect", "e", "--value", value, "--lease", "60", "--", "sh", "-c", &script])
            .start();
        wait_until("the candidate is queued", TIMEOUT, || {
            let status = status().json();
            status["value"] == "a" && status["waiters"] == waiters
        });
        (value, running)
    });
    ticketing().run_with(["elect", "e", "--value", "d", "--wait", "0", "--", "true"]).expect(102);
    // Queue entries are replicated within 100 ms.
    std::thread::sleep(std::time::Duration::from_millis(300));
    cluster.kill(cluster.leader());

    let mut previous = 0;
    for (value, running) in candidates {
        let token: u64 = first_line(&dir.path().join(value)).parse().unwrap();
        assert!(token > previous);
        previous = token;
        watched(value.into());
        wait_until("a new cluster leader responds", TIMEOUT, || status().code == 0);
        running.signal(Signal::TERM);
        running.finish().expect(143);
    }
    watched(Value::Null);
}

#[test]
fn watch_exits_with_its_reader() {
    let server = Server::start(&[]);
    let run = shell(&server, r#"{ "$TICKETING" leader e --watch; echo $? >&2; } | head -n 1"#).run();
    assert_eq!((&run.json()["key"], &*run.stderr), (&json!("e"), "0\n"));
}
