//! The broker, as JavaScript has it.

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

/// A broker with the thread on which its connections live.
///
/// JavaScript gives each call a number, under which its outcome will be among those that
/// [`take`](Core::take) returns. A ticket is held under the number of the call that brought it.
#[napi]
pub struct Core {
    /// Until the [end](Core::end).
    embedded: Option<Embedded>,
    calls: Arc<CallTable>,
}

impl Drop for Core {
    /// With calls under way this happens only together with the environment. Nobody
    /// waits for a lock any more, and what is held is given back; a release goes on.
    fn drop(&mut self) {
        if let Some(embedded) = &self.embedded {
            let calls = Arc::clone(&self.calls);
            embedded.run(move |_| calls.clear());
        }
    }
}

/// Starts a broker, which connects in the background. `deliver` is called when
/// there is something to take.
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
    /// Begins the first `count` of these [submissions](Submissions), in which `keys` are named.
    #[napi(catch_unwind)]
    pub fn begin(&self, submissions: Float64ArraySlice<'_>, count: u32, keys: String) -> napi::Result<()> {
        self.submit(Submissions::new(&submissions, count as usize, keys, Arc::clone(&self.calls)))
    }

    /// Begins an acquire of several locks. Times are in seconds; a negative `min_remaining` is none.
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

    /// Asks for the place of an acquire in its queue; of none, if there is no number
    /// or that call is over.
    #[napi(catch_unwind)]
    pub fn place(&self, number: u32, key: String, of: Option<u32>) -> napi::Result<()> {
        let embedded = self.embedded()?;
        let (broker, calls) = (embedded.broker().clone(), Arc::clone(&self.calls));
        let found = Arc::new(OnceLock::new());
        let waiting = Arc::clone(&found);
        // In its turn among the submissions: when the call is polled, that number may be another one's.
        embedded.run(move |_| {
            let _ = found.set(of.and_then(|of| calls.placement(of)));
        });
        self.call(number, async move {
            let placement = waiting.get().cloned().flatten().unwrap_or_else(|| {
                // One that never begins: it is not in the queue either.
                broker.acquire_with(&key, AcquireOptions::default()).placement()
            });
            placement.place().await
        })
    }

    /// Releases by key and token.
    #[napi(catch_unwind)]
    pub fn release_token(&self, number: u32, key: String, token: BigInt) -> napi::Result<()> {
        let (false, token, true) = token.get_u64() else {
            return Err(napi::Error::from_reason("token must be an unsigned 64-bit integer"));
        };
        let broker = self.embedded()?.broker().clone();
        self.call(number, async move { broker.release(&key, token).await })
    }

    /// Clears an uncertain acquire up: a ticket, or nothing.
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

    /// Ends the broker in order. [`end`](Core::end) is to follow.
    #[napi(catch_unwind)]
    pub fn close(&self, number: u32) -> napi::Result<()> {
        let embedded = self.embedded()?;
        let (broker, calls) = (embedded.broker().clone(), Arc::clone(&self.calls));
        // If its thread ends before it can say so, it is closed as well.
        let closed = move |_| calls.end(number, Some(Outcome::Done));
        embedded.submit(async move { broker.close().await }, closed);
        Ok(())
    }

    /// Lets go of all that the process still keeps open for a broker that was closed: descriptors,
    /// its thread, which has nothing left to do, and the way to JavaScript.
    #[napi(catch_unwind)]
    pub fn end(&mut self) {
        if let Some(embedded) = self.embedded.take() {
            embedded.close();
        }
        self.calls.clear();
        self.calls.completions.hang_up();
    }

    /// Why a ticket must not be handed out any more: less is left of its lease than was asked for.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn check_lease(&self, number: u32) -> Option<Failure> {
        self.calls.check_lease(number).err().map(Failure::from)
    }

    /// Seconds that are surely left of the lease of a ticket.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn remaining(&self, number: u32) -> f64 {
        self.calls.remaining(number).as_secs_f64()
    }

    /// Asks for a longer lease of a ticket.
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

    /// Has the lease of a ticket renewed, or says why not. If its lock is lost all the same, that will be
    /// among the outcomes, though it is none of a call.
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
            // If its thread ends before it can say so, it is lost as well.
            if is_lost.unwrap_or(true) {
                calls.completions.push(ticket, Outcome::Lost(token));
            }
        });
        Ok(None)
    }

    /// Whether the lock of a ticket that is kept is lost, also if nobody has taken that outcome yet.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn is_lost(&self, ticket: u32) -> bool {
        self.calls.is_lost(ticket)
    }

    /// Name, fencing token and owner of each lock of a ticket, in the order in which they were taken.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn locks(&self, number: u32) -> Vec<(String, u64, u64)> {
        self.calls.locks(number)
    }

    /// Takes the duty to release a ticket away; what is left of the lease of each of its locks, in
    /// seconds. There is none after the [end](Core::end).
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

    /// Gives a ticket back in the background; whether its lock was still held.
    #[napi(catch_unwind)]
    pub fn give_back(&self, number: u32) -> bool {
        self.calls.take(number).is_some_and(|locks| !locks.remaining().is_zero())
    }

    /// How the connections stand.
    #[napi(catch_unwind)]
    pub fn connections(&self) -> napi::Result<Vec<Connection>> {
        Ok(self.embedded()?.broker().connections().into_iter().map(Connection::from).collect())
    }

    /// Whether the process must go on for what is still to come.
    #[napi(catch_unwind)]
    pub fn keep_alive(&self, env: &Env, alive: bool) -> napi::Result<()> {
        self.calls.completions.keep_alive(env, alive)
    }

    /// What has ended since the last time.
    #[napi(catch_unwind)]
    pub fn take<'env>(&self, env: &'env Env) -> napi::Result<Array<'env>> {
        self.calls.completions.take(env)
    }
}

impl Core {
    /// JavaScript asks for nothing after the end.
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

/// How one connection stands.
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
    /// Whether that node leads.
    pub leads: Option<bool>,
    /// Whether protocol extension 1 is spoken.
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
