//! A server for which a scenario controls when requests arrive and when commits are reported.

use ticketing_engine::{Answer, Config, ConnId, Engine, Epoch, Input, Replica, Request, SECOND, Seq, record};
use ticketing_history::{Call, Event, History, Note, Op, Outcome, Returned, Rules, Violation, check};

const EPOCH: Epoch = Epoch { term: 1, run: 1 };

/// The engine, and its clients' history. An acquire's index is also its owner.
pub(crate) struct SteppedServer {
    engine: Engine,
    /// The log from which a new leader recovers, with one record per batch.
    log: Vec<Vec<u8>>,
    now: u64,
    history: History,
    /// The token of each acquire, as the server knows it.
    tokens: Vec<Option<u64>>,
}

impl SteppedServer {
    pub(crate) fn new() -> Self {
        let engine = Engine::new(Config::default());
        Self { engine, log: Vec::new(), now: 1_000 * SECOND, history: History::default(), tokens: Vec::new() }
    }

    /// A client sends an acquire with this wait and lease, in seconds.
    pub(crate) fn send(&mut self, key: &str, (wait_secs, lease_secs): (u8, u8)) -> u64 {
        self.begins(key.to_owned(), Call::acquire(wait_secs, lease_secs))
    }

    /// The acquire arrives, on this connection.
    pub(crate) fn arrives(&mut self, connection: u64, acquire: u64) {
        self.arrives_and(connection, acquire, Input::Committed);
    }

    fn arrives_and(&mut self, connection: u64, acquire: u64, fate: fn(Seq) -> Input<'static>) {
        let Op { key, call, .. } = self.op(acquire).clone();
        let Call::Acquire { wait_secs, lease_secs, .. } = call else { panic!("{acquire} is no acquire") };
        let (key, received) = (key.as_bytes(), self.now);
        let request =
            Request::Acquire { wait_secs, lease_secs, owner: acquire, key, received, keeps_place: false };
        self.handle_and(Input::Request(ConnId(connection), request), acquire, fate);
    }

    pub(crate) fn acquire(&mut self, connection: u64, key: &str, times: (u8, u8)) -> u64 {
        let acquire = self.send(key, times);
        self.arrives(connection, acquire);
        acquire
    }

    /// The client receives no response to this acquire.
    pub(crate) fn loses(&mut self, acquire: u64) {
        self.ends(acquire, Outcome::Indeterminate);
    }

    pub(crate) fn verify(&mut self, connection: u64, acquire: u64) {
        let key = self.op(acquire).key.clone();
        let verify = self.begins(key.clone(), Call::Verify { of: acquire });
        let request = Request::Verify { owner: acquire, key: key.as_bytes() };
        self.handle(Input::Request(ConnId(connection), request), verify);
    }

    pub(crate) fn release(&mut self, connection: u64, acquire: u64) {
        let (key, token) = (self.op(acquire).key.clone(), self.token(acquire));
        let release = self.begins(key.clone(), Call::Release { token });
        let request = Request::Release { token, key: key.as_bytes() };
        self.handle(Input::Request(ConnId(connection), request), release);
    }

    /// The server finds that no byte of this acquire's response was sent.
    pub(crate) fn undelivered(&mut self, acquire: u64) {
        let (key, token) = (self.op(acquire).key.clone(), self.token(acquire));
        self.handle(Input::Undelivered { token, key: key.as_bytes() }, acquire);
    }

    /// Advances time.
    pub(crate) fn passes(&mut self, seconds: u64) {
        self.now += seconds * SECOND;
        self.engine.handle(self.now, Input::Tick);
    }

    /// A client sends an acquire and the leader loses its followers. The decision commits without
    /// the leader learning of it, and a new leader recovers from the log.
    pub(crate) fn loses_its_leader(&mut self, connection: u64, key: &str, times: (u8, u8)) {
        let acquire = self.send(key, times);
        self.arrives_and(connection, acquire, Input::Unknown);
        let mut replica = Replica::new([1, 2]);
        assert!(replica.begin(EPOCH.term, EPOCH, 1));
        for (seq, record) in (1..).zip(&self.log) {
            assert!(replica.apply(self.now, EPOCH.term, EPOCH, seq, record).unwrap());
        }
        self.engine = Engine::restore(self.now, Config::default(), replica.table());
    }

    pub(crate) fn finish(mut self) -> Vec<Violation> {
        self.now += SECOND;
        self.history.notes.push(Note { from: self.now, to: self.now, event: Event::End });
        check(&self.history, &Rules::default())
    }

    fn op(&self, number: u64) -> &Op {
        &self.history.ops[usize::try_from(number).unwrap()]
    }

    fn token(&self, acquire: u64) -> u64 {
        self.tokens[usize::try_from(acquire).unwrap()].expect("it was granted")
    }

    fn begins(&mut self, key: String, call: Call) -> u64 {
        self.now += SECOND / 100;
        let (id, invoked) = (self.history.ops.len() as u64, self.now);
        self.history.ops.push(Op { id, process: 0, sent: None, key, call, invoked, returned: None });
        self.tokens.push(None);
        id
    }

    fn ends(&mut self, number: u64, outcome: Outcome) {
        let at = self.now;
        self.history.ops[usize::try_from(number).unwrap()].returned.get_or_insert(Returned { at, outcome });
    }

    /// Handles an input and commits its effects immediately. `asked` is the request that it belongs to.
    fn handle(&mut self, input: Input<'_>, asked: u64) {
        self.handle_and(input, asked, Input::Committed);
    }

    /// Handles an input and appends its effects to the log. `fate` is the outcome that the engine receives.
    fn handle_and(&mut self, input: Input<'_>, asked: u64, fate: fn(Seq) -> Input<'static>) {
        self.now += SECOND / 100;
        self.engine.handle(self.now, input);
        while let Some(batch) = self.engine.seal() {
            let mut record = Vec::new();
            record::encode(batch.effects(), &mut record);
            self.log.push(record);
            self.engine.handle(self.now, fate(batch.seq()));
        }
        let mut responses = Vec::new();
        self.engine.drain(|_, answer| {
            responses.push(match answer {
                Answer::Granted { token, owner, .. } => (owner, Outcome::Granted { token, ends: None }),
                Answer::Verified { token, .. } => (asked, Outcome::Granted { token, ends: None }),
                Answer::VerifiedBusy { .. } => (asked, Outcome::NotAcquired),
                Answer::Released { .. } => (asked, Outcome::Released),
                Answer::NotHeld { .. } => (asked, Outcome::NotHeld { retried: false }),
                Answer::TimedOut { owner, .. } => (owner, Outcome::TimedOut),
                Answer::Busy { owner, .. } => (owner, Outcome::Busy),
                Answer::CloseUnknown => (asked, Outcome::Indeterminate),
                Answer::Place { .. }
                | Answer::Claimed { .. }
                | Answer::Elsewhere { .. }
                | Answer::Unknown { .. }
                | Answer::Renewed { .. }
                | Answer::AcquireRejected { .. }
                | Answer::Extended { .. }
                | Answer::Declared { .. }
                | Answer::DeclareRejected { .. }
                | Answer::Observed { .. }
                | Answer::NotLeader
                | Answer::CloseOverloaded => {
                    panic!("{answer:?} in a scenario")
                }
            });
        });
        for (number, outcome) in responses {
            if let Outcome::Granted { token, .. } = outcome {
                self.tokens[usize::try_from(number).unwrap()] = Some(token);
            }
            self.ends(number, outcome);
        }
    }
}
