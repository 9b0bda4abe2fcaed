//! The log and what it adds up to, in memory; and what a node keeps of it on disk, so that it
//! comes back as itself.
//!
//! ```text
//! DATA_DIR/lock                    held while a process uses the directory; not empty if `node` must exist
//! DATA_DIR/node/log.redb           who the node is, its vote, its part of the log, how old that is
//! DATA_DIR/node/journal-N          what was written since the server began, from commit N on
//! DATA_DIR/node/acknowledged       how many commits were acknowledged
//! DATA_DIR/node/snapshot-N         the state that the entries before N have made
//! DATA_DIR/node/regressed          the node has lost acknowledged entries and must not vote
//! DATA_DIR/regressed-NODE-TIME/    the files of such a node, after it has rejoined under a new ID
//! DATA_DIR/ended-IDENTITY/         what a node of an identity that has ended has left
//! ```
//!
//! `node` is made under another name, synced, and renamed: either all of it is there
//! or nothing. One thread writes the log. It takes everything that waits, appends it to the
//! journal as one record with one fsync, and then says so, in order. When the server is stopped, all of
//! it goes into the database, so that an earlier release can open it; one that was killed has left a
//! journal, and only a release that knows it starts from there. Every record carries a checksum, so that
//! damage is named.
//!
//! A damaged last commit looks like one that was cut short, and is dropped. That
//! it had been acknowledged is what `acknowledged` tells: then the directory is
//! refused, as a node that forgets a vote or an entry could break the promise of
//! the whole cluster.
//!
//! Each file's loss is detected through another one: that of a journal file through `acknowledged`, that of
//! `acknowledged` or the snapshot through the log, and that of all of `node` through `lock`. Recovery rewrites
//! the database and the newest journal file, because the page cache may hold data whose fsync failed.

mod checkpoint;
mod contents;
pub(crate) mod data_dir;
mod entries;
pub(crate) mod error;
mod folder;
pub(crate) mod identity;
mod journal;
mod lifetime;
pub(crate) mod log;
pub(crate) mod marker;
mod record;
mod snapshots;
pub(crate) mod state_machine;
pub(crate) mod store;
#[cfg(test)]
pub(crate) mod tests;
mod watermark;
mod writer;
