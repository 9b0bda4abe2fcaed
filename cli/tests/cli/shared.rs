//! Shared locks, semaphores and forced releases.

use ticketing_test_support::Server;

use crate::common::{CommandRunExt as _, bare, first_line, ticketing};

#[test]
fn permits_have_a_generation_and_a_slot() {
    let server = Server::builder().admin().start();
    let acquire = |limit| ticketing(&server).run_with(["acquire", "k", "--wait", "0", "--limit", limit]);
    let first = acquire("2").expect(0);
    let generation = first.json()["token"].as_str().unwrap().to_owned();
    let print = ["sh", "-c", "echo $TICKETING_GENERATION $TICKETING_SHARE_SLOT ${TICKETING_SLOT-unset}"];
    let run = ticketing(&server).args(["lock", "k", "--shared", "--"]).run_with(print).expect(0);
    assert_eq!(run.stdout, format!("{generation} 1 unset\n"));

    let second = acquire("3").expect(0).stdout;
    acquire("3").expect(102);
    let renewed = ticketing(&server).run_with(["renew", &second, "--lease", "2m"]).expect(0).json();
    assert_eq!((renewed["generation"].as_str(), renewed["slot"].as_u64()), (Some(&*generation), Some(1)));
    let shown =
        bare().env("TICKETING_ADMIN", server.admin_addr().to_string()).run_with(["show", "k", "--human"]);
    assert!(shown.stdout.contains("2 (limit 2)") && shown.stdout.contains("slot 1"), "{shown:?}");
}

#[test]
fn forced_release_terminates_the_command_with_its_reason() {
    let server = Server::builder().admin().start();
    // No renewal is due before the test times out.
    for line in ["lock a --lease 250", "lock b --lease 250 --keep 1h", "elect c --lease 250 --value v"] {
        let dir = tempfile::tempdir().unwrap();
        let mut command = ticketing(&server);
        command.current_dir(&dir).args(line.split(' '));
        let running =
            command.args(["--json", "--", "sh", "-c", "echo $TICKETING_KEY > key; sleep 600"]).start();
        let key = first_line(&dir.path().join("key"));
        let mut operator = bare();
        operator.env("TICKETING_ADMIN", server.admin_addr().to_string());
        operator.run_with(["release", &key, "--force", "--reason", "a test"]).expect(0);
        let run = running.finish().expect(106);
        assert!(run.stderr.contains(r#""reason":"revoked""#) && run.stderr.contains("by force"), "{run:?}");
    }
}
