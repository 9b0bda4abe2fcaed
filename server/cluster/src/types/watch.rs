//! The watch channel that openraft uses.
//!
//! A leader polls its watch channels about a hundred times per commit, and sends on them twenty times. tokio's
//! channel locks on every poll, and eight times per send, because it is built for many receivers on many threads.
//! Here a receiver stays registered until the next change, so a repeated poll is one atomic load.

use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::task::{Poll, Waker};

use openraft::rt::watch::{RecvError, SendError};
use openraft::rt::{OptionalSend, OptionalSync, WatchReceiver, WatchSender};

/// The bit of the state that is set when the last sender is dropped. The other bits count the changes.
const CLOSED: u64 = 1;
const CHANGE: u64 = 2;

/// Selects this channel in the [runtime](super::runtime).
pub(crate) struct Watch;

struct Shared<T> {
    value: RwLock<T>,
    /// Changes only while `waiters` is locked, so no receiver registers between a change and its notification.
    state: AtomicU64,
    /// At most one waker per receiver ID.
    waiters: Mutex<Vec<(u64, Waker)>>,
    next_id: AtomicU64,
}

impl<T> Shared<T> {
    fn value(&self) -> RwLockReadGuard<'_, T> {
        self.value.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> u64 {
        self.state.load(Ordering::Acquire)
    }

    fn waiters(&self) -> MutexGuard<'_, Vec<(u64, Waker)>> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds to the state, drops `guard`, and then wakes the receivers.
    fn publish(&self, increment: u64, guard: impl Sized) {
        let mut waiters = self.waiters();
        self.state.store(self.state() + increment, Ordering::Release);
        let woken = std::mem::take(&mut *waiters);
        drop((waiters, guard));
        woken.into_iter().for_each(|(_, waker)| waker.wake());
    }

    fn receiver(self: &Arc<Self>, seen: u64) -> Receiver<T> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        Receiver { shared: Arc::clone(self), id, seen, registered: None }
    }
}

/// Shared by the senders. Closes the channel when it is dropped.
struct Open<T>(Arc<Shared<T>>);

impl<T> Drop for Open<T> {
    fn drop(&mut self) {
        self.0.publish(CLOSED, ());
    }
}

pub(crate) struct Sender<T>(Arc<Open<T>>);

pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    id: u64,
    /// The last state that this receiver has seen, without [`CLOSED`].
    seen: u64,
    /// A waker that is in `waiters` for as long as the state equals `seen`.
    registered: Option<Waker>,
}

impl openraft::rt::Watch for Watch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        let (state, waiters, next_id) = Default::default();
        let shared = Arc::new(Shared { value: RwLock::new(init), state, waiters, next_id });
        let receiver = shared.receiver(0);
        (Sender(Arc::new(Open(shared))), receiver)
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: Send + Sync> WatchSender<Watch, T> for Sender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        let has_receivers = Arc::strong_count(&self.0.0) > 1;
        if !has_receivers {
            return Err(SendError(value));
        }
        self.send_if_modified(|current| {
            std::mem::swap(current, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.0.0.value.write().unwrap_or_else(PoisonError::into_inner);
        let is_modified = modify(&mut value);
        if is_modified {
            self.0.0.publish(CHANGE, value);
        }
        is_modified
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.0.value()
    }

    fn subscribe(&self) -> Receiver<T> {
        self.0.0.receiver(self.0.0.state())
    }
}

impl<T> Receiver<T> {
    fn poll_changed(&mut self, waker: &Waker) -> Poll<Result<(), RecvError>> {
        let mut state = self.shared.state();
        if state == self.seen && !self.registered.as_ref().is_some_and(|known| known.will_wake(waker)) {
            let mut waiters = self.shared.waiters();
            state = self.shared.state();
            if state == self.seen {
                waiters.retain(|(id, _)| *id != self.id);
                waiters.push((self.id, waker.clone()));
                drop(waiters);
                self.registered = Some(waker.clone());
            }
        }
        if state == self.seen {
            Poll::Pending
        } else if state & !CLOSED == self.seen {
            Poll::Ready(Err(RecvError(())))
        } else {
            self.seen = state & !CLOSED;
            self.registered = None;
            Poll::Ready(Ok(()))
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.shared.receiver(self.seen)
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        if self.registered.is_some() {
            self.shared.waiters().retain(|(id, _)| *id != self.id);
        }
    }
}

impl<T: Send + Sync> WatchReceiver<Watch, T> for Receiver<T> {
    fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> + Send {
        poll_fn(|context| self.poll_changed(context.waker()))
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value();
        let version = self.shared.state() & !CLOSED;
        if std::mem::replace(&mut self.seen, version) != version {
            self.registered = None;
        }
        value
    }
}

#[cfg(test)]
mod tests {
    use std::task::Wake;
    use std::time::Duration;

    use openraft::rt::Watch as _;

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicU64);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_change_wakes_the_latest_waker_of_each_live_receiver_once() {
        let (sender, mut receiver) = Watch::channel(0);
        let [earlier, latest] = <[Arc<Wakes>; 2]>::default();
        let wakers = [&earlier, &latest, &latest].map(|wakes| Waker::from(Arc::clone(wakes)));
        assert!(receiver.poll_changed(&wakers[0]).is_pending());
        for round in 1..=4 {
            assert!(receiver.clone().poll_changed(&wakers[0]).is_pending());
            wakers[1..].iter().for_each(|waker| assert!(receiver.poll_changed(waker).is_pending()));
            sender.send(round).unwrap();
            assert_eq!([&earlier, &latest].map(|wakes| wakes.0.load(Ordering::Relaxed)), [0, round]);
            // Either way of seeing the change must make the next poll register again.
            if round % 2 == 0 {
                assert_eq!(receiver.poll_changed(&wakers[1]), Poll::Ready(Ok(())));
            } else {
                assert_eq!(*receiver.borrow_and_update(), round);
            }
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_notification_is_lost_between_threads() {
        let ((ping, pinged), (pong, ponged)) = (Watch::channel(0), Watch::channel(0));
        let sides = [(ping, ponged), (pong, pinged)].map(|(sender, mut receiver)| {
            let runtime = tokio::runtime::Handle::current();
            tokio::task::spawn_blocking(move || {
                for round in 1..=5_000 {
                    sender.send_if_greater(round);
                    runtime.block_on(async {
                        // A plain timeout would poll the receiver once more, and hide the loss.
                        tokio::select! {
                            biased;
                            () = tokio::time::sleep(Duration::from_secs(60)) => panic!("not woken in round {round}"),
                            reached = receiver.wait_until_ge(&round) => reached.unwrap(),
                        }
                    });
                }
            })
        });
        for side in sides {
            side.await.unwrap();
        }
    }
}
