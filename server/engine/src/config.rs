//! What an engine is told once.

/// How much an engine takes on. Over a limit an acquire is answered
/// [`Busy`](crate::Answer::Busy), and nothing else is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Waiters of one key.
    pub waiters_per_key: u32,
    /// Waiters of all keys.
    pub waiters: u32,
    /// Keys that are held at one time.
    pub held: u32,
    /// Acquires of one connection without an answer.
    pub in_flight_per_connection: u32,
    /// Places in the log. Whoever comes beyond it waits as well, but only as long as this node leads.
    pub places: u32,
    /// Places that one [`WritePlaces`](crate::Input::WritePlaces) writes: what a crowd takes on its way
    /// to the log stays small.
    pub places_at_a_time: u32,
    /// Tombstones of verify; without room for another one the connection that asked is closed.
    pub tombstones: u32,
    /// Waits, leases and tombstones that one [`Tick`](crate::Input::Tick) runs out.
    pub timers_per_tick: u32,
}

impl Limits {
    /// Waiters of one owner and key. An owner is new for every acquire, so a
    /// client that is right has one; a bound keeps a search among them short.
    pub const SAME_OWNER: u32 = 64;
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            waiters_per_key: 100_000,
            waiters: 1_000_000,
            held: 1_000_000,
            in_flight_per_connection: 16_384,
            places: 200_000,
            // 56 KiB in the log with names of 8 bytes, which allocators have a size for.
            places_at_a_time: 1_790,
            tombstones: 100_000,
            timers_per_tick: 8_192,
        }
    }
}

/// What an engine starts with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// How much it takes on.
    pub limits: Limits,
    /// Key of its hash tables. It decides no output; drawn at random, it keeps
    /// clients from choosing keys that collide.
    pub hash_seed: [u64; 2],
    /// The first token to be given out; 0 counts as 1.
    pub next_token: u64,
    /// Seconds for which places outlive their connection, where that
    /// [parted](crate::Input::Parted); 0: not at all.
    pub place_grace_secs: u8,
    /// The maximum hold time in seconds. Renewals and attaches do not extend a hold beyond it; the first
    /// lease is never shortened.
    pub max_hold_secs: u32,
    /// Whether renewals are made; see [`Input::Renewals`](crate::Input::Renewals).
    pub renews: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            limits: Limits::default(),
            hash_seed: [0; 2],
            next_token: 1,
            place_grace_secs: 3,
            max_hold_secs: 86_400,
            renews: true,
        }
    }
}
