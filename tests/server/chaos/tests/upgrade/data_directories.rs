//! This release opens the data directories that earlier releases wrote. All nodes are down during the
//! upgrade, so the state can come only from disk.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use ticketing_chaos::{Cluster, Host, Network};
use ticketing_test_support::{Raw, Reply, Server, Signal, wait_until, wire};

use super::*;
use crate::TIMEOUT;

/// A graceful shutdown and a crash.
const SIGNALS: [Signal; 2] = [Signal::TERM, Signal::KILL];

/// A `--log-memory` small enough that the data directory gets a snapshot as well as a WAL.
const LOG_MEMORY: &str = "4096";

const DEFERRAL: Duration = Duration::from_hours(22);

/// A key whose lease expires. The history files store only such notable holds.
const LAPSED: &str = "lapsed";

/// The state that an earlier release acknowledged.
struct Acknowledged {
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
    waiting: Option<Raw>,
}

impl Acknowledged {
    /// Acquires 300 keys and releases every second one. The highest token belongs to a released lock, so it
    /// cannot be inferred from the held ones. The other features are used twice, so that the first use ends up
    /// in a snapshot, and the second one in the log.
    fn write(release: Release, addr: SocketAddr) -> Self {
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
    fn wait_until_stored(&self, release: Release, data_dir: &Path, status: impl Fn() -> String) {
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
    fn verify_history(&self, release: Release, get: impl Fn(&str) -> String) {
        if release.has_history_files {
            let page: Value = serde_json::from_str(&get(&format!("/history?key={LAPSED}"))).unwrap();
            let hold = &page["holds"][0];
            assert_eq!((&hold["token"], &hold["end"]), (&json!(self.lapsed.to_string()), &json!("expired")));
        }
    }

    fn verify(&self, addr: SocketAddr) {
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

fn open_standalone(release: Release, signal: Signal) {
    let dir = tempfile::tempdir().unwrap();
    let builder = Server::builder().admin().data_dir(dir.path()).args(["--log-memory", LOG_MEMORY]);
    let mut old = builder.clone().program(Some(release.server())).start();
    let state = Acknowledged::write(release, old.addr());
    state.wait_until_stored(release, dir.path(), || old.admin_get("/status").1);
    old.signal(signal);
    assert_eq!(old.wait_exit().success(), signal == Signal::TERM);

    // The second start reads the old data together with what the first one has added.
    builder.start().kill();
    let new = builder.start();
    state.verify_history(release, |path| new.admin_get(path).1);
    state.verify(new.addr());
}

fn open_cluster(release: Release, signal: Signal) {
    let builder = Cluster::builder().durable().arg("--log-memory").arg(LOG_MEMORY);
    // The first release has no setting for the election timeout.
    let builder = if release.level == 1 { builder } else { builder.stable_leader() };
    let mut cluster = release.start(builder);
    let leader = cluster.wait_leader();
    let addr = cluster.address(leader);
    let state = cluster.as_client(|| Acknowledged::write(release, addr));
    let status = || cluster.admin_get(leader, "/status").unwrap().1;
    state.wait_until_stored(release, &cluster.data_dir(leader.0), status);
    for host in cluster.hosts() {
        let node = cluster.node(host);
        if signal == Signal::TERM { node.stop() } else { node.kill() }
    }

    cluster.hosts().for_each(|host| cluster.node(host).restart_with(None));
    cluster.wait_all_voters();
    let addr = cluster.address(cluster.wait_leader());
    state.verify_history(release, |path| cluster.admin_get(leader, path).unwrap().1);
    cluster.as_client(|| state.verify(addr));
    crate::wait_converged(&cluster);
}

macro_rules! data_opens {
    ($($name:ident: $release:expr,)*) => {$(
        #[test]
        #[ignore = "requires the servers of earlier releases"]
        fn $name() {
            for signal in SIGNALS {
                open_standalone($release, signal);
                open_cluster($release, signal);
            }
        }
    )*};
}

data_opens! {
    the_data_of_the_first_0_1_opens: V0_1_FIRST,
    the_data_of_0_1_opens: V0_1,
    the_data_of_the_first_0_2_opens: V0_2_FIRST,
    the_data_of_0_2_opens: V0_2,
    the_data_of_0_4_opens: V0_4,
    the_data_of_0_5_opens: V0_5,
    the_data_of_0_6_opens: V0_6,
    the_data_of_0_7_0_opens: V0_7_0,
    the_data_of_0_7_1_opens: V0_7_1,
    the_data_of_0_7_2_opens: V0_7_2,
    the_data_of_the_latest_release_opens: LATEST,
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn two_releases_cannot_open_one_directory() {
    for [first, second] in [[Some(LATEST.server()), None], [None, Some(LATEST.server())]] {
        let dir = tempfile::tempdir().unwrap();
        let builder = Server::builder().data_dir(dir.path());
        let running = builder.clone().program(first).start();
        let token = Raw::open(running.addr()).take("held", 1, 250);
        let written = || fs::metadata(dir.path().join("node/log.redb")).unwrap().modified().unwrap();
        let before = written();
        // The second attempt finds no lock file, and must be stopped by the lock on the database.
        for _ in 0..2 {
            let (_, log) = builder.clone().program(second.clone()).try_start().map(drop).unwrap_err();
            assert!(log.contains("another process uses this data directory"), "{log}");
            assert_eq!(written(), before, "{second:?} wrote to the open database");
            fs::remove_file(dir.path().join("lock")).unwrap();
        }
        Raw::open(running.addr()).release_held("held", token);
    }
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_released_standalone_server_becomes_a_cluster_and_cannot_return() {
    for (release, signal) in
        [(V0_1_FIRST, Signal::TERM), (V0_1, Signal::TERM), (V0_2_FIRST, Signal::KILL), (LATEST, Signal::TERM)]
    {
        let (first, builder) = (Host(0), Cluster::builder().durable().stable_leader());
        let mut cluster = builder.clone().program(release.server()).start_standalone_on(Network::loopback(3));
        let state = Acknowledged::write(release, cluster.address(first));
        if signal == Signal::KILL {
            cluster.node(first).kill();
        }
        cluster.convert(&builder);
        // The new nodes have the whole state.
        cluster.node(first).stop();
        state.verify(cluster.address(cluster.wait_leader_other_than(first)));

        // A standalone server would be a second quorum in the same domain.
        let standalone = Server::builder().data_dir(&cluster.data_dir(0));
        let reason = if release.level < 6 { "written by a newer ticketing-server" } else { "--cluster" };
        for (program, reason) in [(Some(release.server()), reason), (None, "--cluster")] {
            let (_, log) = standalone.clone().program(program).try_start().map(drop).unwrap_err();
            assert!(log.contains(reason), "{log}");
        }
        cluster.node(first).start();
        crate::wait_converged(&cluster);
    }
}
