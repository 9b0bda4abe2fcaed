//! The client, as exposed to JavaScript.

use std::sync::Arc;

use napi::bindgen_prelude::{BigInt, Either, Either7, Env, External, Float64ArraySlice, Function, Null};
use napi_derive::napi;
use ticketing::bridge::{
    AcquireArgs, Client, ErrorCode, ErrorInfo, Handle, Level, LockInfo, Output, Packet, Queue, Request,
    Slots, Subscription, Watch,
};
use ticketing::{ConnectionStatus, Domain, ErrorKind, Place, Share};

use crate::elector::Candidate;
use crate::event_loop::EventLoop;
use crate::failure::Failure;
use crate::options::{acquire_args, campaign_args};
use crate::packets::name;
use crate::settings::Settings;
use crate::telemetry::{LogRecord, TelemetryEvent, numbered};
use crate::waker::Waker;
use crate::{packets, warnings};

/// A client with its completion queue.
///
/// A method with a `slot` starts a call, which [`drain`](Core::drain) later reports under that [name](name). A
/// `ticket` is the name of the call that acquired it. Durations are in seconds, and `options` are
/// [encoded](crate::options) as numbers.
#[napi]
pub struct Core {
    slots: Slots,
    /// `None` after [`free`](Core::free).
    client: Option<Client>,
    queue: Queue,
    waker: Arc<Waker>,
    event_loop: Option<EventLoop>,
    subscription: Option<Subscription>,
    logs: Option<Queue>,
    /// The domain of the last [`Granted`], which JavaScript also stores.
    domain: Option<Domain>,
}

/// The number of holders and waiters of a key, and the token (0 if there is none) and value of its leader.
type Status = (u32, u32, u64, Option<String>);

type Claimed = Either7<Granted, [u32; 2], Status, Failure, (), u128, Null>;

/// A warning about `keep`, or a failure.
type Problem = Either<String, Failure>;

/// Starts a client, which connects in the background. `deliver` is called when calls may have completed. With
/// `may_borrow`, the runtime's event loop is libuv's.
#[napi(catch_unwind)]
pub fn start(
    env: &Env,
    settings: Settings,
    may_borrow: bool,
    deliver: Function<'_, (), ()>,
) -> napi::Result<Either<Core, Failure>> {
    let client = match settings.try_into().and_then(Client::open) {
        Ok(client) => Some(client),
        Err(error) => return Ok(Either::B(error.into())),
    };
    let waker = Arc::new(Waker::new(&deliver)?);
    warnings::subscribe(&waker);
    let remote = Arc::clone(&waker);
    let queue = Queue::with_callback(move || remote.wake());
    let slots = Slots::new(&queue);
    let event_loop = may_borrow.then(|| EventLoop::attach(*env, &queue, &deliver)).flatten();
    Ok(Either::A(Core {
        slots,
        client,
        queue,
        waker,
        event_loop,
        subscription: None,
        logs: None,
        domain: None,
    }))
}

/// Creates a watch for [`Core::status`].
#[napi(catch_unwind)]
#[must_use]
pub fn new_watch() -> External<Watch> {
    External::new(Watch::default())
}

#[napi]
impl Core {
    /// Sends the first `count` [records](packets::Record). `keys` has the key of each acquire.
    #[napi(catch_unwind)]
    pub fn send(&self, records: Float64ArraySlice<'_>, count: u32, keys: Vec<String>) {
        if let (Some(client), Some(records)) = (&self.client, records.as_chunks().0.get(..count as usize)) {
            self.event_loop.as_ref().inspect(|it| it.start_batch());
            self.slots.send_all(packets::decode(records, keys, client, self.subscription.is_some()));
        }
    }

    /// Removes the queued events, and returns them [encoded](packets::encode).
    #[napi(catch_unwind)]
    #[must_use]
    pub fn drain(&self) -> Vec<f64> {
        self.queue.drain(usize::MAX).iter().filter_map(packets::encode).collect()
    }

    /// Takes the result of a completed call: a ticket, a queue position, a key's status, a
    /// failure, or nothing. `null` means that the call is still pending. With `enters`, it also
    /// [enters](Core::enter) the block of a ticket.
    ///
    /// Node-API builds objects slowly. If a ticket has no share, no warning and the domain of the previous
    /// ticket, the result is therefore one integer: the token in the upper half, and the owner in the lower.
    #[napi(catch_unwind)]
    pub fn claim(&mut self, slot: f64, enters: bool) -> Claimed {
        match self.slots.claim(name(slot), enters) {
            Ok(Output::Acquired(handle)) => {
                let &LockInfo { token, owner, share, .. } = handle.first();
                let (domain, warning) = (handle.domain(), handle.warning().map(str::to_owned));
                if share.is_none() && warning.is_none() && domain == self.domain {
                    return Either7::F((u128::from(token) << 64) | u128::from(owner));
                }
                self.domain = domain;
                let domain = domain.map(|domain| domain.to_string());
                Either7::A(Granted { token, owner, domain, share: share.map(Into::into), warning })
            }
            Ok(Output::Pending) => Either7::G(Null),
            Ok(Output::Position(Place { place, waiters })) => Either7::B([place, waiters]),
            Ok(Output::Status(status)) => {
                let token = status.leader_token();
                Either7::C((status.holders, status.waiters, token, status.leader.map(|leader| leader.value)))
            }
            Err(error) => Either7::D(error.into()),
            Ok(_) => Either7::E(()),
        }
    }

    /// Acquires a set of locks.
    #[napi(catch_unwind)]
    pub fn acquire_all(&self, slot: f64, keys: Vec<String>, options: Vec<f64>) {
        self.submit(slot, |client, _| Ok(client.acquire_all(keys, acquire_args(&options))));
    }

    /// Waits to win an election. The result is an auto-renewed ticket.
    #[napi(catch_unwind)]
    pub fn campaign(&self, slot: f64, name: String, value: String, options: Vec<f64>) {
        self.submit(slot, |client, _| Ok(client.campaign(name, value, campaign_args(&options))));
    }

    /// Creates an elector.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn elector(&self, name: String, value: String, options: Vec<f64>) -> Either<Candidate, Failure> {
        let args = campaign_args(&options);
        match self.client.as_ref().ok_or_else(closed).and_then(|client| client.elector(name, value, args)) {
            Ok(elector) => Either::A(Candidate { elector }),
            Err(error) => Either::B(error.into()),
        }
    }

    /// Wins an elector's next term. The result is a ticket, or nothing once the elector is stopped.
    #[napi(catch_unwind)]
    pub fn next_term(&self, slot: f64, candidate: &Candidate) {
        self.submit(slot, |_, _| Ok(candidate.elector.next()));
    }

    /// Reads the [`Status`] of a key. With `watch`, first waits until the leader differs from its last result.
    #[napi(catch_unwind)]
    pub fn status(&self, slot: f64, key: String, watch: Option<&External<Watch>>) {
        self.submit(slot, |client, _| match watch {
            Some(watch) => Ok(client.next_leader(key, watch)),
            None => Ok(client.status(key)),
        });
    }

    /// Adopts the grant, or the list of grants, in `json`.
    #[napi(catch_unwind)]
    pub fn adopt(&self, slot: f64, json: String, lease: Option<f64>) {
        let lease = lease.unwrap_or(AcquireArgs::default().lease_secs());
        self.submit(slot, |client, _| Ok(client.adopt_json(&json, lease)));
    }

    /// Queries the queue position of a pending `acquire`, or else only the number of waiters for `key`. With
    /// `limit`, first changes the limit of that acquire.
    #[napi(catch_unwind)]
    pub fn position(&self, slot: f64, key: String, acquire: Option<f64>, limit: Option<i64>) {
        self.submit(slot, |client, slots| match acquire.and_then(|acquire| slots.pending(name(acquire))) {
            Some(call) => Ok(limit.map_or_else(|| call.position(), |limit| call.set_limit(limit))),
            None => Ok(client.position(key)),
        });
    }

    /// Releases a lock by key and token.
    #[napi(catch_unwind)]
    pub fn release_token(&self, slot: f64, key: String, token: BigInt) -> napi::Result<()> {
        let (false, token, true) = token.get_u64() else {
            return Err(napi::Error::from_reason("token must be an unsigned 64-bit integer"));
        };
        self.submit(slot, |client, _| Ok(client.release(key, token)));
        Ok(())
    }

    /// Resolves an indeterminate acquire to a ticket or to nothing.
    #[napi(catch_unwind)]
    pub fn verify(&self, slot: f64, unresolved: &External<ErrorInfo>, timeout: f64) {
        self.submit(slot, |_, _| Ok(unresolved.verify(timeout)));
    }

    /// Waits until a session is open.
    #[napi(catch_unwind)]
    pub fn wait_ready(&self, slot: f64, timeout: f64) {
        self.submit(slot, |client, _| Ok(client.wait_ready(timeout)));
    }

    /// Renews a ticket's lease.
    #[napi(catch_unwind)]
    pub fn renew(&self, slot: f64, ticket: f64, lease: f64) {
        self.submit(slot, |_, slots| Ok(slots.ticket(name(ticket))?.renew(lease)));
    }

    /// Closes the client gracefully. Call [`free`](Core::free) afterwards.
    #[napi(catch_unwind)]
    pub fn close(&self, slot: f64) {
        self.submit(slot, |client, _| Ok(client.close()));
    }

    /// Frees the thread, the descriptors and the tickets of a closed client.
    #[napi(catch_unwind)]
    pub fn free(&mut self) {
        self.client.take().inspect(Client::join);
        self.slots.close();
        self.waker.close();
        self.event_loop = None;
        // The queue's descriptor closes with its last reference.
        std::mem::take(&mut self.queue).close();
        self.subscription.as_ref().inspect(|it| it.set_waker(self.queue.waker()));
    }

    /// Reports the signals of a ticket to [`drain`](Core::drain), and auto-renews it if `up_to` is given.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn watch(&self, ticket: f64, up_to: Option<f64>) -> Option<Problem> {
        let watch = |handle: Handle| {
            let kept = up_to.map(|up_to| handle.keep(up_to)).transpose()?;
            self.slots.subscribe(name(ticket))?;
            Ok(kept.and_then(|kept| kept.warning().map(str::to_owned)))
        };
        match self.slots.ticket(name(ticket)).and_then(watch) {
            Ok(warning) => warning.map(Either::A),
            Err(error) => Some(Either::B(error.into())),
        }
    }

    /// Returns the signal of a ticket, even if it is still undelivered.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn loss(&self, ticket: f64, is_loss_only: bool) -> Option<Failure> {
        self.slots.loss(name(ticket), is_loss_only).map(Into::into)
    }

    /// Opens the scope of a callback, and [watches](Core::watch) its ticket. After a failure, the locks have ended.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn enter(&self, ticket: f64) -> Option<Failure> {
        self.slots.enter(name(ticket)).err().map(Into::into)
    }

    /// Ends a ticket that has outlasted its client. This does not wait, because there is no connection.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn end_after_close(&self, ticket: f64, operation: u32) -> Option<Failure> {
        self.slots.end(name(ticket), packets::ending(operation)).run().err().map(Into::into)
    }

    /// Opens a `using` scope, which runs in any case. Its end reports an expired lease or a closed client.
    #[napi(catch_unwind)]
    pub fn enter_if_held(&self, ticket: f64) {
        self.slots.enter_if_held(name(ticket));
    }

    /// Fires the monitors of a ticket that are not loss-only. The lock stays held.
    #[napi(catch_unwind)]
    pub fn request_stop(&self, ticket: f64) {
        if let Ok(handle) = self.slots.ticket(name(ticket)) {
            handle.request_stop();
        }
    }

    /// Stops renewing a ticket, whose monitors report a loss.
    #[napi(catch_unwind)]
    pub fn let_expire(&self, ticket: f64) {
        if let Ok(handle) = self.slots.ticket(name(ticket)) {
            handle.let_expire();
        }
    }

    /// A lower bound on a ticket's remaining lease.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn remaining(&self, ticket: f64) -> f64 {
        self.slots.ticket(name(ticket)).map_or(0.0, |handle| handle.remaining())
    }

    /// Returns the key, fencing token, owner and share of each lock of a ticket, in key order.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn locks(&self, ticket: f64) -> Vec<(String, u64, u64, Option<LockShare>)> {
        let handle = self.slots.ticket(name(ticket)).ok();
        handle
            .iter()
            .flat_map(Handle::locks)
            .map(|lock| (lock.key.to_string(), lock.token, lock.owner, lock.share.map(Into::into)))
            .collect()
    }

    /// Detaches a ticket, and returns the remaining lease of each lock.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn detach(&self, ticket: f64) -> Either<Vec<f64>, Failure> {
        match self.slots.ticket(name(ticket)).and_then(|handle| handle.take_grants()) {
            Err(error) if error.code() == ErrorCode::Kind(ErrorKind::InvalidInput) => Either::B(error.into()),
            grants => Either::A(grants.iter().flatten().map(|it| it.remaining.as_secs_f64()).collect()),
        }
    }

    /// Passes a garbage-collected ticket to the core, and retains only its signal. Returns whether it is a `hold`.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn collect(&self, ticket: f64) -> bool {
        self.slots.collect(name(ticket))
    }

    /// Frees the name of a ticket, without a release.
    #[napi(catch_unwind)]
    pub fn forget(&self, ticket: f64) {
        self.slots.free(name(ticket));
    }

    /// Returns the status of each connection.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn connections(&self) -> Vec<Connection> {
        self.client.iter().flat_map(Client::connections).flatten().map(Connection::from).collect()
    }

    /// Starts or stops the recording of [events](Core::events), which are announced like completed calls.
    #[napi(catch_unwind)]
    pub fn subscribe(&mut self, on: bool) {
        if on != self.subscription.is_some() {
            let subscription = self.client.as_ref().filter(|_| on).and_then(|client| client.subscribe().ok());
            self.subscription = subscription.inspect(|it| it.set_waker(self.queue.waker()));
        }
    }

    /// Removes the recorded events. That of an acquire is recorded before its call completes.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn events(&self) -> Vec<TelemetryEvent> {
        self.subscription.iter().flat_map(Subscription::drain).map(Into::into).collect()
    }

    /// Starts or stops the recording of the [log](Core::logs) of all clients in this process.
    #[napi(catch_unwind)]
    pub fn subscribe_to_logs(&mut self, on: bool) {
        if on != self.logs.is_some() {
            let waker = Arc::clone(&self.waker);
            let logs = on.then(|| Queue::with_callback(move || waker.wake()));
            self.logs = logs.inspect(|logs| logs.subscribe_to_logs(Level::DEBUG));
        }
    }

    /// Removes the recorded log records.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn logs(&self) -> Vec<LogRecord> {
        self.logs.iter().flat_map(|logs| logs.drain(usize::MAX)).filter_map(LogRecord::of).collect()
    }

    /// Sets whether pending calls keep the process alive.
    #[napi(catch_unwind)]
    pub fn keep_alive(&self, env: &Env, alive: bool) -> napi::Result<()> {
        self.waker.keep_alive(*env, alive)
    }
}

impl Drop for Core {
    /// JavaScript retains a client that has any lock, so only the exit of its process or worker releases one here.
    fn drop(&mut self) {
        self.slots.discard();
        self.client.as_ref().inspect(|client| client.discard_collected());
    }
}

impl Core {
    pub(crate) fn submit(
        &self,
        slot: f64,
        request: impl FnOnce(&Client, &Slots) -> Result<Request, ErrorInfo>,
    ) {
        let request = self.client.as_ref().ok_or_else(closed).and_then(|client| request(client, &self.slots));
        let request =
            numbered(request.unwrap_or_else(Request::from), name(slot), self.subscription.is_some());
        self.event_loop.as_ref().inspect(|it| it.start_batch());
        self.slots.send(Packet::Start { slot: name(slot), request });
    }
}

fn closed() -> ErrorInfo {
    ErrorInfo::new(ErrorCode::Kind(ErrorKind::Closed), "client is closed")
}

/// The properties of a ticket, or of the first lock of a set.
#[napi(object, object_from_js = false)]
pub struct Granted {
    pub token: u64,
    pub owner: u64,
    pub domain: Option<String>,
    pub share: Option<LockShare>,
    /// A warning about the option `keep`.
    pub warning: Option<String>,
}

/// See [`Share`] for the fields.
#[napi(object, object_from_js = false)]
pub struct LockShare {
    pub generation: u64,
    pub slot: u16,
    pub limit: u16,
}

impl From<Share> for LockShare {
    fn from(Share { generation, slot, limit, .. }: Share) -> Self {
        Self { generation, slot, limit }
    }
}

/// The status of one connection. See [`ConnectionStatus`] for the fields.
#[napi(object, object_from_js = false)]
pub struct Connection {
    pub address: String,
    pub open: bool,
    pub domain: Option<String>,
    pub node: Option<u64>,
    pub leads: Option<bool>,
    pub extension: bool,
    pub last_error: Option<String>,
}

impl From<ConnectionStatus> for Connection {
    fn from(status: ConnectionStatus) -> Self {
        let ConnectionStatus { address, open, domain, node, leads, extension, last_error } = status;
        let domain = domain.map(|domain| domain.to_string());
        Self { address, open, domain, node, leads, extension, last_error }
    }
}
