//! Checks of argument values. The client repeats some of them, but cannot name the flags.

use std::time::Duration;

use crate::args::grace::Grace;
use crate::args::{Acquire, Elect, Hold, Leader, MAX_LEASE, Release, Renew, Request};
use crate::output::exit::Exit;
use crate::output::failure::Failure;

const MAX_WAIT: Duration = Duration::from_secs(24 * 3600);
const RENEWED_LEASE_ADVICE: &str = "the lease is auto-renewed, so it need not cover the run time";

impl Hold {
    pub(crate) fn validate(&self) -> Result<(), Failure> {
        check_keys(&self.keys())?;
        if self.request.limit() > 1 && self.further_keys.iter().any(|key| *key != self.key) {
            return usage(
                "--shared and --limit take one key; multiple locks are always exclusive".to_owned(),
            );
        }
        let is_renewed = self.keep != Some(Duration::ZERO);
        let advice = format!(
            "for a longer time limit, omit --lease and use --keep {}",
            self.request.lease.as_secs_f64()
        );
        self.request.validate(if is_renewed { RENEWED_LEASE_ADVICE } else { &advice })?;
        check_grace(self.grace, self.request.lease, is_renewed)
    }
}

impl Acquire {
    pub(crate) fn validate(&self) -> Result<(), Failure> {
        check_keys([&self.key])?;
        self.request.validate("extend it with `ticketing renew`, or use `ticketing hold`")
    }
}

impl Renew {
    pub(crate) fn validate(&self) -> Result<(), Failure> {
        check_keys(self.token.and(self.lock.as_ref()))?;
        check_lease(self.lease, "renew again before it expires, or use `ticketing hold`")
    }
}

impl Release {
    pub(crate) fn validate(&self) -> Result<(), Failure> {
        check_keys(self.lock.iter().filter(|_| self.force || self.token.is_some()))
    }
}

impl Elect {
    pub(crate) fn validate(&self) -> Result<(), Failure> {
        check_keys([&self.name])?;
        check_lease(self.lease, RENEWED_LEASE_ADVICE)?;
        check_wait(self.wait.unwrap_or_default())?;
        check_grace(self.grace, self.lease, true)
    }
}

impl Leader {
    pub(crate) fn validate(&self) -> Result<(), Failure> {
        check_keys([&self.name])
    }
}

impl Request {
    fn validate(&self, long_lease_advice: &str) -> Result<(), Failure> {
        check_lease(self.lease, long_lease_advice)?;
        check_wait(self.wait)?;
        // The server rounds the lease up.
        let is_too_long = |min: &Duration| min.as_secs_f64() >= self.lease.as_secs_f64().ceil();
        if let Some(min) = self.min_remaining.filter(is_too_long) {
            let (min, lease) = (secs(min), secs(self.lease));
            return usage(format!("--min-remaining ({min}) must be shorter than --lease ({lease})"));
        }
        Ok(())
    }
}

fn check_wait(wait: Duration) -> Result<(), Failure> {
    if wait <= MAX_WAIT {
        return Ok(());
    }
    usage(format!(
        "invalid --wait of {}: must be at most 24 hours; to wait longer, retry on exit code {}",
        secs(wait),
        Exit::Timeout.code()
    ))
}

fn check_grace(grace: Option<Duration>, lease: Duration, is_renewed: bool) -> Result<(), Failure> {
    let Some(grace) = grace else { return Ok(()) };
    let (grace_text, lease_text) =
        (format!("--grace ({})", secs(grace)), format!("--lease ({})", secs(lease)));
    // The client rounds the lease up, and reserves a part of it for clock drift.
    let usable = Duration::from_secs_f64(lease.as_secs_f64().ceil()) / 200 * 199;
    if Grace::new(Some(grace), lease).term() >= lease.min(usable) {
        return usage(format!("{grace_text} must be shorter than {lease_text}, by more than 0.5%"));
    }
    // Renewal starts when two thirds of the lease remain, and needs time to complete.
    if !is_renewed || grace <= lease / 2 {
        return Ok(());
    }
    usage(format!(
        "{grace_text} must be at most half of {lease_text}: a longer one would terminate the \
         command before the lease is renewed"
    ))
}

fn check_lease(lease: Duration, long_lease_advice: &str) -> Result<(), Failure> {
    let problem = format!("invalid --lease of {}: must be 1 s to {}", secs(lease), secs(MAX_LEASE));
    if lease > MAX_LEASE {
        return usage(format!(
            "{problem}; {long_lease_advice}; a reservation belongs in the database, not in a lock"
        ));
    }
    if lease.is_zero() { usage(problem) } else { Ok(()) }
}

fn check_keys<'a>(keys: impl IntoIterator<Item = &'a String>) -> Result<(), Failure> {
    let keys = keys.into_iter().collect::<Vec<_>>();
    // Only valid keys map to themselves.
    let invalid = (1..).zip(&keys).find(|(_, key)| ticketing::key_for(key) != ***key);
    let Some((number, key)) = invalid else { return Ok(()) };
    let which = if keys.len() == 1 { "the key".to_owned() } else { format!("key {number}") };
    usage(if key.is_empty() {
        format!("{which} is empty; check for an unset variable")
    } else {
        format!(
            "{which} ({key:?}) is invalid: a key has at most 128 bytes and no spaces or line breaks; \
             `ticketing key-for NAME` maps any name to a valid key"
        )
    })
}

fn usage(message: String) -> Result<(), Failure> {
    Err(Failure::new(Exit::Usage, message))
}

fn secs(duration: Duration) -> String {
    format!("{} s", duration.as_secs_f64())
}
