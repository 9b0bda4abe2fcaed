//! An acquire without a limit on its wait, for adapters to a language's lock interface.

use std::sync::Arc;

use ticketing_protocol::Extensions;
use ticketing_protocol::limits::MAX_WAIT_SECS;

use super::args::CheckedArgs;
use crate::config::options::AcquirePolicy;
use crate::lock::acquire::Acquire;
use crate::lock::record::record;
use crate::operation::input::{AcquireParams, check_key, whole_secs};
use crate::system::clock::nanos;
use crate::telemetry::Mode;
use crate::{Ticket, TicketBroker, TicketError};

/// Waits until the grant or the deadline. If the server cannot extend a wait, queues again after each timeout.
pub(super) async fn acquire(
    broker: TicketBroker,
    key: String,
    CheckedArgs { options, limit, policy, .. }: CheckedArgs,
) -> Result<Ticket, TicketError> {
    let (shared, mut params) = (broker.shared(), AcquireParams::check(&options)?);
    check_key(&key)?;
    let mut wait = shared.subscribers.start_wait(Mode::of_limit(limit), [&*key]);
    let cancel_at = policy.deadline.map(|after| shared.now().saturating_add(nanos(after)));
    let mut max_wait_secs = u32::MAX;
    loop {
        let deadline = cancel_at.map(|at| shared.left(at));
        params.wait_secs = deadline.and_then(whole_secs).unwrap_or(u32::MAX).min(max_wait_secs);
        params.extensions = if params.is_long() { Extensions::SHARES } else { Extensions::NONE };
        let acquire = Acquire::with_params(Arc::clone(&broker.0), &key, Ok(params)).limit(limit);
        max_wait_secs = match acquire.with_policy(AcquirePolicy { deadline, ..policy }).await {
            Err(error) if error.is_unsupported() && params.is_long() => MAX_WAIT_SECS.into(),
            // The cluster may have been upgraded since.
            Err(error) if error.is_end_of_wait() && cancel_at.is_none_or(|at| shared.now() < at) => u32::MAX,
            result => {
                record(&mut wait, result.as_ref().map(std::slice::from_ref));
                return result;
            }
        };
    }
}
