//! The committed log, and the state that nodes derive from it.

use std::ops::Range;

use ticketing_cluster::observer::{Command, Entry};
use ticketing_engine::{Effect, Epoch, Progress, Replica, Share, record};

use super::deferrals::{Deferral, marker};
use super::{Broken, End, Grant, Ledger, PLACE_GRACE, PROMPT, REATTACH_TIME};
use crate::time::{SECOND, Time};

impl Ledger {
    /// Whether no node has applied the entry yet.
    pub(crate) fn is_new(&self, index: u64) -> bool {
        index >= self.entries.len() as u64
    }

    /// A node has applied an entry.
    pub(crate) fn applied(
        &mut self,
        now: Time,
        (index, slot): (u64, u8),
        entry: &Entry,
        counts: bool,
        replica: &Replica,
    ) {
        if self.is_closed {
            return;
        }
        if counts {
            self.run(now, slot, entry);
        }
        let (hash, progress) = (replica.table().hash(), replica.progress());
        let seen = usize::try_from(index).ok().and_then(|index| self.entries.get(index));
        if let Some((other, other_hash, other_progress)) = seen {
            if other != entry {
                let text = format!("node {slot} has {entry:?} at {index}, others have {other:?}");
                self.fail("Log", text);
            } else if (*other_hash, *other_progress) != (hash, progress) {
                self.fail("Replica", format!("node {slot} differs from others at {index}: {progress:?}"));
            }
            return;
        }
        if index != self.entries.len() as u64 {
            return self.fail(
                "Log",
                format!("node {slot} applies {index}, but no node has applied its predecessor"),
            );
        }
        self.entries.push((entry.clone(), hash, progress));
        self.count.committed += 1;
        if self.state_lost && index > self.last_acknowledged {
            self.fail("Identity", format!("entry {index} commits although a quorum has lost its state"));
        }
        match &entry.command {
            Command::Batch { epoch, record, .. } if counts => {
                self.record_batch(now, *epoch, progress, record);
            }
            Command::Batch { .. } => self.count.skipped += 1,
            Command::Epoch { epoch, .. } if counts => {
                self.count.epochs += 1;
                self.epoch = Some(*epoch);
            }
            Command::Admit => self.count.replaced += 1,
            Command::Plan | Command::EndPlan if !counts => {
                self.fail("Membership", format!("entry {index} conflicts with another plan"));
            }
            Command::Plan => self.count.plans += 1,
            Command::Membership { voters, learners } => {
                if let Err(rule) = self.membership.set(voters) {
                    self.fail("Membership", format!("{voters:?} with {learners} learners, but {rule}"));
                }
            }
            Command::Epoch { .. } | Command::EndPlan | Command::Other => {}
        }
    }

    /// A node installed a snapshot at this index.
    pub(crate) fn installed(&mut self, now: Time, (index, slot): (u64, u8), replica: &Replica) {
        let held = replica.table().locks().chain(replica.table().shares().map(|(held, _)| held));
        self.running.insert(slot, held.map(|held| (held.token, now)).collect());
        self.count.snapshots += 1;
        let state = (replica.table().hash(), replica.progress());
        let entry = usize::try_from(index).ok().and_then(|index| self.entries.get(index));
        if entry.is_some_and(|(_, hash, progress)| (*hash, *progress) != state) {
            self.fail("Replica", format!("node {slot} got a snapshot that is not the state of {index}"));
        }
    }

    /// Records the effects of a batch when it is first applied.
    fn record_batch(&mut self, now: Time, epoch: Epoch, progress: Progress, record: &[u8]) {
        let effects = match record::decode(record) {
            Ok(effects) => effects,
            Err(bad) => return self.fail("Log", format!("{epoch}: {bad}")),
        };
        let (mut effects, mut claimed) = (effects.peekable(), None);
        while let Some(effect) = effects.next() {
            if let Err(Broken { rule, text }) = self.held.apply(effect, &self.adoptions) {
                self.fail(rule, text);
            }
            match effect {
                // The record of the restart grace period.
                Effect::Grant { owner: 0, lease_secs: 0, .. } => {}
                Effect::Grant { key, owner, token, lease_secs } => {
                    self.grant(now, (key, owner, None), (token, lease_secs, None), epoch, progress);
                }
                Effect::Share { key, owner, token, lease_secs, generation, slot, limit } => {
                    self.count.shared += u64::from(generation != token && claimed.is_none());
                    let share = Some(Share { generation, slot, limit });
                    self.grant(
                        now,
                        (key, owner, claimed.take()),
                        (token, lease_secs, share),
                        epoch,
                        progress,
                    );
                }
                Effect::Release { key, token } => {
                    // The claim of a share is its release, followed by a share for the same owner.
                    let mut end = End::Released;
                    if let Some(&Effect::Share { owner, .. }) = effects.peek()
                        && self.continues(token, owner)
                    {
                        self.count.claimed += 1;
                        claimed = Some(token);
                        end = if self.has_lost_attach(owner) { End::Superseded } else { end };
                    }
                    self.end(now, key, token, end, epoch);
                }
                Effect::Declare { key, token, value } => self.start_term(now, key, token, value),
                Effect::Expire { key, token } => self.end(now, key, token, End::Expired, epoch),
                Effect::HandOff { key, ended, expired, owner, token, lease_secs } => {
                    // An owner that claims a grant receives a new token.
                    let is_claim = !expired && self.continues(ended, owner);
                    let count = if is_claim { &mut self.count.claimed } else { &mut self.count.handed_off };
                    *count += 1;
                    let end = if expired {
                        End::Expired
                    } else if is_claim && self.has_lost_attach(owner) {
                        End::Superseded
                    } else {
                        End::Released
                    };
                    self.end(now, key, ended, end, epoch);
                    self.grant(
                        now,
                        (key, owner, is_claim.then_some(ended)),
                        (token, lease_secs, None),
                        epoch,
                        progress,
                    );
                }
                Effect::Renew { token, lease_secs, held_secs, .. } => {
                    if let Some(grant) = self.grants.get_mut(&token) {
                        grant.held_secs = held_secs;
                        grant.lease = u64::from(lease_secs) * SECOND;
                        // A delayed grant can be renewed before it commits.
                        if !grant.received {
                            grant.renewed_until = grant.renewed_until.max(Some(now + grant.lease));
                        }
                        self.count.renewed += 1;
                    }
                }
                // The reservation of an unclaimed grant.
                Effect::Wait { key: [], place, .. } => _ = self.reservations.insert(place),
                Effect::Wait { place, .. } if let Some((token, further)) = marker(effect) => {
                    self.markers.insert(place);
                    self.record_marker(epoch, token, further);
                }
                Effect::Leave { place }
                    if self.reservations.remove(&place) || self.markers.remove(&place) => {}
                Effect::Wait { owner, place, .. } | Effect::WaitWithLimit { owner, place, .. } => {
                    self.count.places += 1;
                    if let Some(other) = self.places.insert(place, owner) {
                        self.fail(
                            "Place",
                            format!("queue entry {place} belongs to {other:x}, but is assigned to {owner:x}"),
                        );
                    }
                    match self.asks.get_mut(&owner) {
                        Some(ask) => (ask.had_place, ask.has_place) = (true, true),
                        None => self.fail(
                            "Owner",
                            format!("{owner:x} has queue entry {place}, but never sent an acquire"),
                        ),
                    }
                }
                Effect::Leave { place } => {
                    let ask = self.places.remove(&place).and_then(|owner| self.asks.get_mut(&owner));
                    match ask {
                        Some(ask) => ask.has_place = false,
                        None => {
                            self.fail("Place", format!("queue entry {place} is removed, but does not exist"));
                        }
                    }
                }
                Effect::AddTombstone { .. } | Effect::RemoveTombstone { .. } => {}
            }
        }
    }

    /// Whether `owner` claims or adopts the grant `token`. Its detached holder gives it up with the adoption.
    fn continues(&mut self, token: u64, owner: u64) -> bool {
        let Some(grant) = self.grants.get_mut(&token) else { return false };
        let is_adopted = self.adoptions.get(&owner) == Some(&token);
        if is_adopted {
            grant.holder = None;
            grant.releases_sent += 1;
        }
        is_adopted || grant.owner == owner
    }

    fn grant(
        &mut self,
        now: Time,
        (key, owner, instead_of): (&[u8], u64, Option<u64>),
        (token, lease_secs, share): (u64, u8, Option<Share>),
        epoch: Epoch,
        progress: Progress,
    ) {
        let expected = (self.last_token + 1).max(progress.first_token);
        if token != expected {
            self.fail("Tokens", format!("{token} is granted, the next one is {expected}"));
        }
        self.last_token = token;
        match self.asks.get_mut(&owner) {
            None => self.fail("Owner", format!("{token} is granted to {owner:x}, which never requested it")),
            Some(ask) => {
                let (refused, had_place) = (ask.refused, ask.had_place);
                let before = ask.token.replace(token);
                if let Some((share, limit)) =
                    share.zip(ask.confirmed_limit).filter(|(it, limit)| it.limit > *limit)
                {
                    self.fail(
                        "Limit",
                        format!("{owner:x} lowered its limit to {limit}, but is granted {share:?}"),
                    );
                }
                if let Some(no) = refused.filter(|_| !had_place) {
                    self.fail("Answer", format!("{token} is granted to {owner:x}, which received {no:?}"));
                }
                if let Some(before) = before.filter(|_| before != instead_of) {
                    let text = format!("{owner:x} acquired once and is granted both {before} and {token}");
                    self.fail("Once", text);
                }
            }
        }
        let lease = u64::from(lease_secs) * SECOND;
        let replaced = instead_of.and_then(|token| self.grants.get(&token));
        let decided = self.proposals.get(&(epoch, token)).map_or(now, |delay| delay.start);
        let grant = Grant {
            key: key.into(),
            owner,
            lease,
            share,
            first_end: now + lease,
            epoch,
            ended: None,
            ended_at: 0,
            held_since: replaced.map_or(decided, |grant| grant.held_since),
            held_secs: replaced.filter(|grant| grant.received).map_or(0, |grant| grant.held_secs),
            not_before: 0,
            deferral: None,
            forced_releases: 0,
            has_stale_confirmation: false,
            applied_at: now,
            expired_at: None,
            expired_before_reattach: false,
            // The lease of an adoption runs from the decision, like that of a renewal.
            renewed_until: self.adoptions.contains_key(&owner).then_some(now + lease),
            release_at: None,
            undelivered: None,
            kept: None,
            received: false,
            received_at: 0,
            releases_sent: 0,
            is_claim: instead_of.is_some(),
            is_replaced: false,
            holder: None,
        };
        if let Some(replaced) = instead_of.and_then(|token| self.grants.get_mut(&token)) {
            replaced.is_replaced = true;
        }
        self.grants.insert(token, grant);
    }

    fn end(&mut self, now: Time, key: &[u8], token: u64, end: End, epoch: Epoch) {
        self.end_term(now, key, token);
        let Some(grant) = self.grants.get_mut(&token) else { return };
        let end = if end == End::Released && grant.forced_releases > 0 { End::Forced } else { end };
        (grant.ended, grant.ended_at) = (Some(end), now);
        if end == End::Forced {
            grant.holder = grant.holder.map(|(client, until)| (client, until.min(now)));
        }
        let early = grant.not_before.saturating_sub(now + grant.deferral.map_or(0, Deferral::drift));
        let is_orphan = grant.undelivered == Some(epoch) && grant.epoch == epoch;
        // Its owner may be working under the token of a grant that this one superseded.
        let kept = self.asks.get(&grant.owner).and_then(|ask| ask.kept);
        let held = kept.and_then(|kept| self.grants.get(&kept)).is_some_and(|kept| {
            kept.holder.is_some_and(|(_, until)| until > now) && kept.release_at.is_none()
        });
        match end {
            End::Superseded => self.count.superseded += u64::from(held),
            End::Released if held => {
                self.fail("Lost lock", format!("{token} is released while its holder may act"));
            }
            End::Released if early > 0 => {
                self.fail("Minimum hold", format!("{token} is released {} ms early", early / 1_000_000));
            }
            End::Released => {}
            End::Forced => self.count.forced += 1,
            End::Expired if held => self.fail("Lease", format!("{token} expires while its holder may act")),
            End::Expired if self.is_deferred(token) => {
                self.fail("Minimum hold", format!("{token} expires although its release is deferred"));
            }
            End::Expired if is_orphan => {
                self.fail(
                    "Orphan",
                    format!("{token} never left the server, but was held until its lease expired"),
                );
            }
            End::Expired => self.count.expired += 1,
        }
    }

    /// Starts or ends a node's local lease timer for each grant in this entry.
    fn run(&mut self, now: Time, slot: u8, entry: &Entry) {
        let Command::Batch { record, .. } = &entry.command else { return };
        let running = self.running.entry(slot).or_default();
        for effect in record::decode(record).into_iter().flatten() {
            match effect {
                Effect::Grant { token, .. } | Effect::Share { token, .. } | Effect::Renew { token, .. } => {
                    running.insert(token, now);
                }
                Effect::Release { token, .. } | Effect::Expire { token, .. } => {
                    running.remove(&token);
                }
                Effect::HandOff { ended, token, .. } => {
                    running.remove(&ended);
                    running.insert(token, now);
                }
                Effect::Wait { .. }
                | Effect::WaitWithLimit { .. }
                | Effect::Declare { .. }
                | Effect::Leave { .. }
                | Effect::AddTombstone { .. }
                | Effect::RemoveTombstone { .. } => {}
            }
        }
    }

    /// The leader proposed a grant that it decided during `delay`, while the log was at its in-flight limit.
    pub(crate) fn proposed(&mut self, delay: Range<Time>, epoch: Epoch, token: u64) {
        self.proposals.insert((epoch, token), delay);
    }

    /// The leader decided to renew a lease.
    pub(crate) fn renews(&mut self, now: Time, epoch: Epoch, token: u64, lease_secs: u8) {
        if let Some(grant) = self.grants.get_mut(&token) {
            // An earlier, isolated leader may have expired it locally.
            grant.expired_at = grant.expired_at.filter(|&(_, by)| by >= Some(epoch));
            let until = now + u64::from(lease_secs) * SECOND / 1_000 * 1_011;
            grant.renewed_until = grant.renewed_until.max(Some(until));
        }
    }

    /// The leader held an undelivered grant, which was to wait for its owner until `until`. Returns
    /// `false` if a client knows of the grant.
    pub(crate) fn keeps(&mut self, now: Time, token: u64, until: Time, ready: Time) -> bool {
        let Some(grant) = self.grants.get(&token) else { return true };
        if grant.received || grant.releases_sent > 0 || grant.is_claim || self.is_verified(grant.owner) {
            return false;
        }
        // The grace period starts no earlier than the commit.
        let since = grant.applied_at;
        if now > until.max(ready).max(since) + PROMPT {
            self.fail("Orphan", format!("{token} was unclaimed and held too long"));
        }
        true
    }

    /// The leader decided that a lease has expired. It has been able to decide since `ready`.
    pub(crate) fn expires(&mut self, now: Time, (slot, epoch): (u8, Option<Epoch>), token: u64, ready: Time) {
        let since = self.running.get(&slot).and_then(|running| running.get(&token)).copied();
        let is_verified = self.grants.get(&token).is_some_and(|grant| self.is_verified(grant.owner));
        let Some(grant) = self.grants.get_mut(&token) else { return };
        // A leader that is unaware of being deposed misses later renewals, and its decisions never commit.
        let is_deposed = epoch.is_some_and(|epoch| Some(epoch) < self.epoch);
        if !is_deposed {
            grant.expired_at.get_or_insert((now, epoch));
            grant.expired_before_reattach = epoch > Some(grant.epoch) && now < ready + REATTACH_TIME;
        } else if grant.renewed_until.is_some() {
            return;
        }
        if let Some((_, until)) = grant.holder.filter(|&(_, until)| until > now && grant.release_at.is_none())
        {
            let early = (until - now) / 1_000_000;
            return self.fail("Lease", format!("{token} expires {early} ms before its holder's deadline"));
        }
        if let Some((until, noted_in)) = grant.kept
            && epoch == Some(noted_in)
            && !is_verified
            && now > until.max(ready) + PROMPT
        {
            return self.fail("Orphan", format!("{token} was unclaimed, but held until its lease expired"));
        }
        // It may have been granted by this epoch, and not be applied yet.
        let Some(since) = since else { return };
        // A new leader gives the owner of a possibly undelivered grant time to reattach.
        let ready = if epoch > Some(grant.epoch) { ready + PLACE_GRACE } else { ready };
        let (min, max) = (grant.lease / 10_000 * 9_974, grant.lease / 1_000 * 1_011);
        // A short lease must not expire before its owner can reconnect. Meanwhile, a verify reports
        // the grant.
        let may_be_away = grant.holder.is_none() || is_verified;
        let max = if may_be_away { max.max(PLACE_GRACE) } else { max };
        if let Some(until) = grant.renewed_until {
            // A renewal runs from the decision, whose time only that node knows. Early expiry is
            // therefore checked only against the holder's deadline.
            if now > until.max(since + max).max(ready) + PROMPT {
                self.fail("Lease", format!("{token}, which was renewed, expires too late"));
            }
            return;
        }
        let proposed = self.proposals.get(&(grant.epoch, token)).map_or(since, |delay| delay.end);
        if now < proposed + min {
            self.fail("Lease", format!("{token} expires after {} ms", (now - proposed) / 1_000_000));
            return;
        }
        if now > (since + max).max(ready) + PROMPT {
            let late = (now - (since + max).max(ready)) / 1_000_000;
            self.fail("Lease", format!("{token} expires {late} ms late"));
        }
    }
}

/// Formats a command for the trace.
pub(crate) fn describe(command: &Command, counts: bool) -> String {
    let what = match command {
        Command::Epoch { epoch, .. } => epoch.to_string(),
        Command::Admit | Command::Plan | Command::EndPlan | Command::Membership { .. } | Command::Other => {
            format!("{command:?}")
        }
        Command::Batch { epoch, seq, record } => {
            let effects = record::decode(record).into_iter().flatten().map(|effect| match effect {
                Effect::Grant { owner, token, lease_secs, .. } => {
                    format!(" grant {token} to {owner:x} for {lease_secs} s;")
                }
                Effect::Release { token, .. } => format!(" release {token};"),
                Effect::Expire { token, .. } => format!(" expire {token};"),
                Effect::HandOff { ended, expired, owner, token, lease_secs, .. } => {
                    let how = if expired { "expire" } else { "release" };
                    format!(" {how} {ended}, grant {token} to {owner:x} for {lease_secs} s;")
                }
                Effect::Renew { token, lease_secs, .. } => format!(" renew {token} for {lease_secs} s;"),
                Effect::Share { owner, token, slot, .. } => {
                    format!(" share {token} to {owner:x} in slot {slot};")
                }
                Effect::Declare { token, .. } => format!(" declare {token};"),
                Effect::Wait { place, .. } if let Some((token, further)) = marker(effect) => {
                    format!(" defer {token} by another {} s at {place};", further / SECOND)
                }
                Effect::Wait { owner, place, .. } | Effect::WaitWithLimit { owner, place, .. } => {
                    format!(" {owner:x} waits at {place};")
                }
                Effect::Leave { place } => format!(" {place} leaves;"),
                Effect::AddTombstone { owner, .. } => format!(" tombstone {owner:x};"),
                Effect::RemoveTombstone { owner, .. } => format!(" forget {owner:x};"),
            });
            format!("{epoch} batch {seq}:{}", effects.collect::<String>())
        }
    };
    if counts { what } else { what + " (skipped)" }
}
