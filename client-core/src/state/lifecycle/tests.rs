//! Applies every short sequence of events, and checks the guarantees after each.

use super::*;

const LEASE: u64 = 10 * SECOND;
const NOTICE: u64 = 2 * SECOND;
const LENGTH: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Start,
    Enter,
    Collect,
    Watch,
    Keep,
    RenewLateGrant,
    Renewed,
    SetMinHold,
    /// Three of these reach the notice, and four the expiry.
    Wait,
    WaitForNotice,
    RequestStop,
    Revoke,
    GiveUp,
    Close,
    DrainTimeout,
    Linger,
    EndLingering,
    RevealLoss,
    Finish,
    End(EndKind),
}

const EVENTS: [Event; 26] = {
    use Event::*;
    [
        Start,
        Enter,
        Collect,
        Watch,
        Keep,
        RenewLateGrant,
        Renewed,
        SetMinHold,
        Wait,
        WaitForNotice,
        RequestStop,
        Revoke,
        GiveUp,
        Close,
        DrainTimeout,
        Linger,
        EndLingering,
        RevealLoss,
        Finish,
        End(EndKind::Exit),
        End(EndKind::Release),
        End(EndKind::Discard),
        End(EndKind::Drop),
        End(EndKind::Abandon),
        End(EndKind::Detach),
        End(EndKind::LetExpire),
    ]
};

/// Two locks, and what an outside observer knows about them.
#[derive(Clone)]
struct World {
    machine: Lifecycle,
    now: Moment,
    events: Vec<Event>,
    blocks: usize,
    has_started: bool,
    has_ended: bool,
    is_taken: bool,
    has_given_up: bool,
    loops: usize,
    late_renewals: usize,
    min_hold: u64,
    is_delivered: bool,
    is_collected: bool,
    /// What the block's stop and loss signals have reported.
    signals: [Option<Signal>; 2],
}

impl World {
    fn new(is_hold: bool) -> Self {
        Self {
            machine: Lifecycle::new(
                Rules { is_hold, lacks_renewal: false, lease_secs: 10, renewal_secs: 10 },
                0,
                [LEASE; 2],
            ),
            now: Moment { time: 0, is_closing: false, is_credential_rejected: false },
            events: Vec::new(),
            blocks: 0,
            has_started: false,
            has_ended: false,
            is_taken: false,
            has_given_up: false,
            loops: 0,
            late_renewals: 0,
            min_hold: 0,
            is_delivered: false,
            is_collected: false,
            signals: [None; 2],
        }
    }

    #[track_caller]
    fn require(&self, holds: bool, guarantee: &str) {
        assert!(holds, "{guarantee}: {:?} leads to {:#?}", self.events, self.machine);
    }

    fn left(&self) -> u64 {
        self.machine.earliest().1.saturating_sub(self.now.time)
    }

    fn check_start(&self) {
        let starts_hold = self.machine.rules.is_hold && !self.has_started;
        let min_left = if starts_hold { NOTICE } else { 1 };
        let is_draining = self.blocks > 0 && !self.machine.is_taken_by_close();
        self.require(
            self.left() >= min_left && (!self.now.is_closing || is_draining) && !self.has_ended,
            "a block starts in time",
        );
        self.require(!starts_hold || self.machine.is_protected(), "a lost hold does not start");
    }

    fn apply(&mut self, event: Event) {
        self.events.push(event);
        let (now, is_hold) = (self.now, self.machine.rules.is_hold);
        match event {
            Event::Start if !self.is_delivered && !self.has_started => {
                let Ok(starts_loop) = self.machine.start(&StartPlan::default(), 0, now) else { return };
                self.check_start();
                (self.is_delivered, self.has_started) = (true, is_hold);
                self.loops += usize::from(starts_loop);
            }
            Event::Enter => {
                let Ok(starts_loop) = self.machine.enter(now, Nesting::Counted) else { return };
                if self.has_started && self.blocks == 0 {
                    self.require(
                        is_hold && self.machine.is_protected(),
                        "a scope continues only a healthy hold",
                    );
                } else {
                    self.check_start();
                }
                (self.blocks, self.has_started) = (self.blocks + 1, true);
                self.loops += usize::from(starts_loop);
            }
            Event::Collect if self.machine.is_owned() => {
                let gives_up = self.machine.collect();
                self.require(gives_up == (self.has_started && !is_hold), "a close waits only for a hold");
                self.require(self.machine.is_owned(), "a collection releases nothing");
                self.is_collected = true;
            }
            Event::Watch => {
                self.machine.watch();
                self.machine.observe(now);
            }
            Event::Keep if self.machine.is_owned() && !now.is_closing && !self.is_collected => {
                self.loops += usize::from(self.machine.keep(Duration::from_secs(5).into(), now.time));
            }
            Event::RenewLateGrant => {
                let is_renewed = self.machine.renew_late_grant(now);
                let is_unused =
                    is_hold && !self.has_started && self.machine.is_protected() && !now.is_closing;
                let is_due = is_unused && self.late_renewals == 0 && (1..2 * NOTICE).contains(&self.left());
                self.require(is_renewed == is_due, "only the late grant of a hold is renewed, and only once");
                self.late_renewals += usize::from(is_renewed);
            }
            Event::Renewed => (0..2).for_each(|lock| self.machine.renewed(lock, now.time + LEASE)),
            Event::SetMinHold if !self.has_ended => {
                self.min_hold = 9 * SECOND;
                (0..2).for_each(|lock| _ = self.machine.set_min_hold(lock, self.min_hold));
            }
            Event::Wait => self.now.time += 3 * SECOND,
            Event::WaitForNotice => self.now.time += self.left().saturating_sub(NOTICE / 2),
            Event::RequestStop => self.machine.request_stop(),
            Event::Revoke => self.machine.lose(1, LossReason::Revoked),
            Event::GiveUp if self.has_started => {
                let reason = if self.has_given_up { LossReason::NotHeld } else { LossReason::TimeLimit };
                let first = self.machine.give_up(Some(reason));
                self.require(first == Some(LossReason::TimeLimit), "the holder's first reason stands");
                self.has_given_up = true;
            }
            Event::Close if !now.is_closing => {
                self.now.is_closing = true;
                self.is_taken = self.machine.close(self.now);
                self.require(
                    self.is_taken != (self.has_started || self.has_ended),
                    "a close releases only idle locks",
                );
            }
            Event::DrainTimeout if now.is_closing => self.is_taken |= self.machine.drain_timeout(now),
            Event::Linger => match self.machine.linger() {
                Ok(()) => (self.blocks, self.has_started) = (0, true),
                Err(why) => self.blocks -= usize::from(why == NotEnded::Nested),
            },
            Event::EndLingering if self.machine.stage == LockStage::Lingering => {
                let step = self.machine.end_lingering(now);
                self.require(step == Ok(EndStep::Expire), "no release follows a deferral");
                self.has_ended = true;
            }
            Event::Finish => {
                self.machine.finish();
                self.require(self.machine.has_ended() == self.has_ended, "only an end has an outcome");
            }
            Event::RevealLoss if self.machine.has_ended() => {
                let outcome = self.machine.outcome();
                self.machine.reveal_loss(1);
                self.require(self.machine.outcome() == outcome, "the outcome is final");
            }
            Event::RevealLoss if self.has_ended => {
                self.machine.reveal_loss(1);
                self.require(self.machine.outcome().is_some(), "a revealed loss is the outcome");
            }
            Event::End(kind) => self.end(kind),
            Event::Start
            | Event::Collect
            | Event::Keep
            | Event::SetMinHold
            | Event::GiveUp
            | Event::Close
            | Event::DrainTimeout
            | Event::EndLingering
            | Event::RevealLoss => {}
        }
    }

    fn end(&mut self, kind: EndKind) {
        let was_owned = self.machine.is_owned();
        let result = self.machine.end(kind, self.now);
        self.require(was_owned == (result != Err(NotEnded::NotOwned)), "owned locks can end");
        let is_nested = was_owned && kind == EndKind::Exit && self.blocks > 1;
        self.require(is_nested == (result == Err(NotEnded::Nested)), "only the last exit ends the locks");
        self.blocks -= usize::from(is_nested);
        let Ok(step) = result else { return };
        self.require(!self.has_ended, "the locks end once");
        self.has_ended = true;

        let is_block = self.has_started || kind == EndKind::Exit;
        let is_hold = self.machine.rules.is_hold && is_block;
        let is_signalled =
            matches!(self.machine.signal(true), Some(Signal::Lost(loss)) if loss.lock.is_some());
        let is_lost = is_block && (is_signalled || self.left() == 0 || self.has_given_up || self.is_taken);
        let stays_held = matches!(kind, EndKind::Detach | EndKind::LetExpire) || self.is_taken;
        let must_expire = is_lost && (is_hold || kind != EndKind::Release);
        self.require(
            matches!(step, EndStep::Confirm | EndStep::Release) != (stays_held || must_expire),
            "the locks expire after a loss, and only then",
        );
        let reason = self.machine.outcome().map(|loss| loss.reason);
        self.require(
            reason.is_some() == (is_lost || kind == EndKind::LetExpire),
            "a block fails if, and only if, it was lost, even if it has released or detached its locks",
        );
        self.require(
            !self.has_given_up || reason == Some(LossReason::TimeLimit),
            "a block reports why it gave up",
        );
        if kind == EndKind::Exit || kind == EndKind::Release && is_hold {
            let fails = matches!(step, EndStep::ExpireAndFail(_));
            self.require(fails == is_lost && self.machine.is_block_end(), "its caller learns of that");
            let is_ambiguous = self.now.time > 0 && self.min_hold < self.now.time + RELEASE_TIMEOUT;
            self.require(
                fails || (is_hold && is_ambiguous) == (step == EndStep::Confirm),
                "a hold confirms if a retry of its release could hide a loss",
            );
        }
        let is_early =
            self.machine.release_step(0, self.now.time) == ReleaseStep::Now && self.now.time < self.min_hold;
        self.require(!is_early || is_lost || kind == EndKind::Abandon, "a minimum hold delays the release");
    }

    /// Observes a copy, because an observation is an event too.
    fn check(&mut self) {
        self.require(self.loops <= 1, "there is one renewal loop");
        let mut seen = self.machine.clone();
        seen.observe(self.now);
        let is_renewed = seen.renewal_step(0, self.now.time) != RenewalStep::Stop;
        self.require(
            is_renewed
                == (self.loops == 1 && seen.is_protected() && (seen.rules.is_hold || !self.is_collected)),
            "renewal ends with a loss or the end, or with the collection of a plain ticket",
        );
        self.require(
            !(seen.rules.is_hold && seen.has_block()) || self.loops == 1,
            "the block of a hold is renewed",
        );
        if !seen.is_watched {
            return;
        }
        let (stop, loss) = (seen.signal(false), seen.signal(true));
        self.require(loss.is_none() || stop.is_some(), "a loss is also a stop");
        self.require(loss != Some(Signal::Stop), "a stop is not a loss");
        self.require(stop.is_some() || !self.now.is_closing, "a close is a stop");
        let is_over = self.left() == 0 || self.has_ended || self.is_taken;
        self.require(loss.is_some() || !is_over, "no signal outlasts the lock");
        let has_grace = seen.renewal.is_some_and(|renewal| self.now.time < renewal.grace_until);
        self.require(loss.is_some() || self.left() > NOTICE || has_grace, "a loss has its notice");
        if let Some(Signal::Lost(loss)) = loss {
            let named = [0, 1].map(|lock| seen.is_affected(loss, lock));
            self.require(
                named == [loss.reason != LossReason::Revoked, true],
                "a revocation names only its lock",
            );
        }
        let signals = [false, true].map(|is_loss_only| self.machine.signal(is_loss_only));
        let is_final = |(before, after): (&Option<Signal>, _)| before.is_none() || *before == after;
        self.require(self.signals.iter().zip(signals).all(is_final), "a signal is final");
        self.signals = signals;
    }

    fn explore(&self, length: usize) {
        for event in EVENTS {
            let mut next = self.clone();
            next.apply(event);
            next.check();
            if length > 1 {
                next.explore(length - 1);
            }
        }
    }
}

fn explore(is_hold: bool, first: &[Event]) {
    let mut world = World::new(is_hold);
    first.iter().for_each(|&event| world.apply(event));
    world.explore(LENGTH);
}

#[test]
fn every_short_sequence_of_a_ticket_keeps_the_guarantees() {
    explore(false, &[]);
    explore(false, &[Event::Enter, Event::Watch]);
}

#[test]
fn every_short_sequence_of_a_hold_keeps_the_guarantees() {
    explore(true, &[]);
    explore(true, &[Event::Start]);
    explore(true, &[Event::Start, Event::Enter]);
}
