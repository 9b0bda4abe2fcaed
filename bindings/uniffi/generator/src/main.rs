//! Generates the Swift and Ruby bindings from the metadata in the compiled library.
//!
//! Usage: `ticketing-uniffi-generator LIBRARY OUT`. Run by `cargo xtask bindings` and the gem's `package.rb`.
//! The library must not be stripped.

mod converters;

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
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
    let languages = [("swift", TargetLanguage::Swift), ("ruby", TargetLanguage::Ruby)];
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
    fs::write(Path::new(out).join("swift/Hold.swift"), include_str!("../../swift/Hold.swift"))?;
    converters::check(&Path::new(out).join("swift/Ticketing.swift"))
}
