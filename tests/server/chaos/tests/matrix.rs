//! Every request against every key state, in a cluster. The expected outcomes are the same as for a
//! standalone server.

use ticketing_chaos::{Cluster, ClusterBuilder};
use ticketing_test_support::{MATRIX_ARGS, play_matrix};

use super::wait_converged;

fn run_matrix(builder: ClusterBuilder) {
    let cluster = MATRIX_ARGS.into_iter().fold(builder.stable_leader(), ClusterBuilder::arg).start();
    for (extension, run) in [(false, "base"), (true, "extended")] {
        let leader = cluster.address(cluster.wait_leader());
        cluster.as_client(|| play_matrix(leader, extension, run));
    }
    wait_converged(&cluster);
}

#[test]
fn full_matrix_in_memory() {
    run_matrix(Cluster::builder());
}

#[test]
fn full_matrix_on_disk() {
    run_matrix(Cluster::builder().durable());
}
