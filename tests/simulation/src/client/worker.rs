//! Who wants locks: a user of a client, with one wish at a time.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use ticketing::{AcquireOptions, ErrorKind, Ticket, TicketBroker, TicketError, Verdict};
use ticketing_history::{Call, Outcome};
use tokio::sync::watch;
use tokio::time::sleep;

use super::{Client, with};
use crate::context::{Context, Mood};
use crate::executor;
use crate::ledger::No;
use crate::mutant::Mutant;
use crate::time::{MILLISECOND, SECOND, Time};
use crate::trace::Line;

const VERIFY_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest wait whose answer always comes within the client's grace of 5 s: clocks drift apart
/// by up to 2 %.
const LONGEST_ANSWERED_SECS: u8 = 240;

/// One user of a client.
#[derive(Debug)]
pub(super) struct Worker {
    who: (u8, u32),
    broker: TicketBroker,
    mood: watch::Receiver<Mood>,
}

struct Wish {
    key: Arc<str>,
    wait_secs: u8,
    lease_secs: u8,
    /// It asks for its place in the queue.
    asks_place: bool,
    /// It gives up before its wait is over.
    patience: Option<Time>,
}

/// How a wish came out, as far as the next one depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Granted,
    NotGranted,
    /// It would only be refused again.
    Refused,
}

impl Worker {
    pub(super) const fn new(who: (u8, u32), broker: TicketBroker, mood: watch::Receiver<Mood>) -> Self {
        Self { who, broker, mood }
    }

    /// Does something that needs its client. Nothing goes on in a process that has ended.
    async fn with<R>(&self, act: impl FnOnce(&mut Context, &mut Client) -> R) -> R {
        match with(self.who, act) {
            Some(outcome) => outcome,
            None => pending().await,
        }
    }

    pub(super) async fn run(mut self) {
        let mut end = End::Granted;
        loop {
            self.think(end).await;
            let wish = self.with(|ctx, client| {
                client.waiting += 1;
                wish(ctx)
            });
            let wish = wish.await;
            end = self.pursue(&wish).await;
            self.with(|_, client| client.waiting -= 1).await;
        }
    }

    /// Asks for a key of its own, which must be granted if any can be.
    pub(super) async fn probe(mut self) {
        let key = format!("probe-{}", self.who.0).into();
        let wish = Wish { key, wait_secs: 5, lease_secs: 5, asks_place: false, patience: None };
        let end = self.pursue(&wish).await;
        let how = if end == End::Granted { "granted" } else { "not granted" };
        self.with(|_, client| client.probe = Some(how)).await;
    }

    /// Has nothing to do for a while.
    async fn think(&mut self, last: End) {
        loop {
            let mood = *self.mood.borrow_and_update();
            let pause = self.with(|ctx, _| match mood {
                Mood::Quiet => Time::MAX / 2,
                _ if last == End::Refused => ctx.random.around(ctx.plan.think.max(SECOND)),
                Mood::InHaste => ctx.random.around(20 * MILLISECOND),
                Mood::AtEase => ctx.random.around(ctx.plan.think),
            });
            let pause = pause.await;
            tokio::select! {
                biased;
                _ = self.mood.changed() => {}
                () = sleep(Duration::from_nanos(pause)) => return,
            }
            // A time of haste begins: who thinks has thought enough.
            if *self.mood.borrow() == Mood::InHaste {
                let pause = self.with(|ctx, _| ctx.random.between(0, 100 * MILLISECOND)).await;
                return sleep(Duration::from_nanos(pause)).await;
            }
        }
    }

    async fn pursue(&mut self, wish: &Wish) -> End {
        let options = AcquireOptions {
            wait: Duration::from_secs(wish.wait_secs.into()),
            lease: Duration::from_secs(wish.lease_secs.into()),
            min_remaining: None,
        };
        let mut acquire = self.broker.acquire_with(&wish.key, options);
        let owner = acquire.owner();
        let asked = self.with(|ctx, client| {
            ctx.ledger.asks(client.who(), owner, &wish.key);
            let (key, wait, lease) = (Arc::clone(&wish.key), wish.wait_secs, wish.lease_secs);
            ctx.note(Line::Asked { client: client.number, owner, key, wait, lease });
            let call = Call::acquire(wait, lease);
            (ctx.record.begins(ctx.now, client.who(), &wish.key, call, Some(owner)), ctx.fair)
        });
        let (op, fair) = asked.await;
        if wish.asks_place {
            let placement = acquire.placement();
            let process = executor::current();
            process.map(|process| executor::spawn(process, async move { drop(placement.place().await) }));
        }
        let outcome = tokio::select! {
            biased;
            outcome = &mut acquire => outcome,
            () = patience(wish.patience) => {
                let leaks = self.with(|ctx, _| {
                    ctx.record.ends(ctx.now, op, Outcome::GivenBack);
                    ctx.plan.is(Mutant::KeepsLateGrant)
                });
                if leaks.await {
                    std::mem::forget(acquire);
                }
                return End::NotGranted;
            }
        };
        match outcome {
            Ok(ticket) => {
                self.hold(ticket, wish, op, false).await;
                End::Granted
            }
            Err(error) => self.refused(&error, wish, op, fair).await,
        }
    }

    /// An acquire has not brought a lock.
    async fn refused(&mut self, error: &TicketError, wish: &Wish, op: usize, fair: bool) -> End {
        let (kind, owner) = (error.kind(), error.owner().unwrap_or(0));
        let busy = (kind == ErrorKind::Busy).then_some(No::Busy);
        let no = busy.or((kind == ErrorKind::Timeout).then_some(No::TimedOut));
        let verifies = self.with(|ctx, client| {
            let client = client.number;
            if let Some(no) = no {
                ctx.ledger.refused(owner, no);
            }
            let (outcome, why) = match kind {
                ErrorKind::Timeout => (Outcome::TimedOut, "waits no longer"),
                ErrorKind::Busy => (Outcome::Busy, "is busy"),
                ErrorKind::NotConnected => (Outcome::NotSent, "is not connected"),
                ErrorKind::Indeterminate => (Outcome::Indeterminate, "indeterminate"),
                ErrorKind::InsufficientLease => (Outcome::GivenBack, "came too late"),
                ErrorKind::NotHeld
                | ErrorKind::ReleaseUnconfirmed
                | ErrorKind::Auth
                | ErrorKind::Tls
                | ErrorKind::WrongDomain
                | ErrorKind::InvalidInput
                | ErrorKind::ClientCapacity
                | ErrorKind::Closed
                | ErrorKind::Unsupported => {
                    ctx.ledger.fail("Answer", format!("{owner:x} is told: {error}"));
                    return false;
                }
            };
            ctx.record.ends(ctx.now, op, outcome);
            ctx.note(Line::Refused { client, owner, why });
            let is_late = kind == ErrorKind::Indeterminate && wish.wait_secs > LONGEST_ANSWERED_SECS;
            if fair && !matches!(kind, ErrorKind::Timeout | ErrorKind::InsufficientLease) && !is_late {
                let text = format!("nothing is broken, and {owner:x} is told: {error}");
                ctx.ledger.fail("Liveness", text);
            }
            ctx.ledger.count.uncertain += u64::from(kind == ErrorKind::Indeterminate);
            kind == ErrorKind::Indeterminate && ctx.random.chance(0.6)
        });
        if verifies.await {
            return self.verify(error, wish).await;
        }
        let refused = matches!(kind, ErrorKind::Busy | ErrorKind::NotConnected);
        if refused { End::Refused } else { End::NotGranted }
    }

    /// Clears up an acquire whose answer was lost.
    async fn verify(&mut self, error: &TicketError, wish: &Wish) -> End {
        let owner = error.owner().unwrap_or(0);
        let begins = |ctx: &mut Context, client: &mut Client| {
            ctx.record.begins(ctx.now, client.who(), &wish.key, Call::Verify { of: owner }, None)
        };
        let op = self.with(begins).await;
        let verdict = error.verify(VERIFY_TIMEOUT).await;
        if let Ok(Verdict::Held(ticket)) = verdict {
            self.hold(ticket, wish, op, true).await;
            return End::Granted;
        }
        self.with(|ctx, client| {
            let (outcome, why) = match verdict {
                Ok(_) => {
                    ctx.ledger.refused(owner, No::NotAcquired);
                    (Outcome::NotAcquired, "never will be granted")
                }
                Err(_) => (Outcome::Indeterminate, "still indeterminate"),
            };
            ctx.record.ends(ctx.now, op, outcome);
            ctx.note(Line::Refused { client: client.number, owner, why });
        })
        .await;
        End::NotGranted
    }

    /// Holds a lock, for longer than it may at times, and gives it back.
    async fn hold(&mut self, ticket: Ticket, wish: &Wish, op: usize, verified: bool) {
        let (owner, token) = (ticket.owner(), ticket.token());
        let (left, lease) = (ticket.remaining(), u64::from(wish.lease_secs) * SECOND);
        let pause = self.with(|ctx, client| {
            let left = u64::try_from(left.as_nanos()).unwrap_or(u64::MAX);
            let left = if ctx.plan.is(Mutant::CountsFromAnswer) { lease / 1_000 * 995 } else { left };
            let until = client.clock.when(client.clock.at(ctx.now) + left);
            let left_ms = left / MILLISECOND;
            ctx.note(Line::Granted { client: client.number, owner, token, left_ms, verified });
            ctx.ledger.count.verified += u64::from(verified);
            ctx.ledger.holds(ctx.now, owner, token, until);
            ctx.record.ends(ctx.now, op, Outcome::Granted { token, ends: Some(until) });
            match *ctx.mood.borrow() {
                Mood::InHaste => ctx.random.around(10 * MILLISECOND),
                // Then it is given back at once.
                Mood::AtEase | Mood::Quiet => ctx.random.between(0, lease * 6 / 5),
            }
        });
        let pause = pause.await;
        let mut mood = self.mood.clone();
        tokio::select! {
            biased;
            _ = mood.wait_for(|&mood| mood == Mood::Quiet) => {}
            () = self.work(&ticket, wish, pause) => {}
        }
        // Some leave it to its lease.
        if self.with(|ctx, _| *ctx.mood.borrow() != Mood::Quiet && ctx.random.chance(0.15)).await {
            let _ = ticket.detach();
            return;
        }
        self.release(ticket).await;
    }

    /// Needs a longer lease at times.
    async fn work(&self, ticket: &Ticket, wish: &Wish, pause: Time) {
        // Chance alone would hardly ever have a late attach meet a lease that is longer than its own.
        if self.with(|ctx, _| ctx.ledger.has_lost_attach(ticket.owner()) && ctx.random.chance(0.5)).await {
            self.renew(ticket, (u64::from(wish.lease_secs) + 20).min(250)).await;
            return sleep(ticket.remaining()).await;
        }
        let (renews, keeps) = self.with(|ctx, _| (ctx.random.chance(0.1), ctx.random.chance(0.02))).await;
        if keeps {
            return self.keep(ticket, wish).await;
        }
        if !renews {
            return sleep(Duration::from_nanos(pause)).await;
        }
        sleep(Duration::from_nanos(pause / 2)).await;
        let secs = self.with(|ctx, _| ctx.random.between(1, wish.lease_secs.into())).await;
        self.renew(ticket, secs).await;
        sleep(Duration::from_nanos(pause / 2)).await;
    }

    async fn renew(&self, ticket: &Ticket, secs: u64) {
        match ticket.renew(Duration::from_secs(secs)).await {
            Ok(()) => self.holds_on(ticket).await,
            Err(error) if error.is_not_held() => {
                self.with(|ctx, _| ctx.ledger.not_held(ctx.now, ticket.token(), true)).await;
            }
            Err(_) => {}
        }
    }

    /// Works for several leases, and stops when the lock is lost.
    async fn keep(&self, ticket: &Ticket, wish: &Wish) {
        let lease = Duration::from_secs(wish.lease_secs.into());
        let Ok(kept) = ticket.keep(lease * 2) else { return };
        let looks = async {
            for _ in 0..12 {
                sleep(lease / 5).await;
                self.holds_on(ticket).await;
            }
        };
        tokio::select! {
            biased;
            _ = kept.lost() => {}
            () = looks => {}
        }
    }

    /// Tells the judge up to when the lock is held.
    async fn holds_on(&self, ticket: &Ticket) {
        self.with(|ctx, client| {
            let left = u64::try_from(ticket.remaining().as_nanos()).unwrap_or(u64::MAX);
            if left > 0 {
                let until = client.clock.when(client.clock.at(ctx.now) + left);
                ctx.ledger.holds_on(ctx.now, ticket.token(), until);
            }
        })
        .await;
    }

    async fn release(&mut self, ticket: Ticket) {
        let token = ticket.token();
        let begins = |ctx: &mut Context, client: &mut Client| {
            if !ctx.plan.is(Mutant::ActsAfterRelease) {
                ctx.ledger.releases(ctx.now, token);
            }
            ctx.note(Line::Releases { client: client.number, token });
            ctx.record.begins(ctx.now, client.who(), ticket.key(), Call::Release { token }, None)
        };
        let op = self.with(begins).await;
        let outcome = ticket.release().await.map_err(|error| error.kind());
        self.with(|ctx, client| {
            let (outcome, how) = match outcome {
                Ok(()) => {
                    ctx.ledger.released(token);
                    (Outcome::Released, "released")
                }
                Err(ErrorKind::NotHeld) => {
                    ctx.ledger.not_held(ctx.now, token, true);
                    // As with a release that is sent twice, a request of its own has ended the grant.
                    (Outcome::NotHeld { retried: ctx.ledger.is_superseded(token) }, "was not held")
                }
                Err(_) => (Outcome::Indeterminate, "release unconfirmed"),
            };
            ctx.record.ends(ctx.now, op, outcome);
            ctx.note(Line::Released { client: client.number, token, how });
        })
        .await;
    }
}

async fn patience(pause: Option<Time>) {
    match pause {
        Some(pause) => sleep(Duration::from_nanos(pause)).await,
        None => pending().await,
    }
}

fn wish(ctx: &mut Context) -> Wish {
    let in_haste = *ctx.mood.borrow() == Mood::InHaste;
    // In haste all want the same.
    let all_the_same = in_haste && ctx.random.chance(0.8);
    let index = if all_the_same { 0 } else { ctx.random.index(ctx.plan.keys.len()) };
    let usual = if in_haste { 3 } else { ctx.plan.usual_secs };
    let secs = |ctx: &mut Context, usual: u64, most: u64| {
        let most = if ctx.random.chance(0.05) { most } else { usual.min(most) };
        u8::try_from(ctx.random.between(1, most)).unwrap_or(1)
    };
    let lease_secs = secs(ctx, usual, 250);
    let wait_secs = if ctx.random.chance(0.1) { 0 } else { secs(ctx, 3 * usual, 255) };
    let waits = wait_secs > 0;
    Wish {
        key: ctx.plan.keys.get(index).cloned().unwrap_or_else(|| "k".into()),
        wait_secs,
        lease_secs,
        asks_place: waits && ctx.random.chance(0.1),
        patience: (waits && ctx.random.chance(0.15))
            .then(|| ctx.random.between(0, u64::from(wait_secs) * SECOND)),
    }
}
