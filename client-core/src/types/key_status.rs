//! The observed state of a key.

/// The state of a key at one instant during a query. It may be outdated on arrival.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyStatus {
    /// The winner of the key's election. `None` if the key is free, or its holder has declared no value.
    pub leader: Option<Leader>,
    /// The number of holders: 0 if the key is free, and more than 1 only for shares.
    pub holders: u32,
    /// The length of the queue.
    pub waiters: u32,
}

/// The winner of an election. See [`TicketBroker::campaign`](crate::TicketBroker::campaign).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The value that it declared.
    pub value: String,
    /// Its fencing token, which is greater than that of every earlier leader.
    pub token: u64,
}

impl KeyStatus {
    /// The fencing token of the leader, or 0 if there is none.
    #[must_use]
    pub fn leader_token(&self) -> u64 {
        self.leader.as_ref().map_or(0, |leader| leader.token)
    }
}
