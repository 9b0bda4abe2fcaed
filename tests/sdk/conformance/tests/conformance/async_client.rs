//! The runner for the async Rust client.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use ticketing::{
    Block, Elector, Kept, Leadership, Placement, PortableGrant, Term, Ticket, TicketBroker, TicketError,
    Tickets, Verdict, Watch,
};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinError, JoinHandle};

use crate::runner::{
    self, Grants, Reply, Sharing, acquire_options, builder, campaign_options, fail, hold_options, key, keys,
    min_hold, new_limit, of, run_all_cases, seconds, text, with_policy,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: some scenarios wait for real timeouts of up to 15 s"]
async fn every_case_passes() {
    run_all_cases::<Session>().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quick_cases_pass() {
    runner::run_quick_cases::<Session>().await;
}

type Shared<T> = Arc<Mutex<HashMap<u64, T>>>;

/// The runs of an elector's function that no `term` call has reported.
type Runs = tokio::sync::Mutex<mpsc::UnboundedReceiver<(PortableGrant, Kept, oneshot::Sender<()>)>>;

/// Dropping the sender lets the block return, and a message makes it fail.
type Hold = (oneshot::Sender<()>, JoinHandle<Result<(), TicketError>>);

/// The result of a successful acquire.
enum Held {
    One(Ticket),
    All(Tickets),
}

impl Held {
    /// Applies the minimum hold of `call`. If the call is a block, enters it and returns its handle.
    async fn start(&self, call: &Value) -> Result<Option<Kept>, TicketError> {
        match (self, min_hold(call)) {
            (Self::One(ticket), Some(duration)) => ticket.hold_at_least(duration).await?,
            (Self::All(tickets), Some(duration)) => tickets.hold_at_least(duration).await?,
            (_, None) => {}
        }
        let enter = || match self {
            Self::One(ticket) => ticket.enter(),
            Self::All(tickets) => tickets.enter(),
        };
        (call["block"] == true).then(enter).transpose()
    }
}

#[derive(Default)]
struct Session {
    brokers: HashMap<String, TicketBroker>,
    placements: HashMap<u64, Placement>,
    cancels: HashMap<u64, oneshot::Sender<()>>,
    tickets: Shared<Held>,
    leaderships: Shared<Leadership>,
    electors: HashMap<u64, Arc<(Elector, Runs)>>,
    /// Dropping a sender lets the function of that term return.
    terms: Shared<oneshot::Sender<()>>,
    holds: HashMap<u64, Hold>,
    /// The latest client closes without waiting for blocks.
    skips_drain: bool,
    watches: HashMap<u64, Arc<tokio::sync::Mutex<Watch>>>,
    /// The handle of `keep`, which replaces that of a block.
    kept: Shared<Kept>,
    errors: Shared<Arc<TicketError>>,
}

impl runner::Session for Session {
    const LANGUAGE: &'static str = "rust";

    fn call(&mut self, call: &Value, reply: Reply) {
        match text(call, "call") {
            "broker" => {
                self.skips_drain = call["drain_timeout"] == "0";
                let broker = builder!(TicketBroker, call).build();
                let keep = |broker| drop(self.brokers.insert(text(call, "broker").into(), broker));
                reply.outcome("done", broker.map(keep));
            }
            // A close cancels the future of a block, so that no block can outlast the drain timeout.
            _ if call["hold"] == true && call["unscoped"] != true && self.skips_drain => {
                reply.inexpressible();
            }
            _ if call["hold"] == true => self.hold(call.clone(), reply),
            "exit" if let Some((_, hold)) = self.holds.remove(&of(call)) => {
                report("released", async { hold.await.unwrap() }, reply);
            }
            "fail" => {
                let (exit, hold) = self.holds.remove(&of(call)).unwrap();
                // A loss has already dropped the future of the block.
                let _ = exit.send(());
                tokio::spawn(async move { reply.failed(hold.await.map_err(JoinError::into_panic)) });
            }
            "acquire" | "try_acquire" => self.acquire(call, reply),
            "acquire_all" => {
                let broker = self.broker(call);
                let Some(options) = Sharing::of(call).and(acquire_options(call)) else {
                    return reply.inexpressible();
                };
                let acquire = with_policy!(broker.acquire_all_with(keys(call), options), call);
                self.await_held(call, acquire, Held::All, reply);
            }
            "adopt" => {
                let (broker, grants) = (self.broker(call), Grants::of(call));
                let Some(lease) = seconds(call, "lease") else { return reply.inexpressible() };
                let adopt = async move {
                    match grants? {
                        Grants::One(grant) => broker.adopt(&grant, lease).await.map(Held::One),
                        Grants::All(grants) => broker.adopt_all(&grants, lease).await.map(Held::All),
                    }
                };
                self.await_held(call, adopt, std::convert::identity, reply);
            }
            "campaign" | "status" | "leader" | "watch" | "next" => self.election(call, reply),
            "elector" | "term" | "stop" => self.elector(call, reply),
            "exit" if self.terms.lock().unwrap().remove(&of(call)).is_some() => reply.done(),
            "exit" if let Some(leadership) = self.leaderships.lock().unwrap().remove(&of(call)) => {
                report("released", leadership.resign(), reply);
            }
            "exit" => match self.take(call) {
                Held::One(ticket) => report("released", ticket.exit(), reply),
                Held::All(tickets) => report("released", tickets.exit(), reply),
            },
            "cancel" => {
                // If the acquire has already completed, there is nothing to cancel.
                let _ = self.cancels.remove(&of(call)).map(|cancel| cancel.send(()));
                reply.done();
            }
            "place" | "set_limit" => {
                let (placement, limit) = (self.placements[&of(call)].clone(), new_limit(call));
                tokio::spawn(async move {
                    reply.place(match limit {
                        Some(limit) => placement.set_limit(limit).await,
                        None => placement.place().await,
                    });
                });
            }
            // A `Block` only lends its tickets.
            "release" if self.holds.contains_key(&of(call)) => reply.inexpressible(),
            "release" => match self.take(call) {
                Held::One(ticket) => report("released", ticket.release(), reply),
                Held::All(tickets) => report("released", tickets.release(), reply),
            },
            "release_token" => {
                let broker = self.broker(call);
                let Some(key) = key(call) else { return reply.inexpressible() };
                let token = text(call, "token").parse().unwrap();
                tokio::spawn(async move { reply.outcome("released", broker.release(&key, token).await) });
            }
            "drop" => {
                drop(self.tickets.lock().unwrap().remove(&of(call)));
                reply.done();
            }
            "detach" => reply.detached(match self.take(call) {
                Held::One(ticket) => Grants::One(ticket.into_grant()),
                Held::All(tickets) => Grants::All(tickets.into_grants()),
            }),
            "remaining" => reply.remaining(match &self.tickets.lock().unwrap()[&of(call)] {
                Held::One(ticket) => ticket.remaining(),
                Held::All(tickets) => tickets.remaining(),
            }),
            "renew" => {
                let Some(lease) = seconds(call, "lease") else { return reply.inexpressible() };
                match &self.tickets.lock().unwrap()[&of(call)] {
                    Held::One(ticket) => report("renewed", ticket.renew(lease), reply),
                    Held::All(tickets) => report("renewed", tickets.renew(lease), reply),
                }
            }
            "keep" => {
                let up_to = seconds(call, "up_to").unwrap();
                let kept = match &self.tickets.lock().unwrap()[&of(call)] {
                    Held::One(ticket) => ticket.keep(up_to),
                    Held::All(tickets) => tickets.keep(up_to),
                };
                reply
                    .outcome("done", kept.map(|kept| drop(self.kept.lock().unwrap().insert(of(call), kept))));
            }
            "lost" => {
                let kept = self.kept.lock().unwrap()[&of(call)].clone();
                let kept = if call["loss_only"] == true { kept.loss_only() } else { kept };
                tokio::spawn(async move { reply.loss(kept.lost().await, kept.loss_reason()) });
            }
            "verify" => {
                let error = Arc::clone(&self.errors.lock().unwrap()[&of(call)]);
                let (tickets, timeout) = (Arc::clone(&self.tickets), seconds(call, "timeout").unwrap());
                tokio::spawn(async move {
                    match error.verify(timeout).await {
                        Ok(Verdict::Held(ticket)) => store(Held::One(ticket), &tickets, &reply),
                        Ok(Verdict::NotAcquired) => reply.send("not_acquired", json!({})),
                        Err(error) => reply.error(&error),
                    }
                });
            }
            "wait_ready" => {
                let (broker, timeout) = (self.broker(call), seconds(call, "timeout").unwrap());
                tokio::spawn(async move { reply.outcome("ready", broker.wait_ready(timeout).await) });
            }
            "connections" => reply.connections(self.broker(call).connections()),
            "close" => {
                let broker = self.broker(call);
                tokio::spawn(async move {
                    broker.close().await;
                    reply.done();
                });
            }
            "key_for" => reply.send("key", json!({ "key": ticketing::key_for(text(call, "name")) })),
            other => panic!("unknown call: {other}"),
        }
    }
}

impl Session {
    fn acquire(&mut self, call: &Value, reply: Reply) {
        let broker = self.broker(call);
        let (Some(key), Some(options), Some(sharing)) = (key(call), acquire_options(call), Sharing::of(call))
        else {
            return reply.inexpressible();
        };
        let acquire = match text(call, "call") {
            "try_acquire" => broker.try_acquire(&key, options.lease),
            _ => with_policy!(broker.acquire_with(&key, options), call),
        };
        let acquire = match sharing {
            Sharing::Default => acquire,
            Sharing::Shared => acquire.shared(),
            Sharing::Limit(limit) => acquire.limit(limit),
        };
        self.placements.insert(reply.id, acquire.placement());
        self.await_held(call, acquire, Held::One, reply);
    }

    fn hold(&mut self, call: Value, reply: Reply) {
        let (broker, kept, id) = (self.broker(&call), Arc::clone(&self.kept), reply.id);
        let (exit, exited) = oneshot::channel();
        let hold = tokio::spawn(async move {
            let (options, mut has_started) = (hold_options(&call), false);
            let work = |block: Block| {
                has_started = true;
                kept.lock().unwrap().insert(id, block.monitor());
                reply.holding(&block.tickets().iter().map(Ticket::grant).collect::<Vec<_>>());
                async { _ = exited.await.map(|()| fail()) }
            };
            let outcome = match key(&call) {
                key if call["unscoped"] == true => {
                    async {
                        let guard = match key {
                            Some(key) => broker.hold_guard_with(&key, options).await?,
                            None => broker.hold_guard_all(keys(&call), options).await?,
                        };
                        work(Block::clone(&guard)).await;
                        tokio::spawn(guard.release()).await.unwrap().map(Some)
                    }
                    .await
                }
                Some(key) if call["try"] == true => broker.try_hold_with(&key, options, work).await,
                Some(key) => broker.hold_with(&key, options, work).await.map(Some),
                None => broker.hold_all(keys(&call), options, work).await.map(Some),
            };
            if has_started {
                return outcome.map(drop);
            }
            reply.not_holding(outcome);
            Ok(())
        });
        self.holds.insert(id, (exit, hold));
    }

    fn elector(&mut self, call: &Value, reply: Reply) {
        if call["call"] == "elector" {
            let (sender, runs) = mpsc::unbounded_channel();
            let lead = move |term: Term| {
                let (exit, exited) = oneshot::channel();
                let _ = sender.send((term.ticket().grant(), term.monitor(), exit));
                async { _ = exited.await }
            };
            let elector =
                self.broker(call).elector(text(call, "key"), text(call, "value"), campaign_options(call));
            let started =
                elector.and_then(|elector| elector.start(lead).map(|()| Arc::new((elector, runs.into()))));
            return reply.outcome("done", started.map(|it| drop(self.electors.insert(reply.id, it))));
        }
        let (elector, is_stop) = (Arc::clone(&self.electors[&of(call)]), call["call"] == "stop");
        let (terms, kept) = (Arc::clone(&self.terms), Arc::clone(&self.kept));
        tokio::spawn(async move {
            if is_stop {
                elector.0.stop().await;
                reply.done();
            } else if let Some((lock, monitor, exit)) = elector.1.lock().await.recv().await {
                kept.lock().unwrap().insert(reply.id, monitor);
                terms.lock().unwrap().insert(reply.id, exit);
                reply.elected(lock.token, &lock);
            }
        });
    }

    fn election(&mut self, call: &Value, reply: Reply) {
        if call["call"] == "next" {
            let watch = Arc::clone(&self.watches[&of(call)]);
            let next = async move { watch.lock().await.next().await };
            return self.unless_cancelled(next, |outcome, reply| reply.leader(outcome), reply);
        }
        let (broker, key) = (self.broker(call), key(call).unwrap());
        match text(call, "call") {
            "status" => drop(tokio::spawn(async move { reply.status(broker.status(&key).await) })),
            "leader" => drop(tokio::spawn(async move { reply.leader(broker.leader(&key).await) })),
            "watch" => {
                self.watches.insert(reply.id, Arc::new(broker.watch(&key).into()));
                reply.done();
            }
            _ => {
                let (value, options) = (text(call, "value").to_owned(), campaign_options(call));
                let (leaderships, kept) = (Arc::clone(&self.leaderships), Arc::clone(&self.kept));
                let finish = move |outcome: Result<Leadership, _>, reply: &Reply| match outcome {
                    Ok(leadership) => {
                        let (token, lock) = (leadership.token(), leadership.ticket().grant());
                        kept.lock().unwrap().insert(reply.id, leadership.monitor());
                        leaderships.lock().unwrap().insert(reply.id, leadership);
                        reply.elected(token, &lock);
                    }
                    Err(error) => reply.error(&error),
                };
                let campaign = async move { broker.campaign_with(&key, &value, options).await };
                self.unless_cancelled(campaign, finish, reply);
            }
        }
    }

    /// Awaits an acquire or adoption unless it is cancelled, and stores its result.
    fn await_held<T: Send + 'static>(
        &mut self,
        call: &Value,
        acquire: impl Future<Output = Result<T, TicketError>> + Send + 'static,
        held: fn(T) -> Held,
        reply: Reply,
    ) {
        let (tickets, errors) = (Arc::clone(&self.tickets), Arc::clone(&self.errors));
        let (call, kept, id) = (call.clone(), Arc::clone(&self.kept), reply.id);
        let acquire = async move {
            let held = held(acquire.await?);
            let block = held.start(&call).await?;
            kept.lock().unwrap().extend(block.map(|block| (id, block)));
            Ok::<_, TicketError>(held)
        };
        let finish = move |outcome, reply: &Reply| match outcome {
            Ok(held) => store(held, &tickets, reply),
            Err(error) => {
                let error = Arc::new(error);
                errors.lock().unwrap().insert(reply.id, Arc::clone(&error));
                reply.error(&error);
            }
        };
        self.unless_cancelled(acquire, finish, reply);
    }

    /// Passes the outcome of a call to `finish`, or drops its future on a `cancel`.
    fn unless_cancelled<T: Send>(
        &mut self,
        call: impl Future<Output = T> + Send + 'static,
        finish: impl FnOnce(T, &Reply) + Send + 'static,
        reply: Reply,
    ) {
        let (cancel, cancelled) = oneshot::channel();
        self.cancels.insert(reply.id, cancel);
        tokio::spawn(async move {
            tokio::select! {
                outcome = call => finish(outcome, &reply),
                Ok(()) = cancelled => reply.send("cancelled", json!({})),
            }
        });
    }

    fn broker(&self, call: &Value) -> TicketBroker {
        self.brokers[text(call, "broker")].clone()
    }

    fn take(&self, call: &Value) -> Held {
        self.tickets.lock().unwrap().remove(&of(call)).unwrap()
    }
}

fn store(held: Held, tickets: &Mutex<HashMap<u64, Held>>, reply: &Reply) {
    let mut tickets = tickets.lock().unwrap();
    match tickets.entry(reply.id).insert_entry(held).get() {
        Held::One(ticket) => {
            let fencing = (ticket.token(), ticket.generation(), ticket.slot());
            reply.ticket(fencing, ticket.owner(), ticket.domain(), ticket.remaining());
        }
        Held::All(tickets) => reply.tickets(tickets.tokens(), tickets.domain(), tickets.remaining()),
    }
}

/// Reports the outcome of a renewal or a release.
fn report(
    kind: &'static str,
    done: impl Future<Output = Result<(), TicketError>> + Send + 'static,
    reply: Reply,
) {
    tokio::spawn(async move { reply.outcome(kind, done.await) });
}
