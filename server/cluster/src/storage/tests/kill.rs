//! A writing process is killed repeatedly. Every write that was acknowledged to it must be recovered.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use openraft::entry::RaftEntry as _;
use openraft::storage::{
    IOFlushed, RaftLogReader as _, RaftLogStorage as _, RaftSnapshotBuilder as _, RaftStateMachine as _,
};
use openraft::type_config::TypeConfigExt as _;

use super::torn::Rng;
use super::{all, entry, log_id, open, runtime, vote};
use crate::storage::opened_node::OpenedNode;
use crate::types::raft::Types;

const DIRECTORY: &str = "TICKETING_TEST_DIRECTORY";

/// The child process: writes until it is killed, and prints every acknowledgement.
fn write_until_killed(directory: &str) {
    let (_dir, OpenedNode { mut log, mut state_machine, .. }) = open(Path::new(directory));
    let seed = u64::from(std::process::id()) * 0x9e37_79b9;
    let mut rng = Rng(seed);
    let report = |what: &str, index: u64, term: u64| {
        let mut out = std::io::stdout().lock();
        writeln!(out, "\n{what} {index} {term}").unwrap();
        out.flush().unwrap();
    };
    runtime().block_on(async {
        let term = log.read_vote().await.unwrap().map_or(1, |vote| vote.leader_id.term + 1);
        log.save_vote(&vote(term)).await.unwrap();
        report("vote", 0, term);
        let state = log.get_log_state().await.unwrap();
        let mut next = state.last_log_id.map_or(0, |last| last.index + 1);
        loop {
            let mut waiting = Vec::new();
            for _ in 0..1 + rng.below(8) {
                let count = 1 + rng.below(4);
                let (sender, flushed) = Types::oneshot();
                let entries = (next..next + count).map(|index| entry(term, index)).collect::<Vec<_>>();
                log.append(entries, IOFlushed::<Types>::signal(sender)).await.unwrap();
                next += count;
                waiting.push((next, count, flushed));
            }
            for (next, count, flushed) in waiting {
                flushed.await.unwrap().unwrap();
                (next - count..next).for_each(|index| report("entry", index, term));
            }
            let applied = state_machine.latest().applied.map_or(0, |applied| applied.index + 1);
            match rng.below(12) {
                0 if next > applied + 4 => {
                    next -= 1 + rng.below(3);
                    report("cutting", next, term);
                    log.truncate_after(Some(log_id(term, next - 1))).await.unwrap();
                    report("cut", next, term);
                }
                1 if next > applied + 20 => {
                    let entries = log.try_get_log_entries(applied..next - 10).await.unwrap();
                    let last = entries.last().unwrap().log_id();
                    let entries = entries.into_iter().map(|entry| Ok((entry, None)));
                    state_machine.apply(futures_util::stream::iter(entries)).await.unwrap();
                    state_machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
                    log.purge(last).await.unwrap();
                }
                _ => {}
            }
        }
    });
}

/// The acknowledgements that the child has printed, which the recovered state must satisfy.
#[derive(Debug, Default)]
struct Acknowledged {
    vote: u64,
    /// The terms of entries by index.
    entries: BTreeMap<u64, u64>,
    /// Entries from this index on may have been truncated.
    doubtful: Option<u64>,
}

impl Acknowledged {
    fn record(&mut self, line: &str) {
        let mut words = line.split_whitespace();
        let (Some(what), Some(Ok(index)), Some(Ok(term))) =
            (words.next(), words.next().map(str::parse::<u64>), words.next().map(str::parse::<u64>))
        else {
            return;
        };
        match what {
            "vote" => self.vote = term,
            "entry" => drop(self.entries.insert(index, term)),
            "cutting" => self.doubtful = Some(index),
            "cut" => {
                self.entries.split_off(&index);
                self.doubtful = None;
            }
            _ => {}
        }
    }

    /// Checks the recovered state, and adopts it as the baseline for the next round.
    fn check(&mut self, directory: &Path) -> u64 {
        let (_dir, OpenedNode { mut log, mut state_machine, .. }) = open(directory);
        let (entries, vote, state) = runtime().block_on(async {
            (all(&mut log).await, log.read_vote().await.unwrap(), log.get_log_state().await.unwrap())
        });
        let vote = vote.map_or(0, |vote| vote.leader_id.term);
        assert!(vote >= self.vote, "the vote went back from {} to {vote}", self.vote);
        let begin = state.last_purged_log_id.map_or(0, |purged| purged.index + 1);
        let applied = runtime().block_on(state_machine.applied_state()).unwrap().0;
        assert!(applied >= state.last_purged_log_id);
        let there = entries.iter().map(|entry| (entry.index(), *entry.log_id().leader_id));
        let there = there.collect::<BTreeMap<_, _>>();
        let indices = there.keys().copied();
        assert!(indices.eq(begin..begin + there.len() as u64), "a gap");
        for (index, term) in self.entries.range(begin..) {
            let found = there.get(index);
            let may_be_gone = self.doubtful.is_some_and(|from| *index >= from);
            assert!(
                found == Some(term) || (found.is_none() && may_be_gone),
                "entry {index} of term {term}: {found:?}"
            );
        }
        let last = there.keys().next_back().copied().unwrap_or(begin);
        *self = Self { vote, entries: there, doubtful: None };
        last
    }
}

fn start(directory: &Path) -> Child {
    let (_crate, module) = module_path!().split_once("::").unwrap();
    let name = format!("{module}::a_hundred_kills_lose_nothing");
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", &name, "--include-ignored", "--nocapture"]).env(DIRECTORY, directory);
    command.stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn().unwrap()
}

#[test]
fn a_hundred_kills_lose_nothing() {
    if let Ok(directory) = std::env::var(DIRECTORY) {
        return write_until_killed(&directory);
    }
    let directory = tempfile::tempdir().unwrap();
    let mut acknowledged = Acknowledged::default();
    let mut rng = Rng(0xdead_beef);
    let mut last = 0;
    for _ in 0..100 {
        let mut child = start(directory.path());
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let line_count = rng.below(200);
        for _ in 0..line_count {
            acknowledged.record(&lines.next().unwrap().unwrap());
        }
        child.kill().unwrap();
        // Also count the complete lines that the child printed before it was killed.
        lines.map_while(Result::ok).for_each(|line| acknowledged.record(&line));
        child.wait().unwrap();
        last = acknowledged.check(directory.path());
    }
    println!("{last} entries, term {}", acknowledged.vote);
    assert!(last > 500 && acknowledged.vote > 50);
}
