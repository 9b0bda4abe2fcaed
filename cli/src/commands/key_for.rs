//! `ticketing key-for`: maps any name to a valid key.

use serde_json::json;

use crate::args::KeyFor;
use crate::output::Format;
use crate::output::failure::{Failure, print_result};

/// Prints the key. Returns the exit code.
pub(crate) fn run(args: &KeyFor, format: Format) -> Result<u8, Failure> {
    let key = ticketing::key_for(args.name.as_encoded_bytes());
    print_result(&match format {
        Format::Human => key,
        Format::Json => json!({ "key": key }).to_string(),
    })?;
    Ok(0)
}
