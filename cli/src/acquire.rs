//! `ticketing acquire` and `ticketing release`: hold a lock beyond the lifetime of one process.

use std::borrow::Cow;

use comfy_table::{Table, presets};
use serde_json::json;
use ticketing::{AcquireOptions, Ticket};

use crate::args::{Acquire, Connection, Release};
use crate::failure::Failure;
use crate::grant;
use crate::output::{self, Format};
use crate::runtime::runtime;
use crate::system::signals::Signals;

/// Acquires a lock, prints the grant and leaves the lock held. Returns the exit code.
pub(crate) fn acquire(args: &Acquire, connection: &Connection, format: Format) -> Result<u8, Failure> {
    runtime()?.block_on(async {
        let broker = connection.broker()?;
        let mut signals =
            Signals::install().map_err(|error| Failure::system("cannot install signal handlers", error))?;
        let options = AcquireOptions {
            wait: args.request.wait,
            lease: args.request.lease,
            min_remaining: args.request.min_remaining,
        };
        let result = match grant::wait_for(&broker, &args.key, options, &mut signals).await {
            Ok(ticket) => print_grant(ticket, args.token_only, format).await,
            Err(failure) => Err(failure),
        };
        grant::close(&broker, &mut signals).await;
        result
    })
}

/// Prints the grant. Releases the lock if printing fails, because the caller would have no token to
/// release it with.
async fn print_grant(ticket: Ticket, token_only: bool, format: Format) -> Result<u8, Failure> {
    let text = match format {
        _ if token_only => ticket.token().to_string(),
        Format::Human => render_text(&ticket),
        Format::Json => render_json(&ticket),
    };
    if let Err(error) = output::try_line(&text) {
        let (key, token) = (ticket.key().to_owned(), ticket.token());
        // Report the write error even if the release fails too.
        let _ = ticket.release().await;
        return Err(Failure::system("cannot print the token (lock released)", error).with_lock(&key, token));
    }
    let _ = ticket.detach();
    Ok(0)
}

fn render_text(ticket: &Ticket) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.add_row(["key", ticket.key()]);
    table.add_row(["token", &ticket.token().to_string()]);
    table.add_row(["owner", &ticket.owner().to_string()]);
    table.add_row(["domain", &ticket.domain().map_or("unknown".to_owned(), |domain| domain.to_string())]);
    table.add_row(["remaining", &format!("{:.1} s", ticket.remaining().as_secs_f64())]);
    table.add_row([
        "release",
        &format!("ticketing release {} --token {}", quoted(ticket.key()), ticket.token()),
    ]);
    table.trim_fmt()
}

/// Quotes a word for a POSIX shell.
fn quoted(word: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:@%+,".contains(c);
    if word.chars().all(is_plain) { word.into() } else { format!("'{}'", word.replace('\'', "'\\''")).into() }
}

fn render_json(ticket: &Ticket) -> String {
    json!({
        "key": ticket.key(),
        // Strings, because many JSON parsers cannot represent 64-bit integers.
        "token": ticket.token().to_string(),
        "owner": ticket.owner().to_string(),
        "domain": ticket.domain().map(|domain| domain.to_string()),
        "remaining_ms": u64::try_from(ticket.remaining().as_millis()).unwrap_or(u64::MAX),
    })
    .to_string()
}

/// Releases a lock by token. Returns the exit code.
pub(crate) fn release(args: &Release, connection: &Connection, format: Format) -> Result<u8, Failure> {
    // clap requires --token unless --force is given. No valid token is 0.
    let token = args.token.unwrap_or_default();
    runtime()?.block_on(async {
        let broker = connection.broker()?;
        let result = broker.release(&args.key, token).await;
        if result.is_ok() {
            output::line(&match format {
                Format::Human => format!("released {}", args.key),
                Format::Json => {
                    json!({ "released": true, "key": args.key, "token": token.to_string() }).to_string()
                }
            });
        }
        broker.close().await;
        Ok(result.map(|()| 0)?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_shell_quoted() {
        assert_eq!(quoted("seat:12/row-a"), "seat:12/row-a");
        assert_eq!(quoted("$(reboot);"), "'$(reboot);'");
        assert_eq!(quoted("it's"), "'it'\\''s'");
    }
}
