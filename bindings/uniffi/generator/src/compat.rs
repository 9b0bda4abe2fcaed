//! A workaround that depends on the source that UniFFI generates. It fails the build if that changes.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

/// Patches the generated Kotlin to resume coroutines on `Dispatchers.IO`.
///
/// By default a coroutine resumes on the thread that wakes it, the client's I/O thread. One without a
/// dispatcher, such as `suspend fun main`, would keep running there, stalling all renewals and possibly
/// preventing the JVM from exiting.
pub(crate) fn patch_coroutine_resumption(kotlin: &Path) -> Result<()> {
    const RESUME: &str = "uniffiContinuationHandleMap.remove(data).resume(pollResult)";
    const DISPATCH: &str =
        "kotlinx.coroutines.Dispatchers.IO.dispatch(kotlin.coroutines.EmptyCoroutineContext)";
    let source = fs::read_to_string(kotlin)?;
    ensure!(
        source.contains(RESUME),
        "UniFFI resumes coroutines in a new way: adapt `patch_coroutine_resumption`"
    );
    Ok(fs::write(kotlin, source.replace(RESUME, &format!("{DISPATCH} {{ {RESUME} }}")))?)
}
