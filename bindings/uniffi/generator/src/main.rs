//! Makes the sources of other languages out of the compiled library, which carries their
//! description: `ticketing-uniffi-generator LIBRARY OUT`. Run by `cargo xtask bindings`.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use camino::Utf8PathBuf;
use uniffi_bindgen::bindings::{GenerateOptions, TargetLanguage, generate_with_bindgen_paths};
use uniffi_bindgen::{BindgenPaths, BindgenPathsLayer};

/// Where the settings of the crate are. What looks them up by itself costs a dozen crates.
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
    let root = root.to_str().context("the path of the repository is no text")?;
    let languages = [
        ("kotlin", TargetLanguage::Kotlin),
        ("swift", TargetLanguage::Swift),
        ("ruby", TargetLanguage::Ruby),
    ];
    for (folder, language) in languages {
        let mut paths = BindgenPaths::default();
        paths.add_layer(Root(root.to_owned()));
        let options = GenerateOptions {
            languages: vec![language],
            source: library.into(),
            out_dir: Path::new(out).join(folder).try_into()?,
            ..GenerateOptions::default()
        };
        generate_with_bindgen_paths(options, paths).with_context(|| format!("{folder} was not generated"))?;
    }
    resume_elsewhere(&Path::new(out).join("kotlin/ticketing/ticketing_uniffi.kt"))
}

/// The generated Kotlin resumes a coroutine on the thread that wakes it, which is the broker's. One without
/// a dispatcher, such as `suspend fun main`, would go on there: it would hold up all renewals, and could
/// keep the JVM from ending.
fn resume_elsewhere(kotlin: &Path) -> Result<()> {
    const RESUME: &str = "uniffiContinuationHandleMap.remove(data).resume(pollResult)";
    const ELSEWHERE: &str =
        "kotlinx.coroutines.Dispatchers.IO.dispatch(kotlin.coroutines.EmptyCoroutineContext)";
    let source = fs::read_to_string(kotlin)?;
    ensure!(source.contains(RESUME), "UniFFI resumes coroutines in a new way: adapt `resume_elsewhere`");
    Ok(fs::write(kotlin, source.replace(RESUME, &format!("{ELSEWHERE} {{ {RESUME} }}")))?)
}
