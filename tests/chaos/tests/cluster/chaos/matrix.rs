//! Every request against every state of its key, where a majority must have it before it
//! is answered. The table is the one that a server in single mode obeys.

use ticketing_chaos::{Cluster, ClusterBuilder};
use ticketing_test_support::{MATRIX_ARGS, play_matrix};

use super::same_state;

fn whole_table(builder: ClusterBuilder) {
    let cluster = MATRIX_ARGS.into_iter().fold(builder.patient(), ClusterBuilder::arg).start();
    for (extension, run) in [(false, "base"), (true, "extended")] {
        let leader = cluster.address(cluster.wait_leader());
        cluster.as_client(|| play_matrix(leader, extension, run));
    }
    same_state(&cluster);
}

#[test]
fn full_matrix_in_memory() {
    whole_table(Cluster::builder());
}

#[test]
fn full_matrix_on_disk() {
    whole_table(Cluster::builder().durable());
}
