//! The file `DATA_DIR/node/regressed`, which marks a node whose log has regressed.
//!
//! The peers that noticed the regression forget it when they restart. The mark keeps the node from
//! voting after that. It moves with the node's other files when they are set aside.

use std::fs::File;
use std::io;
use std::path::Path;

use crate::storage::directory::sync;

const NAME: &str = "regressed";

/// Marks the node in `data_dir`. The mark is durable when this returns.
pub(crate) fn mark(data_dir: &Path) -> io::Result<()> {
    let node = data_dir.join("node");
    File::create(node.join(NAME))?.sync_all()?;
    sync(&node)
}

/// Whether the node in `data_dir` is marked.
pub(crate) fn is_marked(data_dir: &Path) -> io::Result<bool> {
    data_dir.join("node").join(NAME).try_exists()
}
