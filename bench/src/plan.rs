//! The sizes of a benchmark run.

/// The workload sizes of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// The number of alternating rounds in each comparison.
    pub(crate) rounds: u32,
    /// Cycles per round of a concurrent workload.
    pub(crate) cycles: u64,
    /// Cycles per round of the sequential workload.
    pub(crate) sequential_cycles: u64,
    /// Keys held at once.
    pub(crate) held_keys: u32,
    /// Cycles per round on held keys.
    pub(crate) held_cycles: u32,
    /// Waiters of one key.
    pub(crate) waiters: u32,
    /// Idle connections.
    pub(crate) connections: u32,
    /// Cycles during a flood.
    pub(crate) flood_cycles: u32,
    /// Cycles of one task on disk. With 64 tasks, there are 50 times as many.
    pub(crate) durable_cycles: u64,
    /// The number of times the leader is killed.
    pub(crate) failovers: u32,
    /// Whether the targets apply to these sizes.
    pub(crate) judged: bool,
}

impl Plan {
    /// The sizes that the targets apply to.
    pub(crate) const FULL: Self = Self {
        rounds: 15,
        cycles: 40_000,
        sequential_cycles: 10_000,
        held_keys: 1_000_000,
        held_cycles: 200_000,
        waiters: 100_000,
        connections: 10_000,
        flood_cycles: 10_000,
        durable_cycles: 200,
        failovers: 100,
        judged: true,
    };

    /// A smoke test that takes seconds.
    pub(crate) const QUICK: Self = Self {
        rounds: 1,
        cycles: 4_000,
        sequential_cycles: 500,
        held_keys: 20_000,
        held_cycles: 20_000,
        waiters: 15_000,
        connections: 500,
        flood_cycles: 500,
        durable_cycles: 20,
        failovers: 2,
        judged: false,
    };
}
