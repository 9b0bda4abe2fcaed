//! Configures the linker to leave Node-API symbols for Node.js to resolve at load time.

fn main() {
    napi_build::setup();
}
