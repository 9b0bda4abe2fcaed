//! Cargo warns of a build dependency that no build script uses. `workspace-features` in the manifest explains this one.

#[cfg(feature = "workspace-features")]
use syn as _;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
