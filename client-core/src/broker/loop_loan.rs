//! The loan of a client's calls and sessions to the event loop of another language.
//!
//! A request that crosses to the client thread and back costs four context switches, which is more than the request
//! itself. A busy event loop therefore runs the client's calls and the leader's sessions itself, in short *turns*. The
//! loop can block or exit at any moment, so the loan lapses unless turns keep renewing it.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::connection::Readiness;
use crate::system::mutex::Mutex;
use crate::system::poller::Poller;

/// A loan lapses after one or two of these. Tokio's timers can add a millisecond to each.
const CHECK_INTERVAL: Duration = Duration::from_millis(3);

/// Starts a task that both the turns and the client thread can poll.
pub(crate) type Spawn = Box<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>;

/// One loan, from its start to its end.
pub(crate) struct LoopLoan {
    pub(super) poller: Weak<Poller>,
    pub(super) spawn: Spawn,
    /// One for each session that has been lent.
    pub(super) sessions: Mutex<Vec<Arc<Readiness>>>,
    /// The number of calls that the loop has submitted since its last turn.
    queued: AtomicUsize,
    /// Whether the loop has submitted a call since it last renewed the loan.
    has_submitted: AtomicBool,
    /// Whether the loop has renewed the loan since the last check.
    is_renewed: AtomicBool,
    has_ended: AtomicBool,
    ended: Notify,
}

impl LoopLoan {
    pub(crate) fn new(poller: Weak<Poller>, spawn: Spawn) -> Self {
        let (sessions, queued, has_submitted, is_renewed, has_ended, ended) = Default::default();
        Self { poller, spawn, sessions, queued, has_submitted, is_renewed, has_ended, ended }
    }

    /// Counts new calls, and returns how many wait for the next turn.
    pub(crate) fn submitted(&self, calls: usize) -> usize {
        self.has_submitted.store(true, SeqCst);
        self.queued.fetch_add(calls, SeqCst) + calls
    }

    pub(crate) fn start_turn(&self) {
        self.queued.store(0, SeqCst);
    }

    /// Wakes the sessions that have input, and renews the loan. Ends it if a session must wait until it can write.
    ///
    /// A renewal needs both a submission and this check. A loop that only submits would leave the responses to lease
    /// renewals unread, and one that is busy with another client would keep this one's thread waking up.
    pub(crate) fn polled(&self, readable: &[u64]) {
        if self.has_submitted.swap(false, SeqCst) {
            self.is_renewed.store(true, SeqCst);
        }
        for session in self.sessions.lock().iter() {
            if session.was_full() {
                self.end();
            } else if readable.contains(&session.token()) {
                session.set();
            }
        }
    }

    /// Whether the loan continues, and has a session.
    pub(crate) fn has_session(&self) -> bool {
        !self.has_ended() && !self.sessions.lock().is_empty()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(SeqCst)
    }

    /// Makes the client thread take everything back.
    pub(crate) fn end(&self) {
        if !self.has_ended.swap(true, SeqCst) {
            self.ended.notify_waiters();
        }
    }

    pub(super) async fn ended(&self) {
        let ended = self.ended.notified();
        if !self.has_ended() {
            ended.await;
        }
    }

    /// Runs on the client thread until the loan has lapsed or ended. Dropping the future ends the loan too.
    pub(crate) fn supervise(self: Arc<Self>) -> impl Future<Output = ()> {
        let guard = EndOnDrop(self);
        async move {
            let EndOnDrop(loan) = &guard;
            while timeout(CHECK_INTERVAL, loan.ended()).await.is_err() && loan.is_renewed.swap(false, SeqCst)
            {
            }
        }
    }
}

struct EndOnDrop(Arc<LoopLoan>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.end();
    }
}

impl fmt::Debug for LoopLoan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoopLoan").field("has_ended", &self.has_ended).finish_non_exhaustive()
    }
}

/// Offers a client's latest loan to its sessions.
#[derive(Debug, Default)]
pub(crate) struct Lender {
    pub(super) latest: watch::Sender<Weak<LoopLoan>>,
    /// Spares the calls of a client that has no loan the lock of `latest`.
    may_have_loan: AtomicBool,
}

impl Lender {
    /// Ends the previous loan, and offers this one.
    pub(crate) fn start(&self, loan: &Arc<LoopLoan>) {
        self.latest.send_replace(Arc::downgrade(loan)).upgrade().inspect(|previous| previous.end());
        self.may_have_loan.store(true, SeqCst);
    }

    /// Ends the current loan, so that a call of another thread does not wait for the borrower.
    pub(crate) fn reclaim(&self) {
        if self.may_have_loan.load(SeqCst) && self.may_have_loan.swap(false, SeqCst) {
            let latest = self.latest.borrow().upgrade();
            latest.inspect(|loan| loan.end());
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;
    use crate::connection::TcpSocket;

    #[tokio::test]
    async fn a_full_socket_ends_the_loan() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut socket = TcpSocket::connect(listener.local_addr().unwrap()).await.unwrap();
        let (poller, readiness) = (Arc::new(Poller::new().unwrap()), Arc::default());
        let loan = LoopLoan::new(Arc::downgrade(&poller), Box::new(drop));
        socket.lend(&poller, &readiness).unwrap();
        loan.sessions.lock().push(readiness);
        while let Some(written) = socket.write(&[0; 4096]).now_or_never() {
            loan.polled(&[]);
            assert!(written.is_ok() && !loan.has_ended());
        }
        loan.polled(&[]);
        assert!(loan.has_ended());
    }
}
