//! The runner for the blocking Rust client, with one thread per call.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, mpsc};
use std::thread;

use serde_json::{Value, json};
use ticketing::blocking::{
    Block, Elector, Kept, Leadership, Placement, Term, Ticket, TicketBroker, Tickets, Verdict, Watch,
};
use ticketing::{PortableGrant, TicketError};

use crate::runner::{
    self, Grants, Reply, Sharing, acquire_options, builder, campaign_options, fail, hold_options, key, keys,
    min_hold, new_limit, of, run_all_cases, seconds, text, with_policy,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: some scenarios wait for real timeouts of up to 15 s"]
async fn every_case_passes() {
    run_all_cases::<Session>().await;
}

type Shared<T> = Arc<Mutex<HashMap<u64, T>>>;

/// The runs of an elector's function that no `term` call has reported.
type Runs = Mutex<mpsc::Receiver<(PortableGrant, Kept, mpsc::Sender<()>)>>;

/// Dropping the sender lets the block return, and a message makes it fail.
type Hold = (mpsc::Sender<()>, thread::JoinHandle<Result<(), TicketError>>);

/// The result of a successful acquire.
enum Held {
    One(Ticket),
    All(Tickets),
}

impl Held {
    /// Applies the minimum hold of `call`. If the call is a block, enters it and returns its handle.
    fn start(&self, call: &Value) -> Result<Option<Kept>, TicketError> {
        match (self, min_hold(call)) {
            (Self::One(ticket), Some(duration)) => ticket.hold_at_least(duration)?,
            (Self::All(tickets), Some(duration)) => tickets.hold_at_least(duration)?,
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
    tickets: Shared<Arc<Held>>,
    leaderships: Shared<Leadership>,
    electors: HashMap<u64, Arc<(Elector, Runs)>>,
    /// Dropping a sender lets the function of that term return.
    terms: Shared<mpsc::Sender<()>>,
    holds: HashMap<u64, Hold>,
    watches: HashMap<u64, Arc<Mutex<Watch>>>,
    /// The handle of `keep`, which replaces that of a block.
    kept: Shared<Kept>,
    errors: Shared<(TicketBroker, Arc<TicketError>)>,
}

impl runner::Session for Session {
    const LANGUAGE: &'static str = "rust-blocking";

    fn call(&mut self, call: &Value, reply: Reply) {
        match text(call, "call") {
            "broker" => {
                let broker = builder!(TicketBroker, call).build();
                let keep = |broker| drop(self.brokers.insert(text(call, "broker").into(), broker));
                reply.outcome("done", broker.map(keep));
            }
            _ if call["hold"] == true => self.hold(call.clone(), reply),
            "exit" if let Some((_, hold)) = self.holds.remove(&of(call)) => {
                thread::spawn(move || reply.outcome("released", hold.join().unwrap()));
            }
            "fail" => {
                let (exit, hold) = self.holds.remove(&of(call)).unwrap();
                exit.send(()).unwrap();
                thread::spawn(move || reply.failed(hold.join()));
            }
            "acquire" | "try_acquire" | "acquire_all" => self.acquire(call, reply),
            "adopt" => self.adopt(call, reply),
            "campaign" | "status" | "leader" | "watch" | "next" => self.election(call, reply),
            // A blocked caller cannot cancel its call.
            "cancel" => reply.inexpressible(),
            "place" | "set_limit" => {
                let (placement, limit) = (self.placements[&of(call)].clone(), new_limit(call));
                thread::spawn(move || {
                    reply.place(limit.map_or_else(|| placement.place(), |it| placement.set_limit(it)));
                });
            }
            // A `Block` only lends its tickets.
            "release" if self.holds.contains_key(&of(call)) => reply.inexpressible(),
            "release" => {
                let held = self.take(call);
                thread::spawn(move || {
                    let outcome = match held {
                        Held::One(ticket) => ticket.release(),
                        Held::All(tickets) => tickets.release(),
                    };
                    reply.outcome("released", outcome);
                });
            }
            "elector" | "term" | "stop" => self.elector(call, reply),
            "exit" if self.terms.lock().unwrap().remove(&of(call)).is_some() => reply.done(),
            "exit" if let Some(leadership) = self.leaderships.lock().unwrap().remove(&of(call)) => {
                thread::spawn(move || reply.outcome("released", leadership.resign()));
            }
            "exit" => {
                let held = self.take(call);
                thread::spawn(move || {
                    let outcome = match held {
                        Held::One(ticket) => ticket.exit(),
                        Held::All(tickets) => tickets.exit(),
                    };
                    reply.outcome("released", outcome);
                });
            }
            "release_token" => {
                let broker = self.broker(call);
                let Some(key) = key(call) else { return reply.inexpressible() };
                let token = text(call, "token").parse().unwrap();
                thread::spawn(move || reply.outcome("released", broker.release(&key, token)));
            }
            "drop" => {
                drop(self.tickets.lock().unwrap().remove(&of(call)));
                reply.done();
            }
            "detach" => match self.tickets.lock().unwrap().remove(&of(call)).and_then(Arc::into_inner) {
                Some(Held::One(ticket)) => reply.detached(Grants::One(ticket.into_grant())),
                Some(Held::All(tickets)) => reply.detached(Grants::All(tickets.into_grants())),
                // The cleanup of a failed case can overlap with a renewal. A panic would hide that failure.
                None => reply.inexpressible(),
            },
            "remaining" => reply.remaining(match &*self.tickets.lock().unwrap()[&of(call)] {
                Held::One(ticket) => ticket.remaining(),
                Held::All(tickets) => tickets.remaining(),
            }),
            "renew" => {
                let Some(lease) = seconds(call, "lease") else { return reply.inexpressible() };
                let held = Arc::clone(&self.tickets.lock().unwrap()[&of(call)]);
                thread::spawn(move || {
                    let outcome = match &*held {
                        Held::One(ticket) => ticket.renew(lease),
                        Held::All(tickets) => tickets.renew(lease),
                    };
                    // A later release needs the only reference to the ticket.
                    drop(held);
                    reply.outcome("renewed", outcome);
                });
            }
            "keep" => {
                let up_to = seconds(call, "up_to").unwrap();
                let kept = match &*self.tickets.lock().unwrap()[&of(call)] {
                    Held::One(ticket) => ticket.keep(up_to),
                    Held::All(tickets) => tickets.keep(up_to),
                };
                reply
                    .outcome("done", kept.map(|kept| drop(self.kept.lock().unwrap().insert(of(call), kept))));
            }
            "lost" => {
                let kept = self.kept.lock().unwrap()[&of(call)].clone();
                let kept = if call["loss_only"] == true { kept.loss_only() } else { kept };
                thread::spawn(move || reply.loss(kept.lost(), kept.loss_reason()));
            }
            "verify" => {
                let (broker, error) = self.errors.lock().unwrap()[&of(call)].clone();
                let (tickets, timeout) = (Arc::clone(&self.tickets), seconds(call, "timeout").unwrap());
                thread::spawn(move || match broker.verify(&error, timeout) {
                    Ok(Verdict::Held(ticket)) => store(Held::One(ticket), &tickets, &reply),
                    Ok(Verdict::NotAcquired) => reply.send("not_acquired", json!({})),
                    Err(error) => reply.error(&error),
                });
            }
            "wait_ready" => {
                let (broker, timeout) = (self.broker(call), seconds(call, "timeout").unwrap());
                thread::spawn(move || reply.outcome("ready", broker.wait_ready(timeout)));
            }
            "connections" => reply.connections(self.broker(call).connections()),
            "close" => {
                let broker = self.broker(call);
                thread::spawn(move || {
                    broker.close();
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
        let (Some(options), Some(sharing)) = (acquire_options(call), Sharing::of(call)) else {
            return reply.inexpressible();
        };
        let request = key(call).map(|key| broker.request(&key, options)).map(|request| match sharing {
            Sharing::Default => request,
            Sharing::Shared => request.shared(),
            Sharing::Limit(limit) => request.limit(limit),
        });
        self.placements.extend(request.as_ref().map(|request| (reply.id, request.placement())));
        let (call, kept) = (call.clone(), Arc::clone(&self.kept));
        let (tickets, errors) = (Arc::clone(&self.tickets), Arc::clone(&self.errors));
        thread::spawn(move || {
            let outcome = match (text(&call, "call"), request) {
                ("acquire_all", _) if call.get("resolve").or(call.get("deadline")).is_some() => {
                    with_policy!(broker.request_all(keys(&call), options), &call).wait().map(Held::All)
                }
                ("acquire_all", _) => broker.acquire_all_with(keys(&call), options).map(Held::All),
                ("try_acquire", Some(_)) if sharing == Sharing::Default => {
                    broker.try_acquire(text(&call, "key"), options.lease).map(Held::One)
                }
                (_, Some(request)) => with_policy!(request, &call).wait().map(Held::One),
                (_, None) => return reply.inexpressible(),
            };
            match outcome.and_then(|held| Ok((held.start(&call)?, held))) {
                Ok((block, held)) => {
                    kept.lock().unwrap().extend(block.map(|block| (reply.id, block)));
                    store(held, &tickets, &reply);
                }
                Err(error) => {
                    let error = Arc::new(error);
                    errors.lock().unwrap().insert(reply.id, (broker, Arc::clone(&error)));
                    reply.error(&error);
                }
            }
        });
    }

    fn hold(&mut self, call: Value, reply: Reply) {
        let (broker, kept, id) = (self.broker(&call), Arc::clone(&self.kept), reply.id);
        let (exit, exited) = mpsc::channel();
        let hold = thread::spawn(move || {
            let (options, mut has_started) = (hold_options(&call), false);
            let mut work = |block: Block| {
                has_started = true;
                kept.lock().unwrap().insert(id, block.monitor());
                reply.holding(&block.grants());
                let _ = exited.recv().map(|()| fail());
            };
            let outcome = match key(&call) {
                key if call["unscoped"] == true => {
                    let guard = match key {
                        Some(key) => broker.hold_guard_with(&key, options),
                        None => broker.hold_guard_all(keys(&call), options),
                    };
                    guard.and_then(|guard| {
                        work(Block::clone(&guard));
                        thread::spawn(|| guard.release()).join().unwrap().map(Some)
                    })
                }
                Some(key) if call["try"] == true => broker.try_hold_with(&key, options, work),
                Some(key) => broker.hold_with(&key, options, work).map(Some),
                None => broker.hold_all(keys(&call), options, work).map(Some),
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
            let (sender, runs) = mpsc::channel();
            let lead = move |term: Term| {
                let (exit, exited) = mpsc::channel();
                let _ = sender.send((term.grant(), term.monitor(), exit));
                let _ = exited.recv();
            };
            let elector =
                self.broker(call).elector(text(call, "key"), text(call, "value"), campaign_options(call));
            let started =
                elector.and_then(|elector| elector.start(lead).map(|()| Arc::new((elector, runs.into()))));
            return reply.outcome("done", started.map(|it| drop(self.electors.insert(reply.id, it))));
        }
        let (elector, is_stop) = (Arc::clone(&self.electors[&of(call)]), call["call"] == "stop");
        let (terms, kept) = (Arc::clone(&self.terms), Arc::clone(&self.kept));
        thread::spawn(move || {
            if is_stop {
                elector.0.stop();
                reply.done();
            } else if let Ok((lock, monitor, exit)) = elector.1.lock().unwrap().recv() {
                kept.lock().unwrap().insert(reply.id, monitor);
                terms.lock().unwrap().insert(reply.id, exit);
                reply.elected(lock.token, &lock);
            }
        });
    }

    fn election(&mut self, call: &Value, reply: Reply) {
        if call["call"] == "next" {
            let watch = Arc::clone(&self.watches[&of(call)]);
            return drop(thread::spawn(move || reply.leader(watch.lock().unwrap().next().unwrap())));
        }
        let (broker, key) = (self.broker(call), key(call).unwrap());
        match text(call, "call") {
            "status" => drop(thread::spawn(move || reply.status(broker.status(&key)))),
            "leader" => drop(thread::spawn(move || reply.leader(broker.leader(&key)))),
            "watch" => {
                self.watches.insert(reply.id, Arc::new(broker.watch(&key).into()));
                reply.done();
            }
            _ => {
                let (value, options) = (text(call, "value").to_owned(), campaign_options(call));
                let (leaderships, kept) = (Arc::clone(&self.leaderships), Arc::clone(&self.kept));
                thread::spawn(move || match broker.campaign_with(&key, &value, options) {
                    Ok(leadership) => {
                        let (token, lock) = (leadership.token(), leadership.grant());
                        kept.lock().unwrap().insert(reply.id, leadership.monitor());
                        leaderships.lock().unwrap().insert(reply.id, leadership);
                        reply.elected(token, &lock);
                    }
                    Err(error) => reply.error(&error),
                });
            }
        }
    }

    fn adopt(&self, call: &Value, reply: Reply) {
        let (broker, grants, tickets) = (self.broker(call), Grants::of(call), Arc::clone(&self.tickets));
        let Some(lease) = seconds(call, "lease") else { return reply.inexpressible() };
        thread::spawn(move || {
            let outcome = grants.and_then(|grants| match grants {
                Grants::One(grant) => broker.adopt(&grant, lease).map(Held::One),
                Grants::All(grants) => broker.adopt_all(&grants, lease).map(Held::All),
            });
            match outcome {
                Ok(held) => store(held, &tickets, &reply),
                Err(error) => reply.error(&error),
            }
        });
    }

    fn broker(&self, call: &Value) -> TicketBroker {
        self.brokers[text(call, "broker")].clone()
    }

    fn take(&self, call: &Value) -> Held {
        let held = self.tickets.lock().unwrap().remove(&of(call)).unwrap();
        Arc::into_inner(held).unwrap()
    }
}

fn store(held: Held, tickets: &Mutex<HashMap<u64, Arc<Held>>>, reply: &Reply) {
    // Hold the mutex while replying, so that a later release finds the ticket and owns it exclusively.
    let mut tickets = tickets.lock().unwrap();
    match &**tickets.entry(reply.id).insert_entry(Arc::new(held)).get() {
        Held::One(ticket) => {
            let fencing = (ticket.token(), ticket.generation(), ticket.slot());
            reply.ticket(fencing, ticket.owner(), ticket.domain(), ticket.remaining());
        }
        Held::All(tickets) => reply.tickets(tickets.tokens(), tickets.domain(), tickets.remaining()),
    }
}
