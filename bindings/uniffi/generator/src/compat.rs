//! Workarounds that depend on the source that UniFFI generates. They fail the build if that changes.

use std::collections::BTreeSet;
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

/// Fails if the generated source uses the converter of a type that it does not define.
///
/// UniFFI omits an excluded type, but not the converters of an `Option` or a collection of it, and the result does not
/// compile. Few builds have a Kotlin or Swift compiler, so this check reports it in all of them. `keyword` is the one
/// that defines a converter in the language.
pub(crate) fn check_converters(file: &Path, keyword: &str) -> Result<()> {
    let source = fs::read_to_string(file)?;
    let converters = |prefix: &str| -> BTreeSet<&str> {
        let start = format!("{prefix}FfiConverterType");
        source
            .split(start.as_str())
            .skip(1)
            .filter_map(|rest| rest.split(|it: char| !it.is_alphanumeric()).next())
            .collect()
    };
    let (used, defined) = (converters(""), converters(&format!("{keyword} ")));
    let missing: Vec<_> = used.difference(&defined).collect();
    ensure!(
        missing.is_empty(),
        "{} uses the excluded types {missing:?}: do not export an Option or a collection of them",
        file.display()
    );
    Ok(())
}
