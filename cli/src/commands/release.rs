//! `ticketing release`: releases locks that any client acquired.

use serde_json::json;
use ticketing::{PortableGrant, TicketBroker};
use tokio::task::JoinSet;

use crate::args::{Connection, Release};
use crate::commands::grant_input;
use crate::output::exit::Exit;
use crate::output::failure::Failure;
use crate::output::{self, Format};
use crate::runtime::runtime;

const NO_GRANT: &str = "specify a key with --token or --force, or the JSON that `ticketing acquire` printed";

/// Releases every grant, even if one fails. Returns the exit code.
pub(crate) fn run(args: &Release, connection: &Connection, format: Format) -> Result<u8, Failure> {
    args.validate()?;
    let (mut grants, _) = grant_input::read(args.lock.as_deref(), args.token, NO_GRANT)?;
    grants.sort_by(|a, b| (&a.key, a.token).cmp(&(&b.key, b.token)));
    grants.dedup_by(|a, b| (&a.key, a.token) == (&b.key, b.token));
    if grants.is_empty() {
        return Err(Failure::new(Exit::Usage, format!("the array of grants is empty: {NO_GRANT}")));
    }
    runtime()?.block_on(async {
        // In another domain, the same token may belong to another holder.
        let broker = connection.broker_in(grants.iter().filter_map(|grant| grant.domain))?;
        let releases = grants.into_iter().map(|grant| release(broker.clone(), grant, format));
        let results = releases.collect::<JoinSet<_>>().join_all().await;
        broker.close().await;
        let mut failures = results.into_iter().filter_map(Result::err);
        let first = failures.next();
        failures.for_each(|failure| failure.report(format));
        first.map_or(Ok(0), Err)
    })
}

async fn release(
    broker: TicketBroker,
    PortableGrant { key, token, .. }: PortableGrant,
    format: Format,
) -> Result<(), Failure> {
    broker.release(&key, token).await?;
    output::line(&match format {
        Format::Human => format!("released {}", output::escaped(&key)),
        Format::Json => json!({ "released": true, "key": key, "token": token.to_string() }).to_string(),
    });
    Ok(())
}
