//! Clients, a network and a service in virtual time. Without an injected bug, every history is correct.
//!
//! Messages on a connection are ordered and may be delayed. Connections close with requests and
//! responses in flight. Leaders crash, causing an outage. Clients forget locks, release twice,
//! cancel, verify, and are killed.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use ticketing_history::{Call, Event, History, Nanos, Note, Op, Outcome, Returned, Rules, SECOND, Sent};

use crate::service::{Bug, Effect, Service, Waiter, claimed_end};

pub(crate) const MS: Nanos = 1_000_000;

/// The parameters of a history, all generated from the seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    pub(crate) seed: u64,
    pub(crate) bug: Option<Bug>,
    pub(crate) clients: usize,
    pub(crate) keys: usize,
    pub(crate) turns: usize,
    /// The maximum delay of a message.
    pub(crate) delay: Nanos,
    /// The maximum time without a leader. With 0, leaders never crash.
    pub(crate) outage: Nanos,
    /// The probability per step of a disconnect, kill or restart, in thousandths.
    pub(crate) fault_rate: u32,
    /// Whether a restart may lose the lock table.
    pub(crate) forgets: bool,
}

impl Setting {
    pub(crate) fn of(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        Self {
            seed,
            bug: None,
            clients: random.random_range(1..=5),
            keys: random.random_range(1..=3),
            turns: random.random_range(20..=60),
            delay: [MS, 20 * MS, 400 * MS][random.random_range(0..3)],
            outage: [0, 0, SECOND, 4 * SECOND][random.random_range(0..4)],
            fault_rate: [0, 10, 40][random.random_range(0..3)],
            forgets: random.random_ratio(1, 4),
        }
    }

    /// The tightest bounds that these parameters allow.
    pub(crate) fn rules(&self) -> Rules {
        Rules {
            // Two round trips, because a release may be resent.
            late_answer: Some(4 * self.delay),
            late_expiry: Some(self.outage + SLACK),
            busy: self.outage > 0,
            dense: true,
            lost_grants: 0,
            expirations: 0,
            drift_ppm: 0,
        }
    }

    pub(crate) fn run(self) -> History {
        World::new(self).run()
    }
}

/// The service's maximum delay in detecting an expired lease.
const SLACK: Nanos = 200 * MS;

#[derive(Clone, Copy, Debug)]
enum Request {
    Acquire,
    Release(u64),
    Verify(usize),
    Cancel,
    Position,
    /// Releases the grant of an abandoned acquire. It is not recorded in the history.
    ReleaseAbandoned(u64),
}

#[derive(Clone, Copy, Debug)]
enum Scheduled {
    Turn(usize),
    Arrive { connection: usize, op: usize, request: Request },
    Respond { connection: usize, op: usize, outcome: Outcome },
    Position { connection: usize, op: usize },
    Wait(usize, usize),
    Lease(usize, u64),
    Gone(usize),
    Up,
}

struct Connection {
    client: usize,
    sent: u64,
    /// The arrival times of the last messages in flight, to the service and to the client.
    there: Nanos,
    back: Nanos,
    open: bool,
    known_gone: bool,
    /// Whether requests in flight still arrive after the connection is cut.
    delivers: bool,
}

#[derive(Default)]
struct Client {
    connections: Vec<usize>,
    tickets: Vec<(usize, u64)>,
    old: Vec<(usize, u64)>,
    turns: usize,
    dead: bool,
}

struct World {
    setting: Setting,
    random: StdRng,
    service: Service,
    now: Nanos,
    heap: BinaryHeap<Reverse<(Nanos, u64)>>,
    events: Vec<Scheduled>,
    connections: Vec<Connection>,
    clients: Vec<Client>,
    up_at: Nanos,
    history: History,
    /// For each operation: its connection, and whether it is a resent release.
    sent: Vec<(usize, bool)>,
}

impl World {
    fn new(setting: Setting) -> Self {
        let mut world = Self {
            setting,
            random: StdRng::seed_from_u64(setting.seed ^ 0x5eed),
            service: Service::new(setting.keys, setting.seed, SLACK, setting.bug),
            now: 1000 * SECOND,
            heap: BinaryHeap::new(),
            events: Vec::new(),
            connections: Vec::new(),
            clients: (0..setting.clients)
                .map(|_| Client { turns: setting.turns, ..Client::default() })
                .collect(),
            up_at: 0,
            history: History::default(),
            sent: Vec::new(),
        };
        for client in 0..setting.clients {
            let connections = (0..world.random.random_range(1..=2)).map(|_| world.connect(client)).collect();
            world.clients[client].connections = connections;
            world.later(0, Scheduled::Turn(client));
        }
        world
    }

    fn run(mut self) -> History {
        while let Some(Reverse((at, number))) = self.heap.pop() {
            self.now = at;
            let event = self.events[usize::try_from(number).unwrap()];
            self.dispatch(event);
            self.apply_effects();
        }
        let end =
            Note { from: self.now + 10_000 * SECOND, to: self.now + 10_000 * SECOND, event: Event::End };
        self.history.notes.push(end);
        self.history
    }

    fn later(&mut self, after: Nanos, event: Scheduled) {
        self.heap.push(Reverse((self.now + after, self.events.len() as u64)));
        self.events.push(event);
    }

    fn chance(&mut self, thousandths: u32) -> bool {
        self.random.random_ratio(thousandths, 1000)
    }

    fn connect(&mut self, client: usize) -> usize {
        let delivers = self.random.random();
        let connection =
            Connection { client, sent: 0, there: 0, back: 0, open: true, known_gone: false, delivers };
        self.connections.push(connection);
        self.connections.len() - 1
    }

    fn send(&mut self, connection: usize, op: usize, request: Request) {
        let arrival = self.now + self.random.random_range(0..=self.setting.delay);
        let there = &mut self.connections[connection].there;
        *there = arrival.max(*there);
        let after = *there - self.now;
        self.later(after, Scheduled::Arrive { connection, op, request });
    }

    fn respond(&mut self, connection: usize, event: Scheduled) {
        let arrival = self.now + self.random.random_range(0..=self.setting.delay);
        let back = &mut self.connections[connection].back;
        *back = arrival.max(*back);
        let after = *back - self.now;
        self.later(after, event);
    }

    fn invoke(&mut self, connection: usize, key: usize, call: Call, request: Request) -> usize {
        let op = self.history.ops.len();
        let state = &mut self.connections[connection];
        state.sent += 1;
        let sent = Some(Sent { connection: connection as u64, order: state.sent });
        let process = state.client as u64;
        let key = format!("key-{key}");
        let (id, invoked) = (op as u64, self.now);
        self.history.ops.push(Op { id, process, sent, key, call, invoked, returned: None });
        self.sent.push((connection, false));
        self.send(connection, op, request);
        op
    }

    fn key(&self, op: usize) -> usize {
        self.history.ops[op].key["key-".len()..].parse().unwrap()
    }

    fn end(&mut self, op: usize, outcome: Outcome) {
        self.history.ops[op].returned = Some(Returned { at: self.now, outcome });
    }

    fn dispatch(&mut self, event: Scheduled) {
        match event {
            Scheduled::Turn(client) => self.turn(client),
            Scheduled::Arrive { connection, op, request } => self.arrive(connection, op, request),
            Scheduled::Respond { connection, op, outcome } => self.receive(connection, op, outcome),
            Scheduled::Position { connection, op } => {
                if self.connections[connection].open
                    && let Call::Acquire { queued, .. } = &mut self.history.ops[op].call
                {
                    queued.get_or_insert(self.now);
                }
            }
            Scheduled::Wait(key, op) => self.service.expire_wait(key, op),
            Scheduled::Lease(key, token) if self.is_down() => {
                self.later(self.up_at - self.now, Scheduled::Lease(key, token));
            }
            Scheduled::Lease(key, token) => self.service.expire_lease(self.now, key, token),
            Scheduled::Gone(connection) => {
                self.connections[connection].known_gone = true;
                self.service.gone(connection);
            }
            Scheduled::Up => self.service.begin_epoch(),
        }
    }

    fn is_down(&self) -> bool {
        self.now < self.up_at
    }

    fn arrive(&mut self, connection: usize, op: usize, request: Request) {
        let state = &self.connections[connection];
        if state.known_gone || !state.open && !state.delivers {
            return;
        }
        let key = self.key(op);
        if self.is_down() {
            if matches!(request, Request::Acquire) && self.random.random() {
                self.respond(connection, Scheduled::Respond { connection, op, outcome: Outcome::Busy });
            } else {
                self.cut(connection);
            }
            return;
        }
        let outcome = match request {
            Request::Acquire => {
                let Call::Acquire { wait_secs, lease_secs, .. } = self.history.ops[op].call else { panic!() };
                let (wait, lease) = (u64::from(wait_secs) * SECOND, u64::from(lease_secs) * SECOND);
                let waiter = Waiter { op, connection, arrived: self.now, wait, lease };
                return self.service.acquire(self.now, key, waiter);
            }
            Request::Cancel => return self.service.cancel(key, op),
            Request::ReleaseAbandoned(token) => {
                self.service.release(self.now, key, token);
                return;
            }
            Request::Position => {
                if self.service.position(key, op).is_some() {
                    self.respond(connection, Scheduled::Position { connection, op });
                }
                return;
            }
            Request::Release(token) if self.service.release(self.now, key, token) => Outcome::Released,
            Request::Release(_) => Outcome::NotHeld { retried: self.sent[op].1 },
            Request::Verify(of) => match self.service.verify(key, of) {
                Some(token) => Outcome::Granted { token, ends: None },
                None => Outcome::NotAcquired,
            },
        };
        self.respond(connection, Scheduled::Respond { connection, op, outcome });
    }

    fn apply_effects(&mut self) {
        while !self.service.effects.is_empty() {
            for act in std::mem::take(&mut self.service.effects) {
                match act {
                    Effect::Granted { waiter, key, token } => self.granted(waiter, key, token),
                    Effect::TimedOut(Waiter { connection, op, .. }) => {
                        self.respond(
                            connection,
                            Scheduled::Respond { connection, op, outcome: Outcome::TimedOut },
                        );
                    }
                    Effect::Busy(Waiter { connection, op, .. }) => {
                        self.respond(
                            connection,
                            Scheduled::Respond { connection, op, outcome: Outcome::Busy },
                        );
                    }
                    Effect::WakeWait(at, key, op) => self.later(at - self.now, Scheduled::Wait(key, op)),
                    Effect::WakeLease(at, key, token) => {
                        self.later(at - self.now, Scheduled::Lease(key, token));
                    }
                }
            }
        }
    }

    fn granted(&mut self, waiter: Waiter, key: usize, token: u64) {
        let Waiter { op, connection, arrived, lease, .. } = waiter;
        if !self.connections[connection].open && self.random.random() {
            return self.service.undelivered(self.now, key, token);
        }
        let sent = self.history.ops[op].invoked;
        let known = self.random.random::<bool>() || self.service.bug == Some(Bug::ClientCountsFromReceipt);
        let ends = known.then(|| {
            claimed_end(self.service.bug, sent, self.now + self.setting.delay, self.now - arrived, lease)
        });
        let outcome = Outcome::Granted { token, ends };
        self.respond(connection, Scheduled::Respond { connection, op, outcome });
    }

    fn receive(&mut self, connection: usize, op: usize, outcome: Outcome) {
        let state = &self.connections[connection];
        if !state.open {
            return;
        }
        let (client, key) = (state.client, self.key(op));
        match (outcome, self.history.ops[op].outcome()) {
            (Outcome::Granted { token, .. }, Some(Outcome::Abandoned)) => {
                self.send(connection, op, Request::ReleaseAbandoned(token));
            }
            (_, Some(_)) => {}
            (Outcome::Granted { token, .. }, None) if self.chance(20) => {
                if matches!(self.history.ops[op].call, Call::Acquire { .. }) {
                    self.send(connection, op, Request::ReleaseAbandoned(token));
                    self.end(op, Outcome::Abandoned);
                } else {
                    self.end(op, Outcome::Indeterminate);
                }
            }
            (Outcome::Granted { token, .. }, None) => {
                self.clients[client].tickets.push((key, token));
                self.end(op, outcome);
            }
            (_, None) => self.end(op, outcome),
        }
    }

    fn turn(&mut self, client: usize) {
        if self.clients[client].dead || self.clients[client].turns == 0 {
            return;
        }
        self.clients[client].turns -= 1;
        let pause = [10 * MS, 100 * MS, 500 * MS, 2 * SECOND][self.random.random_range(0..4)];
        let pause = self.random.random_range(0..=pause);
        self.later(pause, Scheduled::Turn(client));
        let connections = &self.clients[client].connections;
        let connection = connections[self.random.random_range(0..connections.len())];
        match self.random.random_range(0..10) {
            0..=3 => self.request(connection),
            4..=6 => self.release(client, connection),
            7 => self.release_stale(client, connection),
            8 => self.resolve(client, connection),
            _ => {}
        }
        if self.chance(self.setting.fault_rate) {
            self.inject_fault(client, connection);
        }
    }

    fn request(&mut self, connection: usize) {
        for _ in 0..self.random.random_range(1..=3) {
            let key = self.random.random_range(0..self.setting.keys);
            let wait = [0, 1, 2, 8][self.random.random_range(0..4)];
            let lease = [1, 2, 5, 30][self.random.random_range(0..4)];
            self.invoke(connection, key, Call::acquire(wait, lease), Request::Acquire);
        }
    }

    fn release(&mut self, client: usize, connection: usize) {
        let tickets = self.clients[client].tickets.len();
        if tickets == 0 {
            return;
        }
        let (key, token) = self.clients[client].tickets.swap_remove(self.random.random_range(0..tickets));
        if self.chance(100) {
            return;
        }
        let release = self.invoke(connection, key, Call::Release { token }, Request::Release(token));
        if self.chance(100) {
            self.end(release, Outcome::Indeterminate);
        }
        if self.chance(100) {
            self.invoke(connection, key, Call::Release { token }, Request::Release(token));
        }
        self.clients[client].old.push((key, token));
    }

    /// Releases a stale or invented token.
    fn release_stale(&mut self, client: usize, connection: usize) {
        let old = self.clients[client].old.len();
        let (key, token) = if old > 0 && self.random.random() {
            self.clients[client].old[self.random.random_range(0..old)]
        } else {
            (self.random.random_range(0..self.setting.keys), self.random.random_range(1..1000))
        };
        self.invoke(connection, key, Call::Release { token }, Request::Release(token));
    }

    /// Cancels, queries or verifies pending and indeterminate acquires.
    fn resolve(&mut self, client: usize, connection: usize) {
        for op in 0..self.history.ops.len() {
            let it = &mut self.history.ops[op];
            let (there, _) = self.sent[op];
            let Call::Acquire { cancelled, .. } = &mut it.call else { continue };
            if it.process != client as u64 || !self.random.random_ratio(1, 3) {
                continue;
            }
            match it.returned.map(|returned| returned.outcome) {
                None if self.connections[there].open => match self.random.random_range(0..3) {
                    0 => {
                        *cancelled = true;
                        self.send(there, op, Request::Cancel);
                    }
                    1 => self.send(there, op, Request::Position),
                    _ => {
                        self.end(op, Outcome::Abandoned);
                        self.send(there, op, Request::Cancel);
                    }
                },
                Some(Outcome::Indeterminate) => {
                    let (key, of) = (self.key(op), op as u64);
                    self.invoke(connection, key, Call::Verify { of }, Request::Verify(op));
                }
                _ => {}
            }
        }
    }

    fn inject_fault(&mut self, client: usize, connection: usize) {
        match self.random.random_range(0..6) {
            0..=2 => self.cut(connection),
            3 if self.setting.outage > 0 && !self.is_down() => self.lose_leader(),
            4 if self.setting.forgets => self.restart(),
            5 => self.kill(client),
            _ => {}
        }
    }

    fn note(&mut self, event: Event) {
        self.history.notes.push(Note { from: self.now, to: self.now, event });
    }

    /// The client detects the disconnect now, and the service some time later.
    fn cut(&mut self, connection: usize) {
        if !std::mem::replace(&mut self.connections[connection].open, false) {
            return;
        }
        let later = self.random.random_range(0..=3 * self.setting.delay);
        self.later(later, Scheduled::Gone(connection));
        let client = self.connections[connection].client;
        let new = self.connect(client);
        for there in &mut self.clients[client].connections {
            if *there == connection {
                *there = new;
            }
        }
        for op in 0..self.sent.len() {
            if self.sent[op].0 != connection
                || self.history.ops[op].returned.is_some()
                || self.clients[client].dead
            {
                continue;
            }
            if let Call::Release { token } = self.history.ops[op].call
                && !self.sent[op].1
                && self.random.random()
            {
                self.sent[op] = (new, true);
                self.history.ops[op].sent = None;
                self.send(new, op, Request::Release(token));
            } else {
                self.end(op, Outcome::Indeterminate);
            }
        }
    }

    fn lose_leader(&mut self) {
        let outage = self.random.random_range(0..=self.setting.outage);
        self.up_at = self.now + outage;
        self.later(outage, Scheduled::Up);
        self.note(Event::Remark { text: "the leader died".to_owned() });
        for waiter in self.service.end_epoch() {
            if self.random.random() {
                self.service.effects.push(Effect::Busy(waiter));
            } else {
                self.cut(waiter.connection);
            }
        }
    }

    fn restart(&mut self) {
        for connection in 0..self.connections.len() {
            self.connections[connection].delivers = false;
            self.cut(connection);
        }
        self.service.end_epoch();
        self.service.skip_tokens();
        if self.random.random() {
            self.service.forget();
            self.note(Event::Forgot);
        } else {
            self.note(Event::SkippedTokens);
        }
    }

    fn kill(&mut self, client: usize) {
        self.clients[client].dead = true;
        self.note(Event::Died { process: client as u64 });
        for connection in self.clients[client].connections.clone() {
            self.cut(connection);
        }
    }
}
