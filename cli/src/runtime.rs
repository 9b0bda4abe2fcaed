//! The async runtime.

use tokio::runtime::{Builder, Runtime};

use crate::output::failure::Failure;

/// Creates a single-threaded runtime, which is enough for one caller.
pub(crate) fn runtime() -> Result<Runtime, Failure> {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::system("cannot start the async runtime", error))
}
