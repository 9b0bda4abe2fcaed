//! The reasons for `Busy` responses. The wire protocol has no field for them, so the server counts and logs them.

/// Why a request was rejected with `Busy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BusyReason {
    /// This node is not the leader.
    NotLeader,
    /// This node lost leadership before the grant.
    LeadershipLost,
    /// The server is shutting down.
    ShuttingDown,
    /// The connection has reached `--max-in-flight`.
    MaxInFlight,
    /// The server has reached `--max-held`.
    MaxHeld,
    /// The server has reached `--max-waiters`.
    MaxWaiters,
    /// The queue has reached `--max-waiters-per-key`.
    MaxWaitersPerKey,
    /// The server has reached `--max-observers`.
    MaxObservers,
    /// The tenant has reached a quota, and the session has no rejection codes.
    TenantQuota,
    /// The credential lacks the right to the key, and the session has no rejection codes.
    Forbidden,
    /// Another request has the same owner ID.
    DuplicateOwner,
    /// No fencing tokens are left.
    TokensExhausted,
    /// The client lost a response, and verified that it has no grant.
    Abandoned,
    /// The client cancelled the request.
    Cancelled,
}

impl BusyReason {
    /// Every reason, in the order of the discriminants.
    pub const ALL: [Self; 14] = [
        Self::NotLeader,
        Self::LeadershipLost,
        Self::ShuttingDown,
        Self::MaxInFlight,
        Self::MaxHeld,
        Self::MaxWaiters,
        Self::MaxWaitersPerKey,
        Self::MaxObservers,
        Self::TenantQuota,
        Self::Forbidden,
        Self::DuplicateOwner,
        Self::TokensExhausted,
        Self::Abandoned,
        Self::Cancelled,
    ];

    /// The stable identifier in the log and in the metric's label.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NotLeader => "not_leader",
            Self::LeadershipLost => "leadership_lost",
            Self::ShuttingDown => "shutting_down",
            Self::MaxInFlight => "max_in_flight",
            Self::MaxHeld => "max_held",
            Self::MaxWaiters => "max_waiters",
            Self::MaxWaitersPerKey => "max_waiters_per_key",
            Self::MaxObservers => "max_observers",
            Self::TenantQuota => "tenant_quota",
            Self::Forbidden => "forbidden",
            Self::DuplicateOwner => "duplicate_owner",
            Self::TokensExhausted => "tokens_exhausted",
            Self::Abandoned => "abandoned",
            Self::Cancelled => "cancelled",
        }
    }

    /// A clause for operators.
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::NotLeader => "this node is not the leader",
            Self::LeadershipLost => "this node lost leadership before the grant",
            Self::ShuttingDown => "the server is shutting down",
            Self::MaxInFlight => "the connection has reached --max-in-flight",
            Self::MaxHeld => "the server has reached --max-held",
            Self::MaxWaiters => "the server has reached --max-waiters",
            Self::MaxWaitersPerKey => "the queue has reached --max-waiters-per-key",
            Self::MaxObservers => "the server has reached --max-observers",
            Self::TenantQuota => "the tenant has reached a quota",
            Self::Forbidden => "the credential lacks the right to the key",
            Self::DuplicateOwner => "another request has the same owner ID",
            Self::TokensExhausted => "no fencing tokens are left",
            Self::Abandoned => "the client lost a response, and verified that it has no grant",
            Self::Cancelled => "the client cancelled the request",
        }
    }
}

/// The `Busy` responses that had one reason.
#[derive(Debug, PartialEq, Eq)]
pub struct BusyCount {
    /// Their reason.
    pub reason: BusyReason,
    /// Their number.
    pub count: u64,
    /// The key of the first one; empty if it is unknown.
    pub key: Box<[u8]>,
}

/// At most one entry per reason. It is not part of the engine's statistics, which are copied for every batch.
#[derive(Debug, Default)]
pub(crate) struct BusyCounts(pub(crate) Vec<BusyCount>);

impl BusyCounts {
    #[cold]
    pub(crate) fn add(&mut self, reason: BusyReason, count: u64, key: &[u8]) {
        match self.0.iter_mut().find(|it| it.reason == reason) {
            Some(entry) => entry.count += count,
            None => self.0.extend((count > 0).then(|| BusyCount { reason, count, key: key.into() })),
        }
    }

    /// Moves the counts of `other` here.
    pub(crate) fn append(&mut self, other: &mut Self) {
        other.0.drain(..).for_each(|it| self.add(it.reason, it.count, &it.key));
    }
}
