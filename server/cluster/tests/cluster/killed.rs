//! All nodes of a cluster are repeatedly killed with SIGKILL under load. Every acknowledged batch
//! must be recovered.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use ticketing_cluster::Slots;
use ticketing_engine::{BatchOutcome, Effect};

use crate::harness::{Harness, free_slots, grant, outcome_of};

const DIRECTORY: &str = "TICKETING_TEST_DIRECTORY";
const SLOTS: &str = "TICKETING_TEST_SLOTS";

/// The number of batches in flight.
const WINDOW: u64 = 20;

/// The child process: runs three nodes, and prints each release before proposing it and each applied batch.
fn run_until_killed(directory: &str) {
    let slots = std::env::var(SLOTS).unwrap().parse::<Slots>().unwrap();
    let harness = Harness::found(slots, Path::new(directory));
    // This succeeds only in the first run.
    let _ = harness.init(false);
    let report = |what: &str, token: u64| {
        let mut out = std::io::stdout().lock();
        writeln!(out, "\n{what} {token}").unwrap();
        out.flush().unwrap();
    };
    loop {
        let (leader, epoch) = harness.leader();
        let node = harness.node(leader);
        let replica = node.cluster.replica().unwrap();
        let progress = replica.progress();
        let next = progress.first_token.max(replica.table().next_token());
        let (mut seq, mut held) = (progress.batches, Vec::new());
        // Until the epoch ends.
        'epoch: for window in 0.. {
            let mut pending = Vec::new();
            let first = next + window * WINDOW;
            for token in first..first + WINDOW {
                seq += 1;
                let key = token.to_string();
                pending.push(("granted", token, node.propose(epoch, seq, &[grant(key.as_bytes(), token)])));
                if token % 3 == 0
                    && let Some(token) = held.pop()
                {
                    seq += 1;
                    report("releasing", token);
                    let key = token.to_string();
                    let release = Effect::Release { key: key.as_bytes(), token };
                    pending.push(("released", token, node.propose(epoch, seq, &[release])));
                }
            }
            for (what, token, pending) in pending {
                if outcome_of(&pending) != BatchOutcome::Applied {
                    break 'epoch;
                }
                report(what, token);
                if what == "granted" {
                    held.push(token);
                }
            }
        }
    }
}

/// The child's output. Each key is the decimal token of its only grant.
#[derive(Debug, Default)]
struct Acknowledged {
    granted: BTreeSet<u64>,
    released: BTreeSet<u64>,
    releasing: BTreeSet<u64>,
}

impl Acknowledged {
    fn record(&mut self, line: &str) {
        let Some((what, Ok(token))) = line.split_once(' ').map(|(what, token)| (what, token.parse())) else {
            return;
        };
        let _ = match what {
            "granted" => self.granted.insert(token),
            "released" => self.released.insert(token),
            "releasing" => self.releasing.insert(token),
            _ => false,
        };
    }

    fn check(&self, harness: &Harness) {
        for node in harness.up() {
            let replica = node.cluster.replica().unwrap();
            let held = replica.table().locks().map(|held| (held.key.to_vec(), held.token));
            let held = held.collect::<BTreeMap<_, _>>();
            for token in &self.granted {
                let found = held.get(token.to_string().as_bytes());
                match found {
                    Some(found) => assert!(found == token && !self.released.contains(token), "{token}"),
                    None => assert!(self.releasing.contains(token), "the grant of {token} is lost"),
                }
            }
            assert!(self.granted.last().is_none_or(|last| *last < replica.table().next_token()));
        }
    }
}

fn start(directory: &Path, slots: &Slots) -> Child {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([
        "--exact",
        "killed::nothing_that_was_acknowledged_is_lost",
        "--include-ignored",
        "--nocapture",
    ]);
    command.env(DIRECTORY, directory).env(SLOTS, slots.to_string());
    command.stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn().unwrap()
}

#[test]
#[ignore = "slow: kills and recovers a three-node cluster eight times"]
fn nothing_that_was_acknowledged_is_lost() {
    if let Ok(directory) = std::env::var(DIRECTORY) {
        return run_until_killed(&directory);
    }
    let directory = tempfile::tempdir().unwrap();
    let (slots, listeners) = free_slots(3);
    drop(listeners);
    let mut acknowledged = Acknowledged::default();
    let mut identity = None;
    for kill in 0..8 {
        let mut child = start(directory.path(), &slots);
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let enough = acknowledged.granted.len() + 30 + 37 * kill;
        while acknowledged.granted.len() < enough {
            acknowledged.record(&lines.next().unwrap().unwrap());
        }
        child.kill().unwrap();
        // Also count the lines that the child printed before it was killed.
        lines.map_while(Result::ok).for_each(|line| acknowledged.record(&line));
        child.wait().unwrap();
        let harness = Harness::found(slots.clone(), directory.path());
        harness.leader();
        let status = harness.wait_for_agreement();
        assert_eq!(status.voters.iter().map(|voter| voter.node).collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(*identity.get_or_insert(status.identity.clone()), status.identity);
        acknowledged.check(&harness);
    }
    println!("{} grants, {} releases", acknowledged.granted.len(), acknowledged.released.len());
    assert!(acknowledged.released.len() > 50);
}
