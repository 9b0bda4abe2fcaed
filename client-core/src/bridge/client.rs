//! The client, which creates requests and survives a fork.

use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{self, Either, FutureExt as _};

use super::args::{AcquireArgs, CampaignArgs, Config, seconds};
use super::call::Output;
use super::collected;
use super::elector::Elector;
use super::error::{Core, ErrorInfo};
use super::handle::{Handle, Origin};
use super::request::{Operation, Request, acquired, done, elected, position};
use super::telemetry::Subscription;
use super::unbounded;
use super::watch::Watch;
use crate::config::options::StartPlan;
use crate::connection::Sources;
use crate::election::candidate::Candidate;
use crate::election::leadership::campaign;
use crate::election::observe::observe;
use crate::lease::holder::Lease;
use crate::lock::grant;
use crate::lock::locks::Locks;
use crate::operation::input::{Invalid, check_key, check_lease};
use crate::runtime::Embedded;
use crate::state::acquisition::Lock;
use crate::state::lifecycle::Rules;
use crate::state::quota::QuotaClass;
use crate::system::fork::{ForkGuard, ForkSafeMutex, fork_generation};
use crate::system::padded::Padded;
use crate::{Builder, ConnectionStatus, PortableGrant, TicketBroker, TicketError};

/// A client with a dedicated thread. Cheap to clone; clones share one client.
///
/// The thread exits on [`close`](Client::close), or within seconds after the last clone, handle, monitor and
/// call is dropped. In a forked child, the first use starts a new thread with its own connections.
#[derive(Clone, Debug)]
pub struct Client(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    builder: Builder,
    /// For a forked child, which may have dropped its privileges.
    sources: Sources,
    /// The client of the process that opened it, which a request can use without the mutex.
    original: Core,
    state: ForkSafeMutex<State>,
}

// `original` is never reassigned, and the same client is reachable through the mutex, which ignores poisoning.
impl RefUnwindSafe for Inner {}

#[derive(Clone, Debug)]
struct State {
    core: Core,
    is_closed: bool,
}

impl Client {
    /// Starts a client. Returns immediately and connects in the background.
    ///
    /// # Errors
    /// See [`Builder::build`].
    pub fn open(config: Config) -> Result<Self, ErrorInfo> {
        let builder = config.into_builder()?;
        Self::with(start(&builder, None)?, builder)
    }

    /// Starts a client without a thread, for tests in virtual time. Not part of the stable API.
    #[doc(hidden)]
    pub fn simulated(builder: Builder) -> Result<Self, ErrorInfo> {
        let embedded = Embedded::without_thread(builder.clone().build()?);
        Self::with(Arc::new(Padded(ForkGuard::new(embedded))), builder)
    }

    fn with(original: Core, builder: Builder) -> Result<Self, ErrorInfo> {
        let sources = original.get().ok_or_else(ErrorInfo::forked)?.broker().shared().config.sources.clone();
        let state = ForkSafeMutex::new(State { core: Arc::clone(&original), is_closed: false });
        Ok(Self(Arc::new(Inner { builder, sources, original, state })))
    }

    /// Acquires a lock; see [`TicketBroker::acquire`]. The result is [`Output::Acquired`].
    pub fn acquire(&self, key: String, args: AcquireArgs) -> Request {
        self.request(|| Ok(Operation::Acquire(key, args.check()?)))
    }

    /// Like [`acquire`](Self::acquire), but ignores `args.wait`: only `args.deadline` limits the wait. If the server
    /// cannot extend a wait, it queues again every 255 s. The call has no
    /// [position](super::Call::position).
    pub fn acquire_unbounded(&self, key: String, args: AcquireArgs) -> Request {
        self.request(|| {
            let args = AcquireArgs { wait: 0.0, ..args }.check()?;
            Ok(Operation::other(move |core, broker| {
                let acquire = unbounded::acquire(broker, key, args);
                acquire.then(move |result| acquired(result, core, args.plan))
            }))
        })
    }

    /// Acquires a [set](Handle::is_set) of exclusive locks; see [`TicketBroker::acquire_all`].
    pub fn acquire_all(&self, keys: Vec<String>, args: AcquireArgs) -> Request {
        self.request(|| {
            let exclusive = AcquireArgs { shared: false, limit: None, ..args }.check()?;
            if args.check_limit()? > 1 {
                return Err(ErrorInfo::of_invalid(Invalid::shared_multi_lock()));
            }
            Ok(Operation::AcquireAll(keys, exclusive))
        })
    }

    /// Takes over a detached lock for `lease` seconds; see [`TicketBroker::adopt`]. The result is
    /// [`Output::Acquired`]. If it is never claimed, the lock is released.
    pub fn adopt(&self, grant: PortableGrant, lease: f64) -> Request {
        self.adoption(lease, async move |broker, lease| broker.adopt(&grant, lease).await)
    }

    /// Takes over a [set](Handle::is_set) of detached locks; see [`TicketBroker::adopt_all`].
    pub fn adopt_all(&self, grants: Vec<PortableGrant>, lease: f64) -> Request {
        self.adoption(lease, async move |broker, lease| broker.adopt_all(&grants, lease).await)
    }

    /// Adopts the [JSON form](PortableGrant::to_json) of a grant as one lock, or an array of them as a set.
    pub fn adopt_json(&self, json: &str, lease: f64) -> Request {
        let request = grant::parse(json).and_then(|value| match value.as_array() {
            Some(values) => {
                let grants = values.iter().map(PortableGrant::from_value).collect::<Result<_, _>>()?;
                Ok(self.adopt_all(grants, lease))
            }
            None => Ok(self.adopt(PortableGrant::from_value(&value)?, lease)),
        });
        request.unwrap_or_else(|invalid| ErrorInfo::of_invalid(invalid).into())
    }

    /// Releases a lock by key and token; see [`TicketBroker::release`].
    pub fn release(&self, key: String, token: u64) -> Request {
        let start = move |_, broker: TicketBroker| {
            let mut release = async move { done(broker.release(&key, token).await) }.boxed();
            // Once it has been polled, a release continues after a cancellation.
            match (&mut release).now_or_never() {
                Some(outcome) => Either::Left(future::ready(outcome)),
                None => Either::Right(release),
            }
        };
        self.request(|| Ok(Operation::other(start)))
    }

    /// Renews a detached lock by key and token, for at least `lease` seconds from now. The token does not change. If
    /// more than `lease` remains, the lease can be extended to twice that remainder.
    pub fn renew(&self, key: String, token: u64, lease: f64) -> Request {
        self.request(|| {
            let lease = check_key(&key).and(check_lease(seconds("lease", lease)?));
            let (lease_secs, lock) = (lease.map_err(TicketError::from)?, Lock { key: key.into(), token });
            Ok(Operation::other(move |_, broker| async move {
                let lease = Lease::new(&broker.0.0, lock, Rules::default(), 0, 0);
                let _permit = broker.0.0.admit(QuotaClass::Renewal).map_err(|cause| lease.error(cause))?;
                done(lease.renew_detached(lease_secs).await)
            }))
        })
    }

    /// Queries the length of a key's queue. The result is an [`Output::Position`] whose place is 0.
    pub fn position(&self, key: String) -> Request {
        self.request(|| Ok(Operation::other(move |_, broker| position(&broker, &key, None, None))))
    }

    /// Waits to win an election; see [`TicketBroker::campaign`]. The result is an [`Output::Acquired`] that is
    /// auto-renewed once it is claimed. Hold it in a [block](Handle::enter) like any other lock: its
    /// [monitor](Handle::monitor) reports the loss, and its exit resigns.
    pub fn campaign(&self, name: String, value: String, args: CampaignArgs) -> Request {
        self.request(|| {
            let options = args.check()?;
            Ok(Operation::other(move |core, broker| async move {
                let result = campaign(&broker.0, &name, &value, options).await;
                let ticket =
                    result.map_err(|error| ErrorInfo::of_acquire(error, &core, StartPlan::default()))?;
                Ok(elected(ticket, core))
            }))
        })
    }

    /// Creates an elector. `args` may only set the lease.
    ///
    /// # Errors
    /// `InvalidInput`. In a forked child, also the errors of [`open`](Self::open), or `Closed`.
    #[expect(clippy::needless_pass_by_value, reason = "the same arguments as `campaign`")]
    pub fn elector(&self, name: String, value: String, args: CampaignArgs) -> Result<Elector, ErrorInfo> {
        let core = self.core()?;
        let broker_ref = Arc::clone(&core.get().ok_or_else(ErrorInfo::forked)?.broker().0);
        Ok(Elector::new(core, Candidate::new(broker_ref, &name, &value, args.check()?)?))
    }

    /// Reads the leader, holders and waiters of a key; see [`TicketBroker::status`]. The result is
    /// [`Output::Status`].
    pub fn status(&self, key: String) -> Request {
        self.watch(key, None)
    }

    /// One step of a [watch](crate::Watch::next) of the election `name`. The result is [`Output::Status`].
    pub fn next_leader(&self, name: String, watch: &Watch) -> Request {
        let step = watch.step();
        let start = move |_, broker: TicketBroker| async move {
            let status = observe(&broker.0.0, &name, step.seen).await?;
            Ok(Output::Watched(Box::new((step, status))))
        };
        self.request(|| Ok(Operation::other(start)))
    }

    /// Like [`next_leader`](Self::next_leader), for an API whose caller holds the state. `seen` is the
    /// [`leader_token`](crate::KeyStatus::leader_token) of the previous step, or `None` for the first.
    pub fn watch(&self, name: String, seen: Option<u64>) -> Request {
        let start = move |_, broker: TicketBroker| async move {
            Ok(Output::Status(observe(&broker.0.0, &name, seen).await?))
        };
        self.request(|| Ok(Operation::other(start)))
    }

    /// Waits up to `timeout` seconds for a usable connection; see [`TicketBroker::wait_ready`].
    pub fn wait_ready(&self, timeout: f64) -> Request {
        self.request(|| {
            let timeout = seconds("timeout", timeout)?;
            Ok(Operation::other(move |_, broker| async move { done(broker.wait_ready(timeout).await) }))
        })
    }

    /// Closes the client gracefully; see [`TicketBroker::close`]. It also succeeds if the client is already
    /// closed, and has no effect on the parent process.
    ///
    /// As soon as this returns, monitors report the close, and no grant can be claimed or entered.
    pub fn close(&self) -> Request {
        match self.mark_closed() {
            Some(core) => Request::new(|| Ok((core, Operation::Close))),
            None => Request::done(),
        }
    }

    /// [Closes](Self::close) each client of this process that has the locks of a garbage-collected [`Handle`]. For an
    /// exit hook, which cannot reach a client that was collected too.
    #[must_use]
    pub fn close_collected() -> Vec<Request> {
        collected::cores().into_iter().map(|core| Request::new(|| Ok((core, Operation::Close)))).collect()
    }

    /// Leaves the leases of every garbage-collected `hold` to expire, so that a close at exit does not wait for them.
    pub fn expire_collected_holds() {
        collected::expire_holds();
    }

    /// [Discards](Handle::discard) this client's garbage-collected handles, once none of their work can run any more.
    pub fn discard_collected(&self) {
        collected::discard(&self.0.state.with(|state| Arc::clone(&state.core)));
    }

    /// Closes the client and blocks until its thread has exited, after the last callback.
    ///
    /// On the client thread, this only starts the shutdown.
    pub fn join(&self) {
        if let Some(embedded) = self.mark_closed().as_ref().and_then(|core| core.get()) {
            embedded.close();
        }
    }

    /// Whether the client has been started or used in this process.
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.0.state.with(|state| state.core.get().is_some())
    }

    /// Returns the status of each connection.
    ///
    /// # Errors
    /// In a forked child, the errors of [`open`](Self::open), or `Closed`.
    pub fn connections(&self) -> Result<Vec<ConnectionStatus>, ErrorInfo> {
        Ok(self.core()?.get().ok_or_else(ErrorInfo::forked)?.broker().connections())
    }

    /// Subscribes to the client's events in this process; see [`TicketBroker::subscribe`].
    ///
    /// # Errors
    /// In a forked child, the errors of [`open`](Self::open), or `Closed`.
    pub fn subscribe(&self) -> Result<Subscription, ErrorInfo> {
        Ok(Subscription::new(self.core()?.get().ok_or_else(ErrorInfo::forked)?.broker().subscribe()))
    }

    /// Runs any future as a request, so that a binding's tests can inject faults.
    #[doc(hidden)]
    pub fn inject(&self, future: impl Future<Output = ()> + Send + 'static) -> Request {
        self.request(|| Ok(Operation::other(|_, _| future.map(|()| Ok(Output::Done)))))
    }

    fn adoption<L: Into<Locks>, F>(
        &self,
        lease: f64,
        adopt: impl FnOnce(TicketBroker, Duration) -> F + Send + 'static,
    ) -> Request
    where
        F: Future<Output = Result<L, TicketError>> + Send + 'static,
    {
        self.request(|| {
            let lease = seconds("lease", lease)?;
            Ok(Operation::other(move |core, broker| async move {
                let locks = adopt(broker, lease).await?.into();
                Ok(Output::Acquired(Handle::new(core, locks, Origin::Acquired(StartPlan::default()))))
            }))
        })
    }

    fn request(&self, operation: impl FnOnce() -> Result<Operation, ErrorInfo>) -> Request {
        Request::new(|| operation().and_then(|operation| Ok((self.core()?, operation))))
    }

    /// Returns the client of this process, and starts it on the first use after a fork.
    fn core(&self) -> Result<Core, ErrorInfo> {
        if self.0.original.get().is_some() {
            return Ok(Arc::clone(&self.0.original));
        }
        let mut state = self.0.state.with(|state| state.clone());
        if state.core.get().is_none() && !state.is_closed {
            // If several threads get here, the clients of all but the first are dropped unused.
            let fresh = start(&self.0.builder, Some(&self.0.sources))?;
            state = self.0.state.with(|state| {
                if state.core.get().is_none() && !state.is_closed {
                    state.core = Arc::clone(&fresh);
                }
                state.clone()
            });
        }
        if state.core.get().is_some() { Ok(state.core) } else { Err(ErrorInfo::closed()) }
    }

    /// Returns the client of this process, if there is one. No other can be started afterwards.
    fn mark_closed(&self) -> Option<Core> {
        self.0.state.with(|state| {
            state.is_closed = true;
            state.core.get()?.broker().shared().announce_close();
            Some(Arc::clone(&state.core))
        })
    }
}

fn start(builder: &Builder, parent: Option<&Sources>) -> Result<Core, ErrorInfo> {
    // The handlers must be installed before the first socket exists.
    let _ = fork_generation();
    Ok(Arc::new(Padded(ForkGuard::new(Embedded::start_from(builder.clone(), parent)?))))
}
