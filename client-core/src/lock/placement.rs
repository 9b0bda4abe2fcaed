//! Queue position queries and limit changes for a pending acquire.

use std::sync::Arc;

use ticketing_protocol::Extensions;

use crate::broker::{Phase, Route, Shared};
use crate::connection::{Caller, Command, Response, SessionHandle};
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::{Invalid, check_limit};
use crate::session::{Kind, Request, UnansweredReason};
use crate::state::quota::QuotaClass;
use crate::system::clock::SECOND;
use crate::system::mutex::Mutex;

/// Total timeout of a query, including retries.
const PLACE_TIMEOUT: u64 = 5 * SECOND;

/// The position of an acquire in its key's queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// 1 is the head of the queue. 0 means not queued: the acquire is not yet sent, or has completed.
    pub place: u32,
    /// The number of waiters for the key.
    pub waiters: u32,
}

/// Queries the queue position of one acquire, or changes its limit. Created by
/// [`Acquire::placement`](crate::Acquire::placement).
#[derive(Clone, Debug)]
pub struct Placement {
    pub(super) shared: Arc<Shared>,
    pub(super) key: Arc<str>,
    pub(crate) sent_to: Arc<Mutex<SentTo>>,
}

/// The state that an acquire shares with its [`Placement`] handles.
#[derive(Debug)]
pub(crate) struct SentTo {
    /// The session that the acquire was sent on. A query on any other session could overtake the acquire.
    pub(crate) session: Option<Arc<SessionHandle>>,
    /// The limit with which the acquire is next sent or reattached.
    pub(crate) limit: u16,
    /// Changes when resolution starts a new acquire.
    pub(crate) owner: u64,
}

impl Placement {
    /// Queries the server for the current queue position.
    ///
    /// # Errors
    /// - `Unsupported`: the server lacks protocol extension 1.
    /// - `NotConnected`: no response within 5 s.
    /// - `ClientCapacity`, `Closed`, `Auth`, `Tls`, `WrongDomain`.
    pub async fn place(&self) -> Result<Place, TicketError> {
        let owner = self.sent_to.lock().owner;
        let place = self.query(Kind::Place { owner }).await;
        place.map_err(|cause| cause.for_acquire(&self.key, owner))
    }

    /// Changes the [limit](crate::Acquire::limit) of a shared acquire to 2 or more, and returns its queue
    /// position, which is unaffected. The new limit also survives a failover.
    ///
    /// An increase takes effect once the holders with a lower limit have left. A grant that is already decided
    /// keeps the previous limit.
    ///
    /// # Errors
    /// - `InvalidInput`: `limit` is below 2, or the acquire is exclusive.
    /// - The errors of [`place`](Self::place). The limit may still change, at the latest on a reconnect.
    pub async fn set_limit(&self, limit: u16) -> Result<Place, TicketError> {
        let owner = {
            let mut target = self.sent_to.lock();
            if target.limit == 1 {
                return Err(Invalid::NotShared.into());
            }
            target.limit = check_limit(limit.into(), 2)?;
            target.owner
        };
        let place = self.query(Kind::Extend { owner, wait_secs: 0, limit }).await;
        place.map_err(|cause| cause.for_acquire(&self.key, owner))
    }

    async fn query(&self, kind: Kind) -> Result<Place, Cause> {
        let until = self.shared.now().saturating_add(PLACE_TIMEOUT);
        let mut session = self.sent_to.lock().session.clone();
        let choose = |route: &Route| route.pick(self.shared.next_batch(route)).cloned();
        let mut was_sent = false;
        loop {
            let permit = self.shared.admit(QuotaClass::Acquire)?;
            let handle = match session.take() {
                Some(handle) => Ok(handle),
                None => self.shared.session(until, Phase::Open, choose).await,
            };
            let handle = handle.map_err(|no_session| Cause::of_query(no_session, was_sent))?;
            was_sent = true;
            Cause::require(&handle, Extensions::FIRST)?;
            if matches!(kind, Kind::Extend { .. }) {
                Cause::require(&handle, Extensions::SHARES)?;
            }
            let (caller, response) = Caller::new(permit);
            let request = Request::new(Arc::clone(&self.key), kind, until);
            // If the session has closed, this drops the caller, which fails the receiver.
            drop(handle.send(Command::Submit(request, caller)));
            let error = match response.await {
                Ok(Response::Place { place, waiters }) => return Ok(Place { place, waiters }),
                Ok(Response::Rejected(code)) => return Err(code.into()),
                Ok(Response::Unanswered(unanswered)) => match unanswered.why {
                    UnansweredReason::Lost(error) => Some(error),
                    UnansweredReason::Overdue | UnansweredReason::Moved => None,
                },
                // Not sent, or not a valid response to this query.
                Ok(
                    Response::Unsent(_) | Response::Granted { .. } | Response::TimedOut(_) | Response::Busy,
                )
                | Ok(
                    Response::Renewed { .. } | Response::NotRenewed | Response::Released | Response::NotHeld,
                )
                | Ok(Response::Elsewhere | Response::Unknown | Response::Stalled(_))
                | Ok(
                    Response::Adopted { .. }
                    | Response::Declared
                    | Response::ReleaseDeferred(_)
                    | Response::Observed(_),
                )
                | Err(_) => None,
            };
            if self.shared.now() >= until {
                return Err(Cause::QueryUnanswered(error));
            }
        }
    }
}
