//! The protected resource: a ledger file with one numbered line per grant.

use std::error::Error;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::Path;

/// Appends a line `number token who`, with the next number.
///
/// Reading the last number and writing the next are two steps, so without a lock two
/// programs could write the same number. Even with a lock, a program that pauses between
/// the steps could resume after its lease has expired. The ledger therefore rejects a token
/// lower than the last one. An equal token is the same holder, which may write repeatedly.
///
/// # Errors
/// Fails if the token is stale or the file cannot be read or written.
pub fn add_line(ledger: &Path, token: u64, who: &str) -> Result<(), Box<dyn Error>> {
    let text = if ledger.exists() { fs::read_to_string(ledger)? } else { String::new() };
    let mut last = text.lines().last().unwrap_or("0 0").split(' ');
    let mut number = || last.next().unwrap_or_default().parse::<u64>();
    let (last_number, last_token) = (number()?, number()?);
    if token < last_token {
        return Err(format!("token {token} is stale: the ledger has seen {last_token}").into());
    }
    let mut file = OpenOptions::new().create(true).append(true).open(ledger)?;
    writeln!(file, "{} {token} {who}", last_number + 1)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_token_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let ledger = dir.path().join("ledger");
        add_line(&ledger, 7, "first").unwrap();
        add_line(&ledger, 9, "second").unwrap();
        assert!(add_line(&ledger, 8, "late").is_err());
        add_line(&ledger, 9, "second").unwrap();
        assert_eq!(fs::read_to_string(&ledger).unwrap(), "1 7 first\n2 9 second\n3 9 second\n");
    }
}
