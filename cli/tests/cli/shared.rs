//! Shared locks, semaphores and forced releases.

use ticketing_test_support::{Server, TIMEOUT, wait_until};

use crate::common::{CommandRunExt as _, bare, first_line, ticketing};

#[test]
fn permits_have_a_generation_and_a_slot() {
    let server = Server::builder().admin().start();
    let acquire = |limit| ticketing(&server).run_with(["acquire", "k", "--wait", "0", "--limit", limit]);
    let first = acquire("2").expect(0);
    let generation = first.json()["token"].as_str().unwrap().to_owned();
    let print = ["sh", "-c", "echo $TICKETING_GENERATION $TICKETING_SHARE_SLOT ${TICKETING_SLOT-unset}"];
    let run = ticketing(&server).args(["hold", "k", "--shared", "--"]).run_with(print).expect(0);
    assert_eq!(run.stdout, format!("{generation} 1 unset\n"));

    let second = acquire("3").expect(0).stdout;
    acquire("3").expect(102);
    let renewed = ticketing(&server).run_with(["renew", &second, "--lease", "2m"]).expect(0).json();
    assert_eq!((renewed["generation"].as_str(), renewed["slot"].as_u64()), (Some(&*generation), Some(1)));
}

#[test]
fn operator_sees_the_modes_and_must_choose_a_holder_to_release() {
    let server = Server::builder().admin().start();
    let operator =
        |line: &str| bare().env("TICKETING_ADMIN", server.admin_addr().to_string()).run_with(line.split(' '));
    let [_, second] =
        [(); 2].map(|()| ticketing(&server).run_with(["acquire", "k", "--limit", "2"]).expect(0));
    let reader = ticketing(&server).args(["acquire", "k", "--shared", "--wait", "250"]).start();
    wait_until("the reader is queued", TIMEOUT, || server.metric("ticketing_waiters") == Some(1.0));

    let ambiguous = operator("release k --force --reason test").expect(64);
    assert!(ambiguous.stderr.contains("2 holders") && ambiguous.stderr.contains("--token"), "{ambiguous:?}");
    let listed = operator("ls --human").expect(0).stdout;
    assert!(listed.contains("and 1 more (limit 2)"), "{listed}");
    let shown = operator("show k --human").expect(0).stdout;
    for expected in ["2 (limit 2)", "generation", "slot 1", ", shared, times out in"] {
        assert!(shown.contains(expected), "{shown}");
    }
    operator(&format!(
        "release k --force --reason test --token {}",
        second.json()["token"].as_str().unwrap()
    ))
    .expect(0);
    assert_eq!(reader.finish().expect(0).json()["slot"], 1);
}

#[test]
fn forced_release_terminates_the_command_with_its_reason() {
    let server = Server::builder().admin().start();
    // No renewal is due before the test times out.
    for line in
        ["hold a --lease 250 --keep 0", "hold b --lease 250 --keep 1h", "elect c --lease 250 --value v"]
    {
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
