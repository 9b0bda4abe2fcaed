//! A per-thread read buffer, so that an idle connection needs none.

use std::cell::RefCell;

/// The size of one socket read.
pub(crate) const READ_BYTES: usize = 16 * 1024;

thread_local! {
    /// The data is decoded before the read returns, so all connections of a thread can share this.
    pub(crate) static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES].into());
}
