//! A full disk. The server stops with an error, and recovers all acknowledged writes once space is available.

use std::path::Path;
use std::process::Command;

use ticketing_cluster::Stage;
use ticketing_engine::{BatchOutcome, Effect};

use crate::harness::{Node, grant, outcome_of};

const DIRECTORY: &str = "TICKETING_TEST_DIRECTORY";

/// The child process: a standalone server that writes until the disk is full, and prints each applied grant.
fn write_until_full(directory: &str) {
    let node = Node::standalone(Path::new(directory)).unwrap();
    let epoch = node.wait_for_epoch();
    let mut token = node.cluster.replica().unwrap().progress().first_token;
    let long = [b'k'; 200];
    for seq in 1.. {
        let mut effects = Vec::new();
        for _ in 0..500 {
            effects.push(grant(&long, token));
            effects.push(Effect::Release { key: &long, token });
            token += 1;
        }
        let key = token.to_string();
        effects.push(grant(key.as_bytes(), token));
        if outcome_of(&node.propose(epoch, seq, &effects)) != BatchOutcome::Applied {
            break;
        }
        println!("\ngranted {token}");
        token += 1;
    }
    node.runtime.as_ref().unwrap().block_on(node.cluster.ended());
    assert_eq!(node.stage(), Stage::Broken);
    println!("\nended");
}

#[test]
#[cfg(unix)]
fn nothing_that_was_acknowledged_is_lost() {
    if let Ok(directory) = std::env::var(DIRECTORY) {
        return write_until_full(&directory);
    }
    let directory = tempfile::tempdir().unwrap();
    // Limit the child's files to a few megabytes. A write beyond that fails, as on a full disk.
    let limited = "trap '' XFSZ; ulimit -f 16000; exec \"$0\" \"$@\"";
    let mut command = Command::new("sh");
    command.args(["-c", limited]).arg(std::env::current_exe().unwrap());
    command.args([
        "--exact",
        "full::nothing_that_was_acknowledged_is_lost",
        "--include-ignored",
        "--nocapture",
    ]);
    let output = command.env(DIRECTORY, directory.path()).output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains("\nended"), "{stdout}");
    let granted = stdout.lines().filter_map(|line| line.strip_prefix("granted ")).collect::<Vec<_>>();
    assert!(granted.len() > 5, "{stdout}");
    let node = Node::standalone(directory.path()).unwrap();
    node.wait_for_epoch();
    let replica = node.cluster.replica().unwrap();
    for token in &granted {
        assert!(replica.table().get(token.as_bytes()).is_some(), "the grant of {token} is lost");
    }
    // The grant that was in flight may or may not have been persisted.
    assert!(replica.table().held() <= granted.len() + 1);
}
