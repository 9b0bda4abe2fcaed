//! The `hold` calls of the blocking client.

use std::ops::Deref;

use super::client::TicketBroker;
use super::monitor::Kept;
use crate::config::options::HoldOptions;
use crate::lock::block;
use crate::lock::grant::PortableGrant;
use crate::operation::error::TicketError;
use crate::system::threads::block_on;

/// The locks of a running [`hold`](TicketBroker::hold). See the async [`Block`](crate::Block).
#[derive(Clone, Debug)]
pub struct Block(block::Block);

impl Block {
    /// The fencing token. For several locks, use [`grants`](Self::grants).
    #[must_use]
    pub fn token(&self) -> u64 {
        self.0.token()
    }

    /// Returns the underlying locks as plain data, in bytewise key order.
    #[must_use]
    pub fn grants(&self) -> Vec<PortableGrant> {
        self.0.tickets().iter().map(crate::Ticket::grant).collect()
    }

    /// Returns a handle with which any thread can wait for a stop request or a loss.
    #[must_use]
    pub fn monitor(&self) -> Kept {
        Kept(self.0.monitor())
    }

    /// Whether a stop was requested or the lock is lost. Check it between steps.
    #[must_use]
    pub fn should_stop(&self) -> bool {
        self.0.should_stop()
    }
}

/// A [`hold`](TicketBroker::hold) without a closure. See the async [`HoldGuard`](crate::HoldGuard).
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock immediately"]
pub struct HoldGuard {
    block: Block,
    inner: block::HoldGuard,
}

impl HoldGuard {
    fn new(inner: block::HoldGuard) -> Self {
        Self { block: Block(block::Block::clone(&inner)), inner }
    }

    /// Ends the hold as the end of a block does, and releases its locks.
    ///
    /// # Errors
    /// See the async [`exit`](crate::HoldGuard::exit).
    pub fn exit(self) -> Result<(), TicketError> {
        self.run(drop)
    }

    /// Like [`exit`](Self::exit), but succeeds only if the server has confirmed the release.
    ///
    /// # Errors
    /// See the async [`release`](crate::HoldGuard::release).
    pub fn release(self) -> Result<(), TicketError> {
        drop(self.block);
        block_on(self.inner.release())
    }

    fn run<T>(self, work: impl FnOnce(Block) -> T) -> Result<T, TicketError> {
        let result = work(self.block);
        block_on(self.inner.exit()).map(|()| result)
    }
}

impl Deref for HoldGuard {
    type Target = Block;

    fn deref(&self) -> &Block {
        &self.block
    }
}

impl TicketBroker {
    /// Runs `work` under the lock `key`, and returns its result unless the lock was lost. The thread is never
    /// interrupted, so long work checks [`Block::should_stop`].
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let broker = ticketing::blocking::TicketBroker::connect([server.addr().to_string()])?;
    /// # fn charge(_token: u64) -> std::io::Result<()> { Ok(()) }
    /// broker.hold("order:7", |block| charge(block.token()))??;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// See the async [`hold`](crate::TicketBroker::hold).
    pub fn hold<T>(&self, key: &str, work: impl FnOnce(Block) -> T) -> Result<T, TicketError> {
        self.hold_with(key, HoldOptions::default(), work)
    }

    /// Like [`hold`](Self::hold), with options.
    ///
    /// # Errors
    /// See the async [`hold`](crate::TicketBroker::hold).
    pub fn hold_with<T>(
        &self,
        key: &str,
        options: HoldOptions,
        work: impl FnOnce(Block) -> T,
    ) -> Result<T, TicketError> {
        self.hold_guard_with(key, options)?.run(work)
    }

    /// Like [`hold`](Self::hold), but returns `None` without waiting if the lock is held.
    ///
    /// # Errors
    /// See the async [`try_hold`](crate::TicketBroker::try_hold).
    pub fn try_hold<T>(&self, key: &str, work: impl FnOnce(Block) -> T) -> Result<Option<T>, TicketError> {
        self.try_hold_with(key, HoldOptions::default(), work)
    }

    /// Like [`try_hold`](Self::try_hold), with options.
    ///
    /// # Errors
    /// See the async [`try_hold`](crate::TicketBroker::try_hold).
    pub fn try_hold_with<T>(
        &self,
        key: &str,
        options: HoldOptions,
        work: impl FnOnce(Block) -> T,
    ) -> Result<Option<T>, TicketError> {
        let running = block_on(self.0.broker().try_hold_guard(key, options))?;
        running.map(|running| HoldGuard::new(running).run(work)).transpose()
    }

    /// Like [`hold_with`](Self::hold_with), for 1 to 256 exclusive locks.
    ///
    /// # Errors
    /// See the async [`hold_all`](crate::TicketBroker::hold_all).
    pub fn hold_all<K: AsRef<str>, T>(
        &self,
        keys: impl IntoIterator<Item = K>,
        options: HoldOptions,
        work: impl FnOnce(Block) -> T,
    ) -> Result<T, TicketError> {
        self.hold_guard_all(keys, options)?.run(work)
    }

    /// Like [`hold`](Self::hold), for code that locks in one function and unlocks in another. The lock is renewed
    /// until the guard is ended with [`HoldGuard::exit`], or dropped, which any thread may do.
    ///
    /// # Errors
    /// See the async [`hold_guard`](crate::TicketBroker::hold_guard).
    pub fn hold_guard(&self, key: &str) -> Result<HoldGuard, TicketError> {
        self.hold_guard_with(key, HoldOptions::default())
    }

    /// Like [`hold_guard`](Self::hold_guard), with options. A wait of 0 tries once.
    ///
    /// # Errors
    /// See the async [`hold_guard_with`](crate::TicketBroker::hold_guard_with).
    pub fn hold_guard_with(&self, key: &str, options: HoldOptions) -> Result<HoldGuard, TicketError> {
        block_on(self.0.broker().hold_guard_with(key, options)).map(HoldGuard::new)
    }

    /// Like [`hold_guard_with`](Self::hold_guard_with), for the locks of [`hold_all`](Self::hold_all).
    ///
    /// # Errors
    /// See the async [`hold_guard_all`](crate::TicketBroker::hold_guard_all).
    pub fn hold_guard_all<K: AsRef<str>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        options: HoldOptions,
    ) -> Result<HoldGuard, TicketError> {
        block_on(self.0.broker().hold_guard_all(keys, options)).map(HoldGuard::new)
    }
}
