//! The interface shared by the engine and the model, and text descriptions of inputs and outputs.

use ticketing_engine::{
    Answer, Config, ConnId, Effect, Engine, Input, Nanos, Operation, Request, Seq, Share, Table, record,
};

use crate::model::{Key, Model, marker_secs};
use crate::model_table::ModelTable;

/// An engine, or the model of one.
pub(crate) trait StateMachine {
    fn new(config: &Config) -> Self;
    /// Restores a machine. Both tables have the same content.
    fn restore(now: Nanos, config: &Config, table: &Table, model_table: &ModelTable) -> Self;
    fn handle(&mut self, now: Nanos, input: Input<'static>);
    /// Returns the sequence number of the batch and its log record.
    fn seal(&mut self) -> Option<(Seq, Vec<u8>)>;
    /// Returns descriptions of the responses.
    fn drain(&mut self) -> Vec<String>;
    fn next_deadline(&self) -> Option<Nanos>;
}

impl StateMachine for Engine {
    fn new(config: &Config) -> Self {
        Self::new(*config)
    }

    fn restore(now: Nanos, config: &Config, table: &Table, _: &ModelTable) -> Self {
        Self::restore(now, *config, table)
    }

    fn handle(&mut self, now: Nanos, input: Input<'static>) {
        Self::handle(self, now, input);
        self.check().unwrap();
    }

    fn seal(&mut self) -> Option<(Seq, Vec<u8>)> {
        let batch = Self::seal(self)?;
        self.check().unwrap();
        let sealed = (batch.seq(), encode(batch.effects()));
        self.recycle(batch);
        Some(sealed)
    }

    fn drain(&mut self) -> Vec<String> {
        let mut responses = Vec::new();
        Self::drain(self, |to, what| responses.push(answer(to, what)));
        self.check().unwrap();
        responses
    }

    fn next_deadline(&self) -> Option<Nanos> {
        Self::next_deadline(self)
    }
}

impl StateMachine for Model {
    fn new(config: &Config) -> Self {
        Self::new(config)
    }

    fn restore(now: Nanos, config: &Config, _: &Table, model_table: &ModelTable) -> Self {
        Self::restore(now, config, model_table)
    }

    fn handle(&mut self, now: Nanos, input: Input<'static>) {
        Self::handle(self, now, input);
    }

    fn seal(&mut self) -> Option<(Seq, Vec<u8>)> {
        let (seq, effects) = Self::seal(self)?;
        Some((seq, encode(effects.into_iter())))
    }

    fn drain(&mut self) -> Vec<String> {
        Self::drain(self).into_iter().map(|response| answer(response.to, response.answer)).collect()
    }

    fn next_deadline(&self) -> Option<Nanos> {
        Self::next_deadline(self)
    }
}

fn encode<'a>(effects: impl Iterator<Item = Effect<'a>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    record::encode(effects, &mut bytes);
    bytes
}

/// Describes effects. Consecutive `Leave` effects are sorted, because their order is unspecified.
pub(crate) fn describe_effects<'a>(effects: impl Iterator<Item = Effect<'a>>) -> Vec<String> {
    let mut effects = effects.collect::<Vec<_>>();
    let leaves = |effect: &Effect<'_>| matches!(effect, Effect::Leave { .. });
    for row in effects.chunk_by_mut(|one, next| leaves(one) && leaves(next)) {
        row.sort_by_key(|effect| if let Effect::Leave { place } = effect { *place } else { 0 });
    }
    effects.into_iter().map(effect).collect()
}

/// "c1: granted k to 7 under 3 for 10000 ms".
pub(crate) fn answer(ConnId(conn): ConnId, answer: Answer<'_>) -> String {
    let text = match answer {
        Answer::Granted { token, owner, ends_ms, share, key } => {
            format!("granted {} to {owner} under {token} for {ends_ms} ms{}", name(key), suffix(share))
        }
        Answer::TimedOut { owner, key } => format!("timed out {} for {owner}", name(key)),
        Answer::Busy { owner, key } => format!("busy {} for {owner}", name(key)),
        Answer::Released { token, key } => format!("released {} {token}", name(key)),
        Answer::Renewed { token, ends_ms, key } => {
            format!("renewed {} {token} for {ends_ms} ms", name(key))
        }
        Answer::NotHeld { token, key } => format!("not held {} {token}", name(key)),
        Answer::Place { owner, place, waiters, key } => {
            format!("place {place} of {waiters} in {} for {owner}", name(key))
        }
        Answer::Verified { token, owner, share, key } => {
            format!("verified {} of {owner} under {token}{}", name(key), suffix(share))
        }
        Answer::VerifiedBusy { owner, key } => format!("verified {} never granted to {owner}", name(key)),
        Answer::Claimed { token, owner, ends_ms, share, key } => {
            format!("claimed {} for {owner} under {token} for {ends_ms} ms{}", name(key), suffix(share))
        }
        Answer::Elsewhere { owner, key } => format!("elsewhere {} for {owner}", name(key)),
        Answer::Unknown { owner, key } => format!("unknown {} for {owner}", name(key)),
        Answer::AcquireRejected { owner, reason, key } => {
            format!("rejected {} for {owner}: {reason:?}", name(key))
        }
        Answer::Extended { owner, place, waiters, key } => {
            format!("extended {place} of {waiters} in {} for {owner}", name(key))
        }
        Answer::Adopted { token, key, .. } => format!("adopted {} {token}", name(key)),
        Answer::Declared { token, key } => format!("declared {} {token}", name(key)),
        Answer::DeclareRejected { token, reason, key } => {
            format!("rejected value of {} {token}: {reason:?}", name(key))
        }
        Answer::Observed { id, token, holders, waiters, key, value } => {
            let (key, value) = (name(key), name(value));
            format!("observed {key} for {id}: {token} {value:?}, {holders} hold, {waiters} wait")
        }
        Answer::ReleaseDeferred { token, delay_ms, key } => {
            format!("deferred {} {token} by {delay_ms} ms", name(key))
        }
        Answer::Rejected { operation: Operation::DeferRelease, reason, id, key } => {
            format!("rejected deferral of {} {id}: {reason:?}", name(key))
        }
        Answer::Rejected { id, key, .. } => format!("no capacity to verify {} for {id}", name(key)),
        Answer::ObserveRejected { id, key } => format!("not leader of {} for {id}", name(key)),
        Answer::NotLeader => "not leader".to_owned(),
        Answer::CloseUnknown => "close, unknown".to_owned(),
    };
    format!("c{conn}: {text}")
}

/// ", slot 0 of 5, generation 3" for a share.
fn suffix(share: Option<Share>) -> String {
    let describe =
        |Share { generation, slot, limit }| format!(", slot {slot} of {limit}, generation {generation}");
    share.map(describe).unwrap_or_default()
}

/// "grant k 3 to 7 for 10 s".
pub(crate) fn effect(effect: Effect<'_>) -> String {
    match effect {
        Effect::Grant { key, owner, token, lease_secs } => {
            format!("grant {} {token} to {owner} for {lease_secs} s", name(key))
        }
        Effect::Release { key, token } => format!("release {} {token}", name(key)),
        Effect::Expire { key, token } => format!("expire {} {token}", name(key)),
        Effect::HandOff { key, ended, expired, owner, token, lease_secs } => {
            let why = if expired { "expire" } else { "release" };
            format!("{why} {} {ended} and grant {token} to {owner} for {lease_secs} s", name(key))
        }
        Effect::Renew { key, token, lease_secs, held_secs } => {
            format!("renew {} {token} for {lease_secs} s after {held_secs} s", name(key))
        }
        Effect::Wait { key: b"", owner: token, place, .. } => format!("reserve {token} at {place}"),
        Effect::Wait { key, owner: token, place, .. } if let Some(secs) = marker_secs(key) => {
            format!("defer {token} by another {secs} s at {place}")
        }
        Effect::Wait { key, owner, place, wait_secs, waited_ms, lease_secs } => {
            let key = name(key);
            format!(
                "{owner} waits for {key} at {place}, {waited_ms} ms of {wait_secs} s, lease {lease_secs} s"
            )
        }
        Effect::Share { key, owner, token, lease_secs, generation, slot, limit } => {
            let share = suffix(Some(Share { generation, slot, limit }));
            format!("grant {} {token} to {owner} for {lease_secs} s{share}", name(key))
        }
        Effect::Declare { key, token, value } => {
            format!("declare {} {token} as {:?}", name(key), name(value))
        }
        Effect::WaitWithLimit { key, owner, place, lease_secs, limit } => {
            format!("{owner} waits for {} at {place} with limit {limit}, lease {lease_secs} s", name(key))
        }
        Effect::Leave { place } => format!("{place} leaves"),
        Effect::AddTombstone { key, owner } => format!("add tombstone {owner} for {}", name(key)),
        Effect::RemoveTombstone { key, owner } => format!("remove tombstone {owner} for {}", name(key)),
    }
}

/// "c1 acquires k as 7, wait 5 s, lease 10 s".
pub(crate) fn input(now: Nanos, input: Input<'_>) -> String {
    match input {
        Input::Request(ConnId(conn), request) => format!("c{conn} {}", self::request(now, request)),
        Input::HalfClosed(ConnId(conn)) => format!("c{conn} half-closes"),
        Input::Closed(ConnId(conn)) => format!("c{conn} closes"),
        Input::Detached(ConnId(conn)) => format!("c{conn} detaches"),
        Input::Unclaimed { connection: ConnId(conn), token, key } => {
            format!("c{conn} never received grant {token} of {}", name(key))
        }
        Input::Undelivered { token, key } => format!("grant {token} of {} was not delivered", name(key)),
        Input::Tick => "tick".to_owned(),
        Input::Committed(seq) => format!("batch {seq} commits"),
        Input::Refused(seq) => format!("batch {seq} is rejected"),
        Input::Unknown(seq) => format!("the outcome of batch {seq} is unknown"),
        Input::WritePlaces => "due queue entries are replicated".to_owned(),
        Input::WriteAllPlaces => "all queue entries are replicated".to_owned(),
        Input::Drain => "the server drains".to_owned(),
        Input::Retire => "the engine retires".to_owned(),
    }
}

fn request(now: Nanos, request: Request<'_>) -> String {
    match request {
        Request::Acquire { wait_secs, lease_secs, owner, key, received, keeps_place } => {
            let late = now.abs_diff(received);
            let when = match received.cmp(&now) {
                std::cmp::Ordering::Less => format!(", received {late} ns ago"),
                std::cmp::Ordering::Equal => String::new(),
                std::cmp::Ordering::Greater => format!(", received {late} ns from now"),
            };
            let place = if keeps_place { ", can reattach" } else { "" };
            format!(
                "acquires {} as {owner}, wait {wait_secs} s, lease {lease_secs} s{when}{place}",
                name(key)
            )
        }
        Request::AcquireWithLimit { wait_secs, lease_secs, limit, owner, key, received, keeps_place } => {
            let plain = Request::Acquire { wait_secs, lease_secs, owner, key, received, keeps_place };
            format!("{}, limit {limit}", self::request(now, plain))
        }
        Request::ChainedAcquire { owner, previous, key, .. } => {
            format!("acquires {} as {owner}, after {previous}", name(key))
        }
        Request::Extend { wait_secs, limit, owner, key, .. } => {
            format!("extends {owner} on {}, wait {wait_secs} s, limit {limit}", name(key))
        }
        Request::Declare { token, key, value } => {
            format!("declares {} {token} as {:?}", name(key), name(value))
        }
        Request::Denied { .. } => unreachable!("the model has no tenants"),
        Request::Observe { wait_secs, id, seen, key, received, .. } => {
            let late = now.abs_diff(received);
            format!("observes {} as {id}, seen {seen}, wait {wait_secs} s, received {late} ns ago", name(key))
        }
        Request::Release { token, key } => format!("releases {} {token}", name(key)),
        Request::DeferRelease { token, delay_ms, key, received } => {
            let late = now.abs_diff(received);
            format!("releases {} {token} in {delay_ms} ms, received {late} ns ago", name(key))
        }
        Request::Cancel { owner, key } => format!("cancels {owner} on {}", name(key)),
        Request::Place { owner, key } => format!("queries the position of {owner} in {}", name(key)),
        Request::Verify { owner, key } => format!("verifies {owner} on {}", name(key)),
        Request::Attach { lease_secs, owner, key, received } => {
            let late = now.abs_diff(received);
            format!("attaches {owner} to {}, lease {lease_secs} s, received {late} ns ago", name(key))
        }
        Request::Adopt { token, owner, key, .. } => format!("{owner} adopts {} {token}", name(key)),
        Request::Renew { lease_secs, token, key, received } => {
            let late = now.abs_diff(received);
            format!("renews {} {token}, lease {lease_secs} s, received {late} ns ago", name(key))
        }
    }
}

pub(crate) fn kind_of_effect(effect: Effect<'_>) -> &'static str {
    match effect {
        Effect::Grant { .. } => "grant",
        Effect::Release { .. } => "release",
        Effect::Expire { .. } => "expire",
        Effect::HandOff { expired: true, .. } => "expire and hand off",
        Effect::HandOff { expired: false, .. } => "release and hand off",
        Effect::Renew { .. } => "renew",
        Effect::Wait { key, .. } if marker_secs(key) > Some(0) => "long deferral",
        Effect::Wait { .. } => "wait",
        Effect::Share { .. } => "share",
        Effect::Declare { .. } => "declare",
        Effect::WaitWithLimit { .. } => "wait with limit",
        Effect::Leave { .. } => "leave",
        Effect::AddTombstone { .. } => "add tombstone",
        Effect::RemoveTombstone { .. } => "remove tombstone",
    }
}

pub(crate) fn kind_of_answer(answer: &Answer<'_>) -> &'static str {
    match answer {
        Answer::Granted { share: Some(_), .. } => "granted share",
        Answer::Claimed { share: Some(_), .. } => "claimed share",
        Answer::Verified { share: Some(_), .. } => "verified share",
        Answer::AcquireRejected { .. } => "acquire rejected",
        Answer::Extended { place: 0, .. } => "not extended",
        Answer::Extended { .. } => "extended",
        Answer::Adopted { .. } => "adopted",
        Answer::Declared { .. } => "declared",
        Answer::DeclareRejected { .. } => "declare rejected",
        Answer::ReleaseDeferred { .. } => "deferred",
        Answer::Rejected { .. } => "verify rejected",
        Answer::ObserveRejected { .. } => "observe rejected",
        Answer::Observed { token: 0, .. } => "observed no leader",
        Answer::Observed { .. } => "observed a leader",
        Answer::Granted { .. } => "granted",
        Answer::TimedOut { .. } => "timed out",
        Answer::Busy { .. } => "busy",
        Answer::Released { .. } => "released",
        Answer::Renewed { ends_ms: 0, .. } => "not renewed",
        Answer::Renewed { .. } => "renewed",
        Answer::NotHeld { .. } => "not held",
        Answer::Place { .. } => "place",
        Answer::Verified { .. } => "verified",
        Answer::VerifiedBusy { .. } => "verified busy",
        Answer::Claimed { .. } => "claimed",
        Answer::Elsewhere { .. } => "elsewhere",
        Answer::Unknown { .. } => "unknown",
        Answer::NotLeader => "not leader",
        Answer::CloseUnknown => "close unknown",
    }
}

pub(crate) fn name(key: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(key)
}

/// Returns the static key that equals `key`.
pub(crate) fn known(keys: &[Key], key: &[u8]) -> Key {
    if marker_secs(key).is_some() {
        return key.to_vec().leak();
    }
    keys.iter().copied().find(|known| *known == key).expect("an output names a key that was never used")
}
