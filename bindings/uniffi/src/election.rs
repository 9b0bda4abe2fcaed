//! Leader election, and queries of a key's state.

use ticketing::bridge::{Output, Request};

use crate::acquire::Acquire;
use crate::broker::TicketBroker;
use crate::error::TicketError;
use crate::pending::{Pending, run, unexpected_output};
use crate::settings::CampaignOptions;

/// The winner of an election.
#[derive(Clone, Debug, PartialEq, Eq, uniffi::Record)]
pub struct Leader {
    /// The value that it passed to `campaign`.
    pub value: String,
    /// Its fencing token, which is greater than that of every earlier leader.
    pub token: u64,
}

/// The state of a key at one instant during a query. It may be outdated on arrival.
#[derive(Debug, PartialEq, Eq, uniffi::Record)]
pub struct KeyStatus {
    /// The winner of the key's election, if there is one.
    pub leader: Option<Leader>,
    /// The number of holders: 0 if the key is free, and more than 1 only for shares.
    pub holders: u32,
    /// The length of the queue.
    pub waiters: u32,
}

#[uniffi::export]
impl TicketBroker {
    /// Starts a campaign in the election `name`. `value` is what observers see, such as an address: one
    /// non-empty line, with at most 160 bytes together with `name`.
    ///
    /// The returned acquire completes once this client is the leader, or after `wait` seconds (default: no
    /// limit). Its ticket has an auto-renewed `lease` (default: 10 s). Call `Ticket.enter`, lead until its
    /// handle reports a loss, and resign with `Ticket.exit`.
    ///
    /// Errors are reported as for `acquire`, with `Unsupported` if the servers do not support elections. A
    /// campaign has no queue position and cannot be verified.
    #[uniffi::method(default(wait = None, lease = None))]
    pub fn campaign(
        &self,
        name: String,
        value: String,
        wait: Option<f64>,
        lease: Option<f64>,
    ) -> Result<Acquire, TicketError> {
        self.campaign_with(name, value, CampaignOptions { wait, lease, deadline: None })
    }

    /// Like `campaign`, with every option.
    pub fn campaign_with(
        &self,
        name: String,
        value: String,
        options: CampaignOptions,
    ) -> Result<Acquire, TicketError> {
        Ok(Acquire(Pending::submit(self.0.campaign(name, value, options.into()).validate()?)))
    }

    /// Returns the leader and the number of holders and waiters of any key. The read is linearizable.
    ///
    /// Fails with `NotConnected` if no response arrives within 5 s, with `Busy` if the server is at a limit,
    /// or with `Unsupported`, `InvalidInput`, `ClientCapacity`, `Closed` or a configuration error.
    pub async fn status(&self, key: String) -> Result<KeyStatus, TicketError> {
        status(self.0.status(key)).await
    }

    /// Returns the leader of an election, if there is one. Fails like `status`.
    pub async fn leader(&self, name: String) -> Result<Option<Leader>, TicketError> {
        Ok(self.status(name).await?.leader)
    }

    /// Waits until the leader differs from `previous`, and returns the new one, if there is one. To watch an
    /// election, call `leader` once, then this method with each result.
    ///
    /// It can skip a short-lived leader. Fails like `status`, except that it waits through outages.
    pub async fn next_leader(
        &self,
        name: String,
        previous: Option<Leader>,
    ) -> Result<Option<Leader>, TicketError> {
        let seen = previous.map_or(0, |leader| leader.token);
        Ok(status(self.0.watch(name, Some(seen))).await?.leader)
    }
}

async fn status(request: Request) -> Result<KeyStatus, TicketError> {
    let Output::Status(status) = run(request).await? else { return Err(unexpected_output().into()) };
    Ok(status.into())
}

impl From<ticketing::KeyStatus> for KeyStatus {
    fn from(ticketing::KeyStatus { leader, holders, waiters, .. }: ticketing::KeyStatus) -> Self {
        let leader = leader.map(|ticketing::Leader { value, token, .. }| Leader { value, token });
        Self { leader, holders, waiters }
    }
}
