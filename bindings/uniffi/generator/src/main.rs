//! Generates the Kotlin, Swift and Ruby bindings from the metadata in the compiled library.
//!
//! Usage: `ticketing-uniffi-generator LIBRARY OUT`. Run by `cargo xtask bindings` and the gem's `package.rb`.
//! The library must not be stripped.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use camino::Utf8PathBuf;
use uniffi_bindgen::bindings::{GenerateOptions, TargetLanguage, generate_with_bindgen_paths};
use uniffi_bindgen::{BindgenPaths, BindgenPathsLayer};

/// The crate root, which holds `uniffi.toml`. Automatic discovery would add a dozen dependencies.
struct Root(String);

impl BindgenPathsLayer for Root {
    fn get_crate_root(&self, crate_name: &str) -> Option<Utf8PathBuf> {
        (crate_name == "ticketing_uniffi").then(|| self.0.as_str().into())
    }
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, library, out] = args.as_slice() else { bail!("usage: ticketing-uniffi-generator LIBRARY OUT") };
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let root = root.to_str().context("the repository path is not valid UTF-8")?;
    let languages = [
        ("kotlin", TargetLanguage::Kotlin),
        ("swift", TargetLanguage::Swift),
        ("ruby", TargetLanguage::Ruby),
    ];
    for (directory, language) in languages {
        let mut paths = BindgenPaths::default();
        paths.add_layer(Root(root.to_owned()));
        let options = GenerateOptions {
            languages: vec![language],
            source: library.into(),
            out_dir: Path::new(out).join(directory).try_into()?,
            ..GenerateOptions::default()
        };
        generate_with_bindgen_paths(options, paths)
            .with_context(|| format!("cannot generate {directory}"))?;
    }
    patch_coroutine_resumption(&Path::new(out).join("kotlin/ticketing/ticketing_uniffi.kt"))
}

/// Patches the generated Kotlin to resume coroutines on `Dispatchers.IO`.
///
/// By default a coroutine resumes on the thread that wakes it, the client's I/O thread. One without a
/// dispatcher, such as `suspend fun main`, would keep running there, stalling all renewals and possibly
/// preventing the JVM from exiting.
fn patch_coroutine_resumption(kotlin: &Path) -> Result<()> {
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
