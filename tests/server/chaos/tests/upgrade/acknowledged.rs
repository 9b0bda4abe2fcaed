//! The locks that a release writes to its data directory, and the checks that a later release has recovered them.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use ticketing_test_support::{Raw, Reply, wait_until, wire};

use super::releases::Release;
use crate::TIMEOUT;

const DEFERRAL: Duration = Duration::from_hours(22);

/// A key whose lease expires. The history files store only such notable holds.
const LAPSED: &str = "lapsed";

/// The state that an earlier release acknowledged.
#[derive(Serialize, Deserialize)]
pub(super) struct Acknowledged {
    domain: String,
    held: Vec<(String, u64)>,
    released: Vec<(String, u64)>,
    /// The keys with two holders, and the generation of their shares.
    shares: Vec<(String, u64)>,
    /// The keys whose holders have declared the key itself as their value.
    values: Vec<(String, u64)>,
    deferrals: Vec<(String, u64)>,
    /// The token of [`LAPSED`].
    lapsed: u64,
    /// The session of the waiters, whose queue entries last only while it is open.
    #[serde(skip)]
    waiting: Option<Raw>,
}

impl Acknowledged {
    /// Acquires 300 keys and releases every second one. The highest token belongs to a released lock, so it
    /// cannot be inferred from the held ones. The other features are used twice, so that the first use ends up
    /// in a snapshot, and the second one in the log.
    pub(super) fn write(release: Release, addr: SocketAddr) -> Self {
        let mut session = Raw::open(addr);
        let mut state = Self {
            domain: domain(&session),
            held: Vec::new(),
            released: Vec::new(),
            shares: Vec::new(),
            values: Vec::new(),
            deferrals: Vec::new(),
            lapsed: session.take(LAPSED, 1, 1),
            waiting: (release.level >= 2).then(|| Raw::open_keeping_places(addr)),
        };
        assert_ne!(state.domain, "0".repeat(32), "a data directory has its own fencing domain");
        for owner in 0..300 {
            if owner == 0 || owner == 298 {
                state.use_features(release, addr, owner);
            }
            let key = format!("key-{owner}");
            let token = session.take(&key, owner, 250);
            if owner % 2 == 0 {
                state.held.push((key, token));
            } else {
                session.release_held(&key, token);
                state.released.push((key, token));
            }
        }
        state
    }

    /// Stores a renewal, a waiter, shares, a value and a deferral, as far as the release supports them.
    fn use_features(&mut self, release: Release, addr: SocketAddr, id: u64) {
        let Some(waiting) = &mut self.waiting else { return };
        let key = format!("renewed-{id}");
        let (token, mut session) = (Raw::open(addr).take(&key, 1, 100), Raw::open_renewing(addr));
        // A new cluster enables its features shortly after its first election.
        wait_until("a renewal", TIMEOUT, || {
            session.send(wire::renew(&key, token, 250));
            matches!(session.read(), Reply::Renewed { ends_ms: 1.., .. })
        });
        waiting.send(wire::acquire(&key, 2, 250, 250));
        self.held.push((key, token));
        if release.level >= 4 {
            let (key, mut session) = (format!("shared-{id}"), Raw::open_with_all_extensions(addr));
            let generations = [1, 2].map(|owner| share(&mut session, &key, owner).0);
            self.shares.push((key, generations[0]));

            let key = format!("leader-{id}");
            let token = Raw::open(addr).take(&key, 1, 250);
            session.send(wire::declare(&key, token, &key));
            session.expect(&Reply::Declared { token, key: key.clone().into() });
            self.values.push((key, token));
        }
        if release.level >= 6 {
            let key = format!("daily-{id}");
            let token = Raw::open_deferring(addr).take_and_defer(&key, DEFERRAL);
            self.deferrals.push((key, token));
        }
    }

    /// Waits for the data that the release writes after its responses. `status` returns the body of `/status`.
    pub(super) fn wait_until_stored(&self, release: Release, data_dir: &Path, status: impl Fn() -> String) {
        if self.waiting.is_some() {
            wait_until("the queue entries are in the log", TIMEOUT, || {
                serde_json::from_str::<Value>(&status()).unwrap()["waiters"]["in_log"] == 2
            });
        }
        let has_expiry = |file: fs::DirEntry| {
            fs::read_to_string(file.path()).is_ok_and(|text| text.contains(r#""expired""#))
        };
        wait_until("the history is on disk", TIMEOUT, || {
            !release.has_history_files
                || fs::read_dir(data_dir.join("history")).into_iter().flatten().flatten().any(has_expiry)
        });
    }

    /// `get` returns the body of an admin route, from the server that was the leader.
    pub(super) fn verify_history(&self, release: Release, get: impl Fn(&str) -> String) {
        if release.has_history_files {
            let page: Value = serde_json::from_str(&get(&format!("/history?key={LAPSED}"))).unwrap();
            let hold = &page["holds"][0];
            assert_eq!((&hold["token"], &hold["end"]), (&json!(self.lapsed.to_string()), &json!("expired")));
        }
    }

    pub(super) fn verify(&self, addr: SocketAddr) {
        let mut session = Raw::open(addr);
        assert_eq!(domain(&session), self.domain);
        let highest = self.released.last().unwrap().1;
        for (key, _) in &self.released {
            let token = session.take(key, 1000, 250);
            assert!(token > highest, "token {token} after {highest}");
        }
        for (key, _) in [&self.held, &self.shares, &self.values, &self.deferrals].into_iter().flatten() {
            session.acquire(key, 1000, 0, 250);
            session.expect(&Reply::timed_out(1000, key));
        }
        for (key, token) in &self.held {
            session.release_held(key, *token);
        }

        let mut session = Raw::open_with_all_extensions(addr);
        for (key, generation) in &self.shares {
            assert_eq!(share(&mut session, key, 3), (*generation, 2), "the third holder of {key}");
        }
        for (key, leader) in &self.values {
            session.send(wire::observe(key, 1, 0, 0));
            let Reply::Observed { token, value, .. } = session.read() else {
                panic!("{key} is not observed")
            };
            assert_eq!((token, value.as_ref()), (*leader, Some(key)));
        }

        let mut session = Raw::open_deferring(addr);
        for (key, token) in &self.deferrals {
            // The first deferral of a grant stands, so this only queries the remaining time.
            session.send(wire::defer_release(key, *token, 1));
            let Reply::ReleaseDeferred { delay_ms, .. } = session.read() else { panic!("{key} is not held") };
            let error = Duration::from_millis(delay_ms).abs_diff(DEFERRAL);
            assert!(error < Duration::from_mins(10), "{key} is released in {delay_ms} ms");
        }
        // The features of this release work, whatever the level of the data was.
        session.take_and_defer("new", DEFERRAL);
    }
}

/// Acquires one of three shares, and returns its generation and slot.
fn share(session: &mut Raw, key: &str, owner: u64) -> (u64, u16) {
    session.send(wire::acquire_with_limit(key, owner, 0, 250, 3));
    match session.read() {
        Reply::ShareGranted { generation, slot, .. } => (generation, slot),
        other => panic!("expected a share, got {other:?}"),
    }
}

fn domain(session: &Raw) -> String {
    let (_, rest) = session.greeting().split_once(";domain=").unwrap();
    rest.split([';', ' ']).next().unwrap().to_owned()
}
