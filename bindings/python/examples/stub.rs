//! Prints the type stub of the extension module, from the metadata in the compiled library.

#![allow(clippy::print_stdout, reason = "the stub is the output")]

use std::env;
use std::error::Error;

use pyo3_introspection::{introspect_cdylib, module_stub_files};

fn main() -> Result<(), Box<dyn Error>> {
    let library = env::args_os().nth(1).ok_or("usage: stub LIBRARY")?;
    let module = introspect_cdylib(library, "_ticketing")?;
    // There is only one file, because the module has no submodules.
    module_stub_files(&module).values().for_each(|stub| print!("{stub}"));
    Ok(())
}
