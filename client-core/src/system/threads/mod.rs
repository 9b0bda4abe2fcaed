//! Blocking on futures, with batched wake-ups.
//!
//! Waking a thread costs a system call, and the woken thread may preempt the waker. One read carries
//! responses for many callers, so their threads are woken in a [batch](WakeBatch) after it. Linux can
//! wake any subset of the threads that wait on one futex word in one call. Other systems need one call
//! per thread.
//!
//! After waking several threads, the client thread yields, so that they can queue their next requests for a
//! single write. Otherwise each would find it asleep and have to wake it. For one thread there is nothing to
//! gain, and a yield can give a whole time slice to a busy process.
//!
//! A thread also yields a few times before it parks. On a busy machine the response has often arrived
//! by then, which saves a sleep and a wake-up. On an idle one this costs a microsecond or two.

use std::cell::RefCell;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;

// The standard library parks and unparks single threads only.
#[cfg(any(target_os = "linux", target_os = "android"))]
mod futex;
// Also built for tests on every platform, or most developers would never compile it.
#[cfg(any(test, not(any(target_os = "linux", target_os = "android"))))]
mod park;
mod signals;

#[cfg(any(target_os = "linux", target_os = "android"))]
use futex::Parker;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
use park::Parker;
pub use signals::without_signals;

/// How many times a thread yields before it parks.
const YIELDS_BEFORE_PARK: usize = 8;

/// Blocks the current thread on one of the client's futures. The client thread performs the IO.
///
/// Calling this on the client thread deadlocks.
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// use std::time::Duration;
/// use ticketing::TicketBroker;
/// use ticketing::bridge::block_on;
///
/// let broker = TicketBroker::builder().address(address).build_dedicated()?;
/// block_on(broker.wait_ready(Duration::from_secs(10)))?;
/// block_on(broker.close());
/// # Ok::<(), ticketing::TicketError>(())
/// ```
pub fn block_on<F: Future>(future: F) -> F::Output {
    // Inside a tokio task, the exhausted budget would never be refilled.
    let mut future = pin!(tokio::task::unconstrained(future));
    let waiter = Arc::new(Waiter { woken: AtomicBool::new(false), parker: Parker::current() });
    let waker = Waker::from(Arc::clone(&waiter));
    let mut context = Context::from_waker(&waker);
    loop {
        match future.as_mut().poll(&mut context) {
            Poll::Ready(output) => return output,
            Poll::Pending => waiter.wait(),
        }
    }
}

/// Lets other tasks run. Tokio's `yield_now` defers the wake-up to its worker, which [`block_on`] may be blocking.
pub(crate) async fn yield_now() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// A thread that is blocked on one future.
struct Waiter {
    woken: AtomicBool,
    parker: Parker,
}

impl Waiter {
    fn wait(&self) {
        let is_woken = || self.woken.swap(false, Ordering::Acquire);
        for _ in 0..YIELDS_BEFORE_PARK {
            if is_woken() {
                return;
            }
            thread::yield_now();
        }
        self.parker.sleep_until(is_woken);
    }
}

impl Wake for Waiter {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        // Thread-local storage is unavailable during thread exit; wake immediately in that case.
        let is_batched = BATCH.try_with(|batch| match &mut *batch.borrow_mut() {
            Some((parkers, count)) => {
                *count += 1;
                self.parker.join(parkers);
                true
            }
            None => false,
        });
        if !is_batched.unwrap_or(false) {
            self.parker.wake();
        }
    }
}

thread_local! {
    /// The threads to wake when this thread's [`WakeBatch`] is dropped, and their number.
    static BATCH: RefCell<Option<(Vec<Parker>, usize)>> = const { RefCell::new(None) };
}

/// Defers this thread's wake-ups of [`block_on`] callers. On drop, wakes them all. The
/// thread must not block while it holds one.
pub(crate) struct WakeBatch {
    /// Makes the type `!Send`.
    _not_send: PhantomData<*const ()>,
}

impl WakeBatch {
    pub(crate) fn begin() -> Self {
        // During thread exit, wake-ups are not batched.
        let _ = BATCH.try_with(|batch| batch.replace(Some((Vec::new(), 0))));
        Self { _not_send: PhantomData }
    }
}

impl Drop for WakeBatch {
    fn drop(&mut self) {
        let (parkers, count) = BATCH.try_with(RefCell::take).ok().flatten().unwrap_or_default();
        parkers.iter().for_each(Parker::wake);
        if count > 1 {
            thread::yield_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::{WakeBatch, block_on};

    /// A timeout that is generous on any machine.
    const LONG: Duration = Duration::from_secs(60);

    /// More threads than share one futex word.
    const THREADS: u32 = 100;

    #[test]
    fn batch_wakes_every_thread() {
        let (report, reports) = mpsc::channel();
        let senders: Vec<_> = (0..THREADS)
            .map(|_| {
                let (sender, receiver) = oneshot::channel();
                let report = report.clone();
                thread::spawn(move || report.send(block_on(receiver)).unwrap());
                sender
            })
            .collect();
        let batch = WakeBatch::begin();
        for (value, sender) in (0..THREADS).zip(senders) {
            sender.send(value).unwrap();
        }
        drop(batch);
        let mut values: Vec<_> = (0..THREADS).map(|_| reports.recv_timeout(LONG).unwrap().unwrap()).collect();
        values.sort_unstable();
        assert_eq!(values, Vec::from_iter(0..THREADS));
    }

    #[test]
    fn wake_that_races_with_park_is_not_lost() {
        let (requests, received) = mpsc::channel::<oneshot::Sender<u32>>();
        let responder = thread::spawn(move || {
            for (round, request) in (0..).zip(received) {
                let _batch = (round % 3 == 0).then(WakeBatch::begin);
                request.send(round).unwrap();
            }
        });
        for round in 0..20_000 {
            let (sender, receiver) = oneshot::channel();
            requests.send(sender).unwrap();
            assert_eq!(block_on(receiver), Ok(round));
        }
        drop(requests);
        responder.join().unwrap();
    }

    /// The contract of every parker implementation.
    macro_rules! parkers {
        ($($kind:ident),*) => {$(
            #[test]
            fn $kind() {
                use std::sync::atomic::{AtomicU32, Ordering};
                use super::$kind::Parker;

                let step = AtomicU32::new(0);
                let (sender, receiver) = mpsc::channel();
                thread::scope(|scope| {
                    for _ in 0..THREADS {
                        let (sender, step) = (sender.clone(), &step);
                        scope.spawn(move || {
                            let parker = Parker::current();
                            for next in 1..=3 {
                                sender.send(parker.clone()).unwrap();
                                parker.sleep_until(|| step.load(Ordering::Acquire) >= next);
                            }
                        });
                    }
                    for next in 1..=3 {
                        // Wait until every thread has reached this step.
                        let parkers: Vec<Parker> =
                            (0..THREADS).map(|_| receiver.recv_timeout(LONG).unwrap()).collect();
                        // The first wake-up is spurious.
                        for now in [next - 1, next] {
                            step.store(now, Ordering::Release);
                            let mut joined = Vec::new();
                            parkers.iter().for_each(|parker| parker.join(&mut joined));
                            joined.iter().for_each(Parker::wake);
                        }
                    }
                });
            }
        )*};
    }

    parkers!(park);
    #[cfg(any(target_os = "linux", target_os = "android"))]
    parkers!(futex);
}
