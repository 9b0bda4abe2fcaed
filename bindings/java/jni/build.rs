//! Linker flags for the shared library.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").as_deref() == Ok("linux") {
        // The JVM unloads a library with its class loader, when client threads may still be running.
        println!("cargo:rustc-cdylib-link-arg=-Wl,-z,nodelete");
    }
}
