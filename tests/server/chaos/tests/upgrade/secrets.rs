//! A cluster that is being upgraded settles on a leader, even if the secrets of its members differ.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use ticketing_test_support::{Cluster, Raw, wait_until};

use super::releases::LATEST;
use crate::TIMEOUT;

const TENANTS: &str = "[tenant.shop]\nprefixes = ['shop/']\n\
                       [credential.web]\ntenant = 'shop'\nsecret_file = 'tenant'\nacquire = ['shop/']";

/// It exceeds the time in which the nodes compare their secrets, and the longest pause between two transfers.
const QUIET: Duration = Duration::from_secs(20);

/// Each node's values of the tenant's secret and of the client secret, one for each letter, starting with the leader.
/// All start with `o`. In the first scenario, a rotation has missed the leader.
const SCENARIOS: [&[(&str, &str)]; 6] = [
    &[("o", "o"), ("on", "o"), ("on", "o")],
    &[("n", "o"), ("o", "o"), ("o", "o")],
    &[("on", "o"), ("nx", "o"), ("ox", "o")],
    &[("o", "n"), ("n", "o"), ("n", "n")],
    &[("o", "o"), ("o", "n"), ("o", "x")],
    &[("o", "n"), ("o", "n"), ("o", "o"), ("o", "o"), ("o", "o")],
];

/// The nodes whose index has this parity run the server `earlier`.
fn settles(earlier: &Path, scenario: &[(&str, &str)], parity: usize) {
    let directory = tempfile::tempdir().unwrap();
    let files = |index: usize| directory.path().join(index.to_string());
    let write = |index, (tenant, client): (&str, &str)| {
        for (name, values) in [("tenant", tenant), ("client", client)] {
            let lines = values.chars().map(|value| format!("the-{name}-s3cret-with-value-{value}\n"));
            fs::write(files(index).join(name), lines.collect::<String>()).unwrap();
        }
    };
    let cluster = Cluster::blank_with(scenario.len(), false, |index, node| {
        fs::create_dir(files(index)).unwrap();
        fs::write(files(index).join("tenants.toml"), TENANTS).unwrap();
        write(index, ("o", "o"));
        let node = node.program((index % 2 == parity).then(|| earlier.to_owned()));
        let node = node.admin_secret(&files(index));
        let node = node.arg("--tenants-file").arg(files(index).join("tenants.toml"));
        node.arg("--client-secret-file").arg(files(index).join("client")).args(["--peer-round-trip", "500"])
    });
    let cluster = cluster.initialized();
    let term = || cluster.node(0).metric("ticketing_term").unwrap();
    let (first, leader) = (term(), cluster.leader());
    let mut sessions = Vec::new();
    for (offset, values) in scenario.iter().enumerate() {
        let index = (leader + offset) % scenario.len();
        // The number of sessions is an input of the decision to transfer leadership.
        let open = |_| Raw::open_with(cluster.node(index).addr(), b"the-client-s3cret-with-value-o", false);
        sessions.extend((0..=offset).map(open));
        write(index, *values);
        cluster.node(index).reload();
    }

    let (mut latest, mut changed_at) = (first, Instant::now());
    wait_until("the leader stays", 3 * TIMEOUT, || {
        let current = term();
        // A node can act once on a report that predates the reloads.
        assert!(current <= first + 2.0, "term {current} after {first} in {scenario:?}, parity {parity}");
        if std::mem::replace(&mut latest, current) < current {
            changed_at = Instant::now();
        }
        std::thread::sleep(Duration::from_millis(200));
        changed_at.elapsed() > QUIET
    });
    if scenario == SCENARIOS[0] && leader % 2 != parity {
        assert_ne!(cluster.leader(), leader, "a leader of this release has stayed");
    }
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn leadership_settles_in_a_cluster_mixed_with_the_latest_release() {
    for parity in [0, 1] {
        std::thread::scope(|scope| {
            for scenario in SCENARIOS {
                scope.spawn(move || settles(&LATEST.server(), scenario, parity));
            }
        });
    }
}
