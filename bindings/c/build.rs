//! Linker flags for the shared library.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").as_deref() == Ok("linux") {
        // The number must match TICKETING_ABI_VERSION, or programs linked against the installed
        // library fail to load it.
        println!("cargo:rustc-cdylib-link-arg=-Wl,-soname,libticketing.so.1");
        // Each client runs a background thread, so `dlclose` must not unload the code.
        println!("cargo:rustc-cdylib-link-arg=-Wl,-z,nodelete");
    }
}
