//! The `hold` calls of the async client.

use crate::client::TicketBroker;
use crate::config::options::{AcquireOptions, AcquirePolicy, HoldOptions};
use crate::lock::block::{Block, HoldGuard};
use crate::operation::error::TicketError;
use crate::operation::input::{Invalid, hold_renewal_secs, lease_for_min_hold};

impl TicketBroker {
    /// Runs `work` under the lock `key`, and returns its output unless the lock was lost.
    ///
    /// The call waits up to 60 s, and [resolves](crate::Acquire::resolve) an acquire that gets no response. The
    /// lease is 30 s, and is renewed while the work runs, so work that hangs keeps the lock until the server's
    /// `--max-hold`. A loss or a [close](Self::close) drops the future of the work.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # async fn charge(_token: u64) -> std::io::Result<u32> { Ok(7) }
    /// # let broker = ticketing::TicketBroker::connect([address])?;
    /// let receipt = broker.hold("order:7", async |block| charge(block.token()).await).await??;
    /// # assert_eq!(receipt, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// - `NotHeld`, with a [reason](TicketError::loss_reason): the lock was lost, or a close cancelled the work. The
    ///   work has started, and may have committed.
    /// - `Unsupported`: the server does not renew leases, and `keep` is unset or exceeds the lease. The work has not started.
    /// - `InsufficientLease`: the grant arrived late, and could not be renewed. The work has not started.
    /// - The errors of [`acquire`](Self::acquire). The work has not started.
    ///
    /// A release that fails for another reason is logged as a warning.
    pub async fn hold<F: Future>(
        &self,
        key: &str,
        work: impl FnOnce(Block) -> F,
    ) -> Result<F::Output, TicketError> {
        self.hold_with(key, HoldOptions::default(), work).await
    }

    /// Like [`hold`](Self::hold), with options.
    ///
    /// # Errors
    /// See [`hold`](Self::hold).
    pub async fn hold_with<F: Future>(
        &self,
        key: &str,
        options: HoldOptions,
        work: impl FnOnce(Block) -> F,
    ) -> Result<F::Output, TicketError> {
        self.hold_guard_with(key, options).await?.run(work).await
    }

    /// Like [`hold`](Self::hold), but returns `None` without waiting if the lock is held.
    ///
    /// # Errors
    /// See [`hold`](Self::hold). An outage is an error, not `None`.
    pub async fn try_hold<F: Future>(
        &self,
        key: &str,
        work: impl FnOnce(Block) -> F,
    ) -> Result<Option<F::Output>, TicketError> {
        self.try_hold_with(key, HoldOptions::default(), work).await
    }

    /// Like [`try_hold`](Self::try_hold), with options. With a [minimum hold](HoldOptions::with_hold_at_least), a
    /// job that several hosts schedule runs once.
    ///
    /// # Errors
    /// See [`try_hold`](Self::try_hold).
    pub async fn try_hold_with<F: Future>(
        &self,
        key: &str,
        options: HoldOptions,
        work: impl FnOnce(Block) -> F,
    ) -> Result<Option<F::Output>, TicketError> {
        let Some(running) = self.try_hold_guard(key, options).await? else { return Ok(None) };
        running.run(work).await.map(Some)
    }

    /// Like [`hold_with`](Self::hold_with), for 1 to 256 exclusive locks. Free keys take one round trip together.
    ///
    /// # Errors
    /// See [`hold`](Self::hold) and [`acquire_all`](Self::acquire_all).
    pub async fn hold_all<K: AsRef<str>, F: Future>(
        &self,
        keys: impl IntoIterator<Item = K>,
        options: HoldOptions,
        work: impl FnOnce(Block) -> F,
    ) -> Result<F::Output, TicketError> {
        self.hold_guard_all(keys, options).await?.run(work).await
    }

    /// Like [`hold`](Self::hold), for code that locks in one function and unlocks in another. The lock is renewed
    /// until the guard is ended with [`HoldGuard::exit`], or dropped, which any task or thread may do.
    ///
    /// A loss or a [close](Self::close) cancels nothing, so long work checks [`Block::should_stop`] or waits on
    /// [`Block::monitor`]. A close waits for the guard until the drain timeout, and then lets the lease expire.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let broker = ticketing::TicketBroker::connect([address])?;
    /// let guard = broker.hold_guard("upload:7").await?;
    /// println!("write with the token {}", guard.token());
    /// guard.exit().await
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Those of [`hold`](Self::hold) after which the work has not started.
    pub async fn hold_guard(&self, key: &str) -> Result<HoldGuard, TicketError> {
        self.hold_guard_with(key, HoldOptions::default()).await
    }

    /// Like [`hold_guard`](Self::hold_guard), with options. A wait of 0 tries once.
    ///
    /// # Errors
    /// See [`hold_guard`](Self::hold_guard). `Timeout` if the lock stays held.
    pub async fn hold_guard_with(&self, key: &str, options: HoldOptions) -> Result<HoldGuard, TicketError> {
        let (request, policy) = check(options)?;
        let acquire = self.acquire_with(key, request).limit(options.limit).with_policy(policy);
        HoldGuard::enter(acquire.await?.into(), options).await
    }

    /// Like [`hold_guard_with`](Self::hold_guard_with), for the locks of [`hold_all`](Self::hold_all).
    ///
    /// # Errors
    /// See [`hold_guard`](Self::hold_guard) and [`acquire_all`](Self::acquire_all).
    pub async fn hold_guard_all<K: AsRef<str>>(
        &self,
        keys: impl IntoIterator<Item = K>,
        options: HoldOptions,
    ) -> Result<HoldGuard, TicketError> {
        let (request, policy) = check(options)?;
        if options.limit != 1 {
            return Err(Invalid::shared_multi_lock().into());
        }
        let acquire = self.acquire_all_with(keys, request).with_policy(policy);
        HoldGuard::enter(acquire.await?.into(), options).await
    }

    /// Like [`hold_guard_with`](Self::hold_guard_with) with no wait by default. Returns `None` if the lock is held.
    pub(crate) async fn try_hold_guard(
        &self,
        key: &str,
        options: HoldOptions,
    ) -> Result<Option<HoldGuard>, TicketError> {
        match self.hold_guard_with(key, options.with_wait(options.wait.unwrap_or_default())).await {
            Err(error) if error.is_timeout() => Ok(None),
            started => started.map(Some),
        }
    }
}

fn check(options: HoldOptions) -> Result<(AcquireOptions, AcquirePolicy), Invalid> {
    let wait = options.wait.unwrap_or(HoldOptions::WAIT);
    let lease = lease_for_min_hold(options.lease, options.hold_at_least)?;
    let max_renewal_secs = Some(hold_renewal_secs(options.lease));
    let HoldOptions { deadline, keep, .. } = options;
    let policy = AcquirePolicy { resolve: true, deadline, is_hold: true, keep, max_renewal_secs };
    Ok((AcquireOptions { wait, lease, min_remaining: None }, policy))
}
