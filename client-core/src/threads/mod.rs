//! Threads that wait for a future, woken many at a time.
//!
//! To wake a thread costs a system call, and the thread that is woken may take the core from
//! the one that woke it. One read brings the answers of many callers, so their threads are
//! woken [together](Together), at its end: Linux wakes any of the threads that wait on one
//! word in one call. Elsewhere each costs a call of its own.
//!
//! Then they go first: what they ask for next is there when the broker's thread goes on, and
//! leaves in one write. Otherwise each would find that thread asleep, and have to wake it.
//!
//! And whoever is about to wait lets others run first, a few times. On a busy machine the answer is
//! often there by then, and nobody sleeps and is woken; on an idle one it costs a microsecond or
//! two.

use std::cell::RefCell;
use std::future::Future;
use std::marker::PhantomData;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;

// The standard library parks and unparks single threads only.
#[cfg(any(target_os = "linux", target_os = "android"))]
mod futex;
// Built for the tests everywhere, or most developers would never compile it.
#[cfg(any(test, not(any(target_os = "linux", target_os = "android"))))]
mod park;
mod signals;

#[cfg(any(target_os = "linux", target_os = "android"))]
use futex::Parker;
#[cfg(not(any(target_os = "linux", target_os = "android")))]
use park::Parker;
pub use signals::without_signals;

/// How often a thread lets others run before it sleeps: bench/README.md has what it gains.
const PATIENCE: usize = 8;

/// Runs a future of a broker to its end on this thread; the broker's thread does its IO.
///
/// Not for that thread itself, where it would wait for ever; see
/// [`is_own_thread`](crate::embed::Embedded::is_own_thread).
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// use std::time::Duration;
/// use ticketing::TicketBroker;
/// use ticketing::embed::{Embedded, block_on};
///
/// let embedded = Embedded::start(TicketBroker::builder().address(address))?;
/// block_on(embedded.broker().wait_ready(Duration::from_secs(10)))?;
/// embedded.close();
/// # Ok::<(), ticketing::TicketError>(())
/// ```
pub fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let waiter = Arc::new(Waiter { woken: AtomicBool::new(false), parker: Parker::of_this_thread() });
    let waker = Waker::from(Arc::clone(&waiter));
    let mut context = Context::from_waker(&waker);
    loop {
        match future.as_mut().poll(&mut context) {
            Poll::Ready(output) => return output,
            Poll::Pending => waiter.wait(),
        }
    }
}

/// A thread that waits for one future.
struct Waiter {
    woken: AtomicBool,
    parker: Parker,
}

impl Waiter {
    fn wait(&self) {
        let is_woken = || self.woken.swap(false, Ordering::Acquire);
        for _ in 0..PATIENCE {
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
        // A thread that is about to end gathers nothing any more.
        let is_gathered = GATHERED.try_with(|gathered| match &mut *gathered.borrow_mut() {
            Some(parkers) => {
                self.parker.join(parkers);
                true
            }
            None => false,
        });
        if !is_gathered.unwrap_or(false) {
            self.parker.wake();
        }
    }
}

thread_local! {
    /// Who is to be woken by this thread at the end of its [`WakeBatch`].
    static GATHERED: RefCell<Option<Vec<Parker>>> = const { RefCell::new(None) };
}

/// While it lives, this thread wakes nobody who waits in [`block_on`]; its end wakes them
/// all, and lets them go first. For code that never waits itself.
pub(crate) struct WakeBatch {
    /// Bound to its thread.
    _here: PhantomData<*const ()>,
}

impl WakeBatch {
    pub(crate) fn begin() -> Self {
        // A thread that is about to end wakes each at once.
        let _ = GATHERED.try_with(|gathered| gathered.replace(Some(Vec::new())));
        Self { _here: PhantomData }
    }
}

impl Drop for WakeBatch {
    fn drop(&mut self) {
        let parkers = GATHERED.try_with(RefCell::take).ok().flatten().unwrap_or_default();
        if !parkers.is_empty() {
            parkers.iter().for_each(Parker::wake);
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

    /// Longer than any machine needs for anything here.
    const LONG: Duration = Duration::from_secs(60);

    /// More than sleep on one word.
    const THREADS: u32 = 100;

    #[test]
    fn those_who_are_woken_together_all_wake() {
        let (report, reports) = mpsc::channel();
        let senders: Vec<_> = (0..THREADS)
            .map(|_| {
                let (sender, receiver) = oneshot::channel();
                let report = report.clone();
                thread::spawn(move || report.send(block_on(receiver)).unwrap());
                sender
            })
            .collect();
        let together = WakeBatch::begin();
        for (value, sender) in (0..THREADS).zip(senders) {
            sender.send(value).unwrap();
        }
        drop(together);
        let mut values: Vec<_> = (0..THREADS).map(|_| reports.recv_timeout(LONG).unwrap().unwrap()).collect();
        values.sort_unstable();
        assert_eq!(values, Vec::from_iter(0..THREADS));
    }

    #[test]
    fn no_wake_is_lost_however_it_meets_the_sleep() {
        let (questions, asked) = mpsc::channel::<oneshot::Sender<u32>>();
        let answering = thread::spawn(move || {
            for (turn, question) in (0..).zip(asked) {
                let _together = (turn % 3 == 0).then(WakeBatch::begin);
                question.send(turn).unwrap();
            }
        });
        for turn in 0..20_000 {
            let (sender, receiver) = oneshot::channel();
            questions.send(sender).unwrap();
            assert_eq!(block_on(receiver), Ok(turn));
        }
        drop(questions);
        answering.join().unwrap();
    }

    /// What each kind of parker must keep, on every system.
    macro_rules! parkers {
        ($($kind:ident),*) => {$(
            #[test]
            fn $kind() {
                use std::sync::atomic::{AtomicU32, Ordering};
                use super::$kind::Parker;

                let step = AtomicU32::new(0);
                let (tell, told) = mpsc::channel();
                thread::scope(|scope| {
                    for _ in 0..THREADS {
                        let (tell, step) = (tell.clone(), &step);
                        scope.spawn(move || {
                            for next in 1..=3 {
                                tell.send(Parker::of_this_thread()).unwrap();
                                Parker::of_this_thread().sleep_until(|| step.load(Ordering::Acquire) >= next);
                            }
                        });
                    }
                    for next in 1..=3 {
                        // Everyone has come to this step.
                        let parkers: Vec<Parker> =
                            (0..THREADS).map(|_| told.recv_timeout(LONG).unwrap()).collect();
                        // The first time in vain.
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
