//! Lends a session to the caller's runtime or [event loop](super::loop_loan), and takes it back while that is blocked
//! or gone.
//!
//! All other tasks of an async client run on the client's own thread, so that a busy program keeps its locks. With
//! the sessions there too, every request would cost two more wake-ups of a thread.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::task::JoinSet;

use super::directory::{Phase, Route};
use super::driver::{Driver, Socket};
use super::loop_loan::LoopLoan;
use super::shared::Shared;
use crate::connection::Readiness;
use crate::system::mutex::Mutex;
use crate::types::connection_error::{At, ConnectionError};

/// How long a reclaimed session stays on the client's thread, at least.
const RECLAIM_TIME: Duration = Duration::from_secs(1);

/// The interval between checks that the task of a lent session still runs.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Why a session has closed.
type Why = Arc<At<ConnectionError>>;

/// A driver that either runtime can poll.
pub(super) struct Loan<S>(Arc<Mutex<State<S>>>);

pub(super) struct State<S> {
    pub(super) driver: Driver<S>,
    /// Counts the moves. Only the task of the latest one may poll, because a poll takes over the wakers.
    moves: u64,
    /// The move for which the socket is registered.
    registered: u64,
    /// The waker of the latest move's task, if it has run since the last [check](Loan::stalls).
    waker: Option<Waker>,
    closed: Option<Why>,
}

impl<S: Socket> Loan<S> {
    pub(super) fn new(driver: Driver<S>) -> Self {
        Self(Arc::new(Mutex::new(State { driver, moves: 0, registered: 0, waker: None, closed: None })))
    }

    /// Another reference to the same driver.
    pub(super) fn share(&self) -> Self {
        Self(Arc::clone(&self.0))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State<S>> {
        self.0.lock()
    }

    /// Drives the session until it closes.
    pub(super) async fn run(&self, shared: &Shared) -> Why {
        let Some((caller, _)) = &shared.caller else { return self.run_with_event_loops(shared).await };
        let mut closing = pin!(shared.reached(Phase::Draining));
        let mut here = 0;
        let mut delay = Duration::ZERO;
        loop {
            tokio::select! {
                biased;
                why = self.drive(here) => return why,
                () = &mut closing => return self.drive(here).await,
                () = shared.heartbeat.responds(caller, delay) => {}
            }
            let reclaimed = shared.reclaim.notified();
            // The set aborts the task if this future is dropped. Nothing wakes the task after `finish`.
            let mut task = JoinSet::new();
            task.spawn_on(drive(Arc::downgrade(&self.0), self.next_move()), caller);
            let is_closing = tokio::select! {
                biased;
                // The session has closed, or the runtime has shut down.
                _ = task.join_next() => false,
                () = reclaimed => false,
                () = self.stalls() => false,
                () = &mut closing => true,
            };
            (here, delay) = (self.next_move(), RECLAIM_TIME);
            drop(task);
            if is_closing {
                return self.drive(here).await;
            }
        }
    }

    /// Drives the session until it closes, except while an event loop has a loan and the server is the leader.
    async fn run_with_event_loops(&self, shared: &Shared) -> Why {
        let connection = self.lock().driver.handle().connection;
        let serves = |route: &Route| {
            let is_eligible = route.handles.iter().any(|handle| handle.connection == connection);
            (route.phase == Phase::Open && route.leads && is_eligible).then_some(())
        };
        let (mut loans, mut here) = (shared.lender.latest.subscribe(), 0);
        // A new session joins a loan that has already started.
        loans.mark_changed();
        loop {
            // Polled only when its own waker fires, not for every request.
            let mut offer = FuturesUnordered::from_iter([async {
                let _ = loans.changed().await;
                shared.directory.wait_for(serves).await;
                loans.borrow_and_update().upgrade().filter(|loan| !loan.has_ended())
            }]);
            let loan = tokio::select! {
                biased;
                why = self.drive(here) => return why,
                loan = offer.next() => loan.flatten(),
            };
            if let Some(loan) = loan.filter(|loan| self.lend(loan)) {
                loan.ended().await;
                here = self.next_move();
            }
        }
    }

    /// Moves the session to a task of the loan, and returns whether that was possible.
    fn lend(&self, loan: &Arc<LoopLoan>) -> bool {
        let readiness = Arc::<Readiness>::default();
        if loan.poller.upgrade().is_none_or(|poller| self.lock().driver.lend(&poller, &readiness).is_err()) {
            return false;
        }
        // Every loan starts with a read, so a series of loans without turns cannot leave a response unread.
        readiness.set();
        loan.sessions.lock().push(readiness);
        let number = self.next_move();
        self.lock().registered = number;
        let (session, lent) = (drive(Arc::downgrade(&self.0), number), Arc::clone(loan));
        (loan.spawn)(Box::pin(async move {
            tokio::select! {
                biased;
                // The session has closed, and only the client thread can replace it.
                () = session => lent.end(),
                () = lent.ended() => {}
            }
        }));
        true
    }

    /// Completes once the session's task does not run after a wake-up. A current-thread runtime stops between two
    /// calls of `block_on`, and a blocked worker keeps the task in its LIFO slot while other workers stay responsive.
    async fn stalls(&self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Some(waker) = self.lock().waker.take() else { return };
            waker.wake();
        }
    }

    /// Closes the session from the client's thread, unless it has closed already.
    pub(super) fn finish(&self, what: ConnectionError) -> Why {
        let State { driver, moves, closed, .. } = &mut *self.lock();
        *moves += 1;
        Arc::clone(closed.get_or_insert_with(|| driver.finish(what)))
    }

    /// Closes the stream gracefully.
    pub(super) async fn shut_down(&self) {
        let here = self.next_move();
        poll_fn(|cx| {
            let mut state = self.lock();
            if state.register(here).is_ok() { state.driver.poll_shutdown(cx) } else { Poll::Ready(()) }
        })
        .await;
    }

    /// Reads from the socket of a closed session, until the socket closes too.
    pub(super) fn poll_late(&self, number: u64, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.lock();
        if state.register(number).is_ok() { state.driver.poll_late(cx) } else { Poll::Ready(()) }
    }

    fn drive(&self, number: u64) -> impl Future<Output = Why> {
        poll_fn(move |cx| self.lock().poll(number, cx))
    }

    pub(super) fn next_move(&self) -> u64 {
        let mut state = self.lock();
        state.waker = None;
        state.moves += 1;
        state.moves
    }
}

impl<S: Socket> State<S> {
    fn poll(&mut self, number: u64, cx: &mut Context<'_>) -> Poll<Why> {
        if self.closed.is_none() && number == self.moves {
            self.waker.get_or_insert_with(|| cx.waker().clone());
            self.closed = match self.register(number) {
                Ok(()) => Some(std::task::ready!(Pin::new(&mut self.driver).poll(cx))),
                Err(error) => Some(self.driver.finish(ConnectionError::Io(error))),
            };
        }
        self.closed.clone().map_or(Poll::Pending, Poll::Ready)
    }

    fn register(&mut self, number: u64) -> std::io::Result<()> {
        if std::mem::replace(&mut self.registered, number) == number {
            Ok(())
        } else {
            self.driver.move_here()
        }
    }
}

/// The borrower's task. It does not own the session, because it may never be polled again.
fn drive<S: Socket>(state: Weak<Mutex<State<S>>>, number: u64) -> impl Future<Output = ()> {
    poll_fn(move |cx| {
        state.upgrade().map_or(Poll::Ready(()), |state| state.lock().poll(number, cx).map(drop))
    })
}
