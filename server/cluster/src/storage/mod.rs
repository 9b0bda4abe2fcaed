//! The Raft log and state machine, and the files from which a durable node recovers them.
//!
//! ```text
//! DATA_DIR/lock                    held while a process uses the directory; not empty if `node` must exist
//! DATA_DIR/node/log.redb           checkpoint: identity, vote, log entries and their ages
//! DATA_DIR/node/journal-N          write-ahead log (WAL) since the checkpoint, from commit N on
//! DATA_DIR/node/acknowledged       watermark: the number of acknowledged commits
//! DATA_DIR/node/snapshot-N         the state after applying all entries before N
//! DATA_DIR/node/regressed          the node has lost acknowledged entries and must not vote
//! DATA_DIR/token-floor             an upper bound of the tokens of the clusters that were replaced
//! DATA_DIR/regressed-NODE-TIME/    the files of such a node, after it has rejoined under a new ID
//! DATA_DIR/ended-IDENTITY/         the files of a node whose cluster was lost and replaced
//! ```
//!
//! `node` is created atomically: it is written under another name, synced and renamed. A single
//! thread writes the log with group commit. It appends all pending writes to the WAL as one record,
//! calls fsync once, and then acknowledges them in order. A restart replays the WAL, also after a graceful
//! shutdown. Every record has a checksum, so corruption is reported with its location.
//!
//! A corrupt final commit is indistinguishable from a torn write and is discarded. If the watermark
//! shows that it had been acknowledged, the directory is rejected, because a node that forgets a
//! vote or an entry can violate Raft's safety for the whole cluster.
//!
//! The loss of each file is detected through another one: a WAL file through `acknowledged`,
//! `acknowledged` or the snapshot through the log, and all of `node` through `lock`.
//!
//! # Recovery
//!
//! Once it has checked that no running member is too old, a starting node:
//!
//! 1. Locks the data directory. Without `node`, it starts uninitialized, unless `lock` records that
//!    a node existed.
//! 2. Reads the checkpoint, and replays the WAL.
//! 3. Rewrites the checkpoint and the newest WAL file, because the page cache may hold data whose
//!    fsync failed. A checkpoint that an earlier release has left large is compacted.
//! 4. Loads the snapshot, and computes the age of its leases and log entries. Downtime that cannot
//!    be measured is not counted, so no lease expires early.
//! 5. Queries its peers to detect a log regression, and then starts Raft, which applies the
//!    committed entries.

mod checkpoint;
mod contents;
pub(crate) mod data_dir;
mod directory;
mod entries;
pub(crate) mod error;
mod format;
pub(crate) mod identity;
mod lifetime;
pub(crate) mod log;
pub(crate) mod marker;
pub(crate) mod opened_node;
mod presence;
mod record;
mod snapshots;
pub(crate) mod state_machine;
pub(crate) mod store;
#[cfg(test)]
pub(crate) mod tests;
mod token_floor;
mod wal;
mod watermark;
mod writer;
