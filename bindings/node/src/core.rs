//! The client, as exposed to JavaScript.

use std::future::Future;
use std::sync::{Arc, OnceLock};

use napi::bindgen_prelude::{Array, BigInt, Either, Env, External, Float64ArraySlice, Function};
use napi_derive::napi;
use ticketing::embed::{Embedded, Locks};
use ticketing::{AcquireOptions, ConnectionStatus};

use crate::call_table::CallTable;
use crate::completions::Completions;
use crate::failure::{Failure, Uncertain};
use crate::outcome::Outcome;
use crate::settings::{Settings, duration};
use crate::submissions::{Submissions, options};

/// A client and the thread that runs its connections.
///
/// JavaScript assigns each call a number, under which [`take`](Core::take) returns its outcome. A ticket
/// is stored under the number of the call that acquired it.
#[napi]
pub struct Core {
    /// `None` after [`end`](Core::end).
    embedded: Option<Embedded>,
    calls: Arc<CallTable>,
}

impl Drop for Core {
    /// With calls in flight, this runs only when the environment exits. Acquires are cancelled, held
    /// locks are released, and releases continue.
    fn drop(&mut self) {
        if let Some(embedded) = &self.embedded {
            let calls = Arc::clone(&self.calls);
            embedded.run(move |_| calls.clear());
        }
    }
}

/// Starts a client, which connects in the background. `deliver` is called when outcomes are available.
#[napi(catch_unwind)]
pub fn start(settings: Settings, deliver: Function<'_, (), ()>) -> napi::Result<Either<Core, Failure>> {
    let builder = match settings.into_builder() {
        Ok(builder) => builder,
        Err(failure) => return Ok(Either::B(*failure)),
    };
    let calls = Arc::new(CallTable::new(Completions::new(&deliver)?));
    Ok(match Embedded::start(builder) {
        Ok(embedded) => Either::A(Core { embedded: Some(embedded), calls }),
        Err(error) => Either::B(error.into()),
    })
}

#[napi]
impl Core {
    /// Starts the first `count` [submissions](Submissions), whose keys are concatenated in `keys`.
    #[napi(catch_unwind)]
    pub fn begin(&self, submissions: Float64ArraySlice<'_>, count: u32, keys: String) -> napi::Result<()> {
        self.submit(Submissions::new(&submissions, count as usize, keys, Arc::clone(&self.calls)))
    }

    /// Starts a multi-lock acquire. Times are in seconds; a negative `min_remaining` means unset.
    #[napi(catch_unwind)]
    pub fn acquire_all(
        &self,
        number: u32,
        keys: Vec<String>,
        wait: f64,
        lease: f64,
        min_remaining: f64,
    ) -> napi::Result<()> {
        let options = options(wait, lease, min_remaining);
        self.submit(Submissions::of_several(number, keys, options, Arc::clone(&self.calls)))
    }

    /// Queries the queue position of an acquire. Reports it as not queued if there is no number or the
    /// call has completed.
    #[napi(catch_unwind)]
    pub fn place(&self, number: u32, key: String, of: Option<u32>) -> napi::Result<()> {
        let embedded = self.embedded()?;
        let (broker, calls) = (embedded.broker().clone(), Arc::clone(&self.calls));
        let found = Arc::new(OnceLock::new());
        let waiting = Arc::clone(&found);
        // Look it up in submission order: by the time the call is polled, the number may have been
        // reused.
        embedded.run(move |_| {
            let _ = found.set(of.and_then(|of| calls.placement(of)));
        });
        self.call(number, async move {
            let placement = waiting.get().cloned().flatten().unwrap_or_else(|| {
                // An acquire that is never started, and therefore not queued.
                broker.acquire_with(&key, AcquireOptions::default()).placement()
            });
            placement.place().await
        })
    }

    /// Releases a lock by key and token.
    #[napi(catch_unwind)]
    pub fn release_token(&self, number: u32, key: String, token: BigInt) -> napi::Result<()> {
        let (false, token, true) = token.get_u64() else {
            return Err(napi::Error::from_reason("token must be an unsigned 64-bit integer"));
        };
        let broker = self.embedded()?.broker().clone();
        self.call(number, async move { broker.release(&key, token).await })
    }

    /// Resolves an indeterminate acquire to a ticket or to nothing.
    #[napi(catch_unwind)]
    pub fn verify(&self, number: u32, uncertain: &External<Uncertain>, timeout: f64) -> napi::Result<()> {
        let (error, timeout) = (Arc::clone(uncertain), duration(timeout));
        self.call(number, async move { error.verify(timeout).await })
    }

    /// Waits until a session is open.
    #[napi(catch_unwind)]
    pub fn wait_ready(&self, number: u32, timeout: f64) -> napi::Result<()> {
        let (broker, timeout) = (self.embedded()?.broker().clone(), duration(timeout));
        self.call(number, async move { broker.wait_ready(timeout).await })
    }

    /// Closes the client gracefully. Call [`end`](Core::end) afterwards.
    #[napi(catch_unwind)]
    pub fn close(&self, number: u32) -> napi::Result<()> {
        let embedded = self.embedded()?;
        let (broker, calls) = (embedded.broker().clone(), Arc::clone(&self.calls));
        // If the client thread exits before reporting, the client is closed too.
        let closed = move |_| calls.end(number, Some(Outcome::Done));
        embedded.submit(async move { broker.close().await }, closed);
        Ok(())
    }

    /// Frees the resources of a closed client: its descriptors, its idle thread, and the channel to
    /// JavaScript.
    #[napi(catch_unwind)]
    pub fn end(&mut self) {
        if let Some(embedded) = self.embedded.take() {
            embedded.close();
        }
        self.calls.clear();
        self.calls.completions.hang_up();
    }

    /// Returns an error if the ticket has less lease remaining than its acquire required.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn check_lease(&self, number: u32) -> Option<Failure> {
        self.calls.check_lease(number).err().map(Failure::from)
    }

    /// A lower bound on a ticket's remaining lease, in seconds.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn remaining(&self, number: u32) -> f64 {
        self.calls.remaining(number).as_secs_f64()
    }

    /// Renews a ticket's lease.
    #[napi(catch_unwind)]
    pub fn renew(&self, number: u32, ticket: u32, lease: f64) -> napi::Result<()> {
        let renewal = self.calls.renew(ticket, duration(lease));
        self.call(number, async move {
            match renewal {
                Some(renewal) => Outcome::from(renewal.await),
                None => Outcome::Dropped,
            }
        })
    }

    /// Starts auto-renewal of a ticket, or returns the error. Loss of the lock is delivered as an
    /// outcome that belongs to no call.
    #[napi(catch_unwind)]
    pub fn keep(&self, ticket: u32, up_to: f64) -> napi::Result<Option<Failure>> {
        let embedded = self.embedded()?;
        let (token, kept) = match self.calls.keep(ticket, duration(up_to)) {
            Ok(Some(keeping)) => keeping,
            Ok(None) => return Ok(Some(Failure::closed())),
            Err(error) => return Ok(Some(error.into())),
        };
        let calls = Arc::clone(&self.calls);
        embedded.submit(async move { kept.lost().await }, move |is_lost| {
            // If the client thread exits before reporting, the lock is lost too.
            if is_lost.unwrap_or(true) {
                calls.completions.push(ticket, Outcome::Lost(token));
            }
        });
        Ok(None)
    }

    /// Whether an auto-renewed ticket has lost its lock, even if that outcome is still undelivered.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn is_lost(&self, ticket: u32) -> bool {
        self.calls.is_lost(ticket)
    }

    /// Returns the key, fencing token and owner of each lock of a ticket, in acquisition order.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn locks(&self, number: u32) -> Vec<(String, u64, u64)> {
        self.calls.locks(number)
    }

    /// Detaches a ticket and returns the remaining lease of each lock, in seconds. No tickets remain
    /// after [`end`](Core::end).
    #[napi(catch_unwind)]
    #[must_use]
    pub fn detach(&self, number: u32) -> Vec<f64> {
        self.calls
            .take(number)
            .into_iter()
            .flat_map(Locks::detach)
            .map(|grant| grant.remaining.as_secs_f64())
            .collect()
    }

    /// Releases a ticket in the background. Returns whether its lock was still held.
    #[napi(catch_unwind)]
    pub fn give_back(&self, number: u32) -> bool {
        self.calls.take(number).is_some_and(|locks| !locks.remaining().is_zero())
    }

    /// Returns the status of each connection.
    #[napi(catch_unwind)]
    pub fn connections(&self) -> napi::Result<Vec<Connection>> {
        Ok(self.embedded()?.broker().connections().into_iter().map(Connection::from).collect())
    }

    /// Sets whether pending outcomes keep the process alive.
    #[napi(catch_unwind)]
    pub fn keep_alive(&self, env: &Env, alive: bool) -> napi::Result<()> {
        self.calls.completions.keep_alive(env, alive)
    }

    /// Takes the outcomes that have arrived since the last call.
    #[napi(catch_unwind)]
    pub fn take<'env>(&self, env: &'env Env) -> napi::Result<Array<'env>> {
        self.calls.completions.take(env)
    }
}

impl Core {
    /// JavaScript makes no requests after `end`.
    fn embedded(&self) -> napi::Result<&Embedded> {
        self.embedded.as_ref().ok_or_else(|| napi::Error::from_reason("client is closed"))
    }

    fn submit(&self, submissions: Submissions) -> napi::Result<()> {
        let embedded = self.embedded()?;
        let broker = embedded.broker().clone();
        embedded.run(move |here| submissions.begin(here, &broker));
        Ok(())
    }

    pub(crate) fn call<F>(&self, number: u32, future: F) -> napi::Result<()>
    where
        F: Future<Output: Into<Outcome> + Send> + Send + 'static,
    {
        let calls = Arc::clone(&self.calls);
        self.embedded()?.submit(future, move |outcome| calls.end(number, outcome));
        Ok(())
    }
}

/// The status of one connection.
#[napi(object, object_from_js = false)]
pub struct Connection {
    /// The configured address.
    pub address: String,
    /// Whether a session is open.
    pub open: bool,
    /// The server's fencing domain.
    pub domain: Option<String>,
    /// The server's node id.
    pub node: Option<u64>,
    /// Whether that node is the leader.
    pub leads: Option<bool>,
    /// Whether protocol extension 1 is in use.
    pub extension: bool,
    /// Why there is no session.
    pub last_error: Option<String>,
}

impl From<ConnectionStatus> for Connection {
    fn from(status: ConnectionStatus) -> Self {
        let ConnectionStatus { address, open, domain, node, leads, extension, last_error } = status;
        let domain = domain.map(|domain| domain.to_string());
        Self { address, open, domain, node, leads, extension, last_error }
    }
}
