//! Engine initialization.

use ticketing_cluster::wall_clock_token;
use ticketing_engine::{Decider, Engine, Epoch};
use ticketing_protocol::handshake::Domain;

use crate::config::ValidSettings;
use crate::start_error::StartError;
use crate::status::{Leader, Status};

/// The configuration for every engine that this server creates.
pub(crate) fn engine(config: &ValidSettings) -> Result<ticketing_engine::Config, StartError> {
    Ok(ticketing_engine::Config {
        limits: config.limits.engine,
        hash_seed: [u64::from_ne_bytes(random()?), u64::from_ne_bytes(random()?)],
        place_grace_secs: config.place_grace_secs,
        max_hold_secs: config.max_hold_secs,
        next_token: config.token_floor + 1,
    })
}

/// A decider without a log, and the status to announce to clients. Successive runs share one
/// fencing domain, and their tokens increase with the wall clock.
pub(crate) fn in_memory(engine: ticketing_engine::Config) -> Result<(Decider, Status), StartError> {
    let config =
        ticketing_engine::Config { next_token: wall_clock_token()?.max(engine.next_token), ..engine };
    let mut decider = Decider::new(config);
    decider.begin_epoch(0, Epoch { term: 0, run: 0 }, Engine::new(config));
    Ok((decider, Status { domain: Some(Domain::default()), node: None, leader: Leader::Local }))
}

pub(crate) fn random<const BYTES: usize>() -> Result<[u8; BYTES], StartError> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes).map_err(StartError::Random)?;
    Ok(bytes)
}
