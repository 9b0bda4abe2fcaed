//! `ticketing acquire`: holds a lock beyond the lifetime of one process.

use std::slice;

use ticketing::{AcquireOptions, Ticket};

use crate::args::{Acquire, Connection};
use crate::client::grant;
use crate::client::wait::Wait;
use crate::output::failure::Failure;
use crate::output::grant_format;
use crate::output::{self, Format};
use crate::runtime::runtime;
use crate::supervise::interrupt;
use crate::supervise::system::signals::Signals;

/// Acquires a lock, prints the grant and leaves the lock held. Returns the exit code.
pub(crate) fn acquire(args: &Acquire, connection: &Connection, format: Format) -> Result<u8, Failure> {
    args.validate()?;
    let wait = &Wait::new(args.request.wait, args.request.deadline);
    runtime()?.block_on(async {
        let broker = connection.threadless_broker("ticketing")?;
        let mut signals =
            Signals::install().map_err(|error| Failure::system("cannot install signal handlers", error))?;
        let options = AcquireOptions {
            wait: args.request.wait,
            lease: args.request.lease,
            min_remaining: args.request.min_remaining,
        };
        let acquire = grant::wait_for(&broker, &args.key, options, args.request.limit(), wait);
        let result = match interrupt::wait(acquire, slice::from_ref(&args.key), &mut signals).await {
            Ok(ticket) => print_grant(ticket, args.token_only, format).await,
            Err(failure) => Err(failure),
        };
        interrupt::close(&broker, &mut signals, result.is_err() && wait.is_overdue()).await;
        result
    })
}

/// Prints the grant. Releases the lock if printing fails, because the caller would have no token to
/// release it with.
async fn print_grant(ticket: Ticket, token_only: bool, format: Format) -> Result<u8, Failure> {
    let (grant, token) = (ticket.grant(), ticket.token());
    let text = if token_only { token.to_string() } else { grant_format::render(&grant, format) };
    if let Err(error) = output::try_line(&text) {
        // Report the write error even if the release fails too.
        let _ = ticket.release().await;
        return Err(
            Failure::system("cannot print the token (lock released)", error).with_lock(&grant.key, token)
        );
    }
    let _ = ticket.into_grant();
    Ok(0)
}
