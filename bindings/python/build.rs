//! On platforms whose linker rejects undefined symbols, declares that the interpreter provides the
//! Python symbols.

fn main() {
    pyo3_build_config::add_extension_module_link_args();
}
