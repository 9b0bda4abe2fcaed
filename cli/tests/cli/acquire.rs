//! `ticketing acquire` and `ticketing release`.

use serde_json::json;
use ticketing_test_support::{Raw, Server, Signal, wait_for_queue};

use crate::common::{CommandRunExt as _, keys, shell, ticketing};

#[test]
fn lock_is_acquired_and_released_by_different_processes() {
    let server = Server::start(&[]);
    let run = ticketing(&server).run_with(["acquire", "k", "--lease", "100"]).expect(0);
    let grant = run.json();
    assert_eq!(keys(&grant), ["domain", "key", "owner", "remaining", "remaining_ms", "token"]);
    assert_eq!((grant["key"].as_str(), grant["domain"].as_str()), (Some("k"), Some(&*"0".repeat(32))));
    let left = grant["remaining_ms"].as_u64().unwrap();
    assert!((60_001..=100_000).contains(&left), "{run:?}");
    assert!(grant["owner"].as_str().unwrap().parse::<u64>().is_ok());
    let token = grant["token"].as_str().unwrap();

    // The lock outlives the process.
    ticketing(&server).run_with(["acquire", "k", "--wait", "0"]).expect(102);
    let wrong_token = (token.parse::<u64>().unwrap() - 1).to_string();
    ticketing(&server).run_with(["release", "k", "--token", &wrong_token]).expect(108);
    ticketing(&server).run_with(["acquire", "k", "--wait", "0"]).expect(102);
    let run = ticketing(&server).run_with(["release", "k", "--token", token]).expect(0);
    assert_eq!(run.json(), json!({ "released": true, "key": "k", "token": token }));
    ticketing(&server).run_with(["release", "k", "--token", token]).expect(108);
}

#[test]
fn script_holds_a_lock_across_steps() {
    let server = Server::start(&[]);
    let script = r#"
        token=$("$TICKETING" acquire k --token-only) || exit
        "$TICKETING" acquire k --wait 0 > /dev/null 2>&1; [ $? = 102 ] || exit
        "$TICKETING" release k --token "$token" --human"#;
    assert_eq!(shell(&server, script).run().expect(0).stdout, "released k\n");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /dev/full")]
fn lock_is_released_if_the_grant_cannot_be_printed() {
    let server = Server::start(&[]);
    let script = r#"{ "$TICKETING" acquire k "$@"; echo $? >&2; } > /dev/full"#;
    for flag in ["--json", "--human", "--token-only"] {
        let run = shell(&server, script).args(["sh", flag]).run();
        assert!(run.stderr.ends_with("\n71\n"), "{run:?}");
        ticketing(&server).run_with(["hold", "k", "--wait", "0", "--", "true"]).expect(0);
    }
}

#[test]
fn token_only_prints_nothing_else() {
    let server = Server::start(&[]);
    let run = ticketing(&server).run_with(["acquire", "k", "--token-only"]).expect(0);
    assert!(run.stdout.trim_end().parse::<u64>().is_ok(), "{run:?}");
    let run = ticketing(&server).run_with(["acquire", "k", "--wait", "0", "--token-only"]).expect(102);
    assert_eq!(run.stdout, "");
}

#[test]
fn human_output_includes_the_release_command() {
    let server = Server::start(&[]);
    let run = ticketing(&server).run_with(["acquire", "k", "--human"]).expect(0);
    let token = run.stdout.lines().find_map(|line| line.trim().strip_prefix("token")).unwrap().trim();
    assert!(run.stdout.contains(&format!("ticketing release k --token {token}")), "{run:?}");
    ticketing(&server).run_with(["release", "k", "--token", token]).expect(0);
}

#[test]
fn tokens_are_json_strings() {
    let server = Server::start(&[]);
    let run = ticketing(&server).run_with(["acquire", "k"]).expect(0);
    let token = run.json()["token"].as_str().unwrap().parse::<u64>().unwrap();
    // A double would round this value, which is why tokens are JSON strings.
    assert!(token > 1 << 53, "{run:?}");
}

#[test]
fn signal_cancels_a_waiting_acquire() {
    let server = Server::start(&[]);
    let mut holder = Raw::open_extended(server.addr());
    holder.acquire("k", 1, 0, 60);
    let (token, _) = holder.expect_granted_until("k", 1);
    let waiting = ticketing(&server).args(["acquire", "k", "--wait", "60"]).start();
    wait_for_queue(&mut holder, "k", 1);
    waiting.signal(Signal::INT);
    let run = waiting.finish().expect(130);
    assert_eq!(run.json()["error"], "interrupted");
    holder.release_held("k", token);
    ticketing(&server).run_with(["acquire", "k", "--wait", "0"]).expect(0);
}
