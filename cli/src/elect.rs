//! `ticketing elect`: runs a command as the leader of an election.

use std::slice;
use std::time::{Duration, Instant};

use ticketing::{CampaignOptions, Leadership, TicketBroker, TicketError};

use crate::args::{Connection, Elect};
use crate::command_lease::CommandLease;
use crate::failure::Failure;
use crate::lease_plan::LeasePlan;
use crate::output::Format;
use crate::{grant, lock};

/// Runs the subcommand. Returns the exit code.
pub(crate) fn run(args: &Elect, connection: &Connection, format: Format) -> i32 {
    let acquire = async |broker: &TicketBroker| campaign(broker, args).await;
    let keys = slice::from_ref(&args.name);
    let result = args.validate().and_then(|()| lock::run_command(keys, &args.command, connection, acquire));
    lock::exit_code(result, args.quiet, format)
}

async fn campaign(broker: &TicketBroker, args: &Elect) -> Result<CommandLease, Failure> {
    let message = async || format!("waiting to be elected as the leader of {:?}", args.name);
    let campaign = grant::with_progress(retry_while_busy(broker, args), message);
    let wait = args.wait.unwrap_or(Duration::MAX);
    let leadership = grant::with_connect_warning(broker, wait, campaign).await?;
    Ok(CommandLease::of_leader(leadership, LeasePlan::for_leader(args)))
}

/// A server shutdown or leader change can end a campaign as busy. Like `lock`, this queues again for the
/// remaining wait.
async fn retry_while_busy(broker: &TicketBroker, args: &Elect) -> Result<Leadership, TicketError> {
    let (started, mut backoff) = (Instant::now(), grant::INITIAL_BACKOFF);
    let wait_left = || args.wait.map(|wait| wait.saturating_sub(started.elapsed()));
    let mut options = CampaignOptions::default().with_lease(args.lease);
    loop {
        options.wait = wait_left();
        match broker.campaign_with(&args.name, &args.value, options).await {
            Err(error) if error.is_busy() && wait_left().is_none_or(|left| left > backoff) => {}
            result => return result,
        }
        tokio::time::sleep(backoff).await;
        backoff = (backoff * 2).min(grant::MAX_BACKOFF);
    }
}
