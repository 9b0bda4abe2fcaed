//! openraft's storage conformance suite.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::{clock, open};
use crate::storage::data_dir::DataDir;
use crate::storage::log::Log;
use crate::storage::opened_node::OpenedNode;
use crate::storage::state_machine::StateMachine;
use crate::types::raft::Types;

struct InMemory;

impl StoreBuilder<Types, Log, StateMachine> for InMemory {
    async fn build(&self) -> Result<((), Log, StateMachine), StorageError<Types>> {
        Ok(((), Log::default(), StateMachine::new([1, 2], clock)))
    }
}

struct OnDisk;

impl StoreBuilder<Types, Log, StateMachine, (DataDir, TempDir)> for OnDisk {
    async fn build(&self) -> Result<((DataDir, TempDir), Log, StateMachine), StorageError<Types>> {
        let directory = tempfile::tempdir().unwrap();
        let (dir, OpenedNode { log, state_machine, .. }) = open(directory.path());
        Ok(((dir, directory), log, state_machine))
    }
}

#[tokio::test]
async fn in_memory() {
    Suite::test_all(InMemory).await.unwrap();
}

#[tokio::test]
async fn on_disk() {
    Suite::test_all(OnDisk).await.unwrap();
}
