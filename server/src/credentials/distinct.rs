//! Keeps all secrets distinct, because a secret identifies its holder.
//!
//! A secret belongs to the file that had it first. A file that takes another's secret is invalid, and cannot disturb
//! that other file.

use std::path::Path;

use ticketing_peer::{ReadFile, SECRET_BYTES, Secret};

use crate::config::{BadSecret, ClientSecrets};
use crate::credentials::failure::Failure;

// The labels of the server's own secrets. Nodes compare their secrets by label, so these cannot change.
pub(crate) const CLIENT_SECRET: &str = "client secret";
pub(crate) const PEER_SECRET: &str = "peer secret";
pub(crate) const ADMIN_SECRET: &str = "admin secret";

/// The valid secrets of one file.
#[derive(Clone, Debug)]
pub(crate) enum SecretSet {
    Client(ClientSecrets),
    Peer(Secret),
}

/// The secrets that one file claims.
#[derive(Debug)]
pub(crate) struct Claim {
    /// Unique, such as `client secret`.
    pub(crate) label: String,
    /// The start of an error message about the file.
    pub(crate) origin: String,
    /// The secrets in effect.
    pub(crate) previous: Option<SecretSet>,
    /// The file's secrets, or the reason why they are unusable.
    pub(crate) wanted: Result<SecretSet, String>,
}

impl Claim {
    /// The secrets that apply: the file's, or else the previous ones.
    pub(crate) fn effective(&self) -> Option<&SecretSet> {
        self.wanted.as_ref().ok().or(self.previous.as_ref())
    }

    pub(crate) fn failure(&self) -> Option<Failure> {
        let cause = self.wanted.as_ref().err()?.clone();
        Some(Failure { subject: self.label.clone(), cause, has_fallback: self.previous.is_some() })
    }

    /// Not errors: every client or node may have the same copy.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let (invisible, doubt, others) = match self.effective() {
            Some(SecretSet::Client(secrets)) => (secrets.invisible(), secrets.doubt(), "clients"),
            Some(SecretSet::Peer(secret)) => (secret.invisible(), secret.doubt(), "nodes"),
            None => return Vec::new(),
        };
        let label = &self.label;
        let invisible = invisible.map(|invisible| {
            format!(
                "{label} contains an invisible character; {others} that omit it are rejected: {invisible}"
            )
        });
        invisible.into_iter().chain(doubt.map(|doubt| format!("{label}: {doubt}"))).collect()
    }

    /// Whether this claim must yield to `other`.
    fn takes_from(&self, other: &Self) -> bool {
        let is_shared = |one: Option<&SecretSet>, other: Option<&SecretSet>| {
            one.zip(other).is_some_and(|(one, other)| one.overlaps(other))
        };
        is_shared(self.wanted.as_ref().ok(), other.effective())
            && (!is_shared(self.previous.as_ref(), other.effective())
                || is_shared(other.previous.as_ref(), self.effective()))
    }
}

impl SecretSet {
    pub(crate) const fn client(&self) -> Option<&ClientSecrets> {
        match self {
            Self::Client(secrets) => Some(secrets),
            Self::Peer(_) => None,
        }
    }

    pub(super) const fn peer(&self) -> Option<&Secret> {
        match self {
            Self::Client(_) => None,
            Self::Peer(secret) => Some(secret),
        }
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Client(one), Self::Client(other)) => one.overlap(other),
            (Self::Client(client), Self::Peer(peer)) | (Self::Peer(peer), Self::Client(client)) => {
                client.include(peer)
            }
            (Self::Peer(one), Self::Peer(other)) => one.fits(other),
        }
    }
}

/// Reads a secret file. Rejects what looks like an accidental concatenation of an `old` secret and another.
pub(crate) fn read_secrets(
    path: &Path,
    old: Option<&ClientSecrets>,
    read: ReadFile<'_>,
) -> Result<ClientSecrets, BadSecret> {
    let bytes = read(path, SECRET_BYTES).map_err(|error| BadSecret::Unreadable(error.to_string()))?;
    let secrets = ClientSecrets::parse(&bytes)?;
    if old.is_some_and(|old| secrets.is_concatenation_of(old)) { Err(BadSecret::Joined) } else { Ok(secrets) }
}

/// Rejects the claims that take another's secret. Of two new claims to one secret, neither is accepted.
pub(crate) fn resolve(claims: &mut [Claim]) {
    // A rejected claim falls back to its previous secrets, which a third one may have taken meanwhile.
    loop {
        let conflict = |claim: &Claim| {
            let other = claims.iter().find(|other| other.label != claim.label && claim.takes_from(other))?;
            Some(format!("{}: this is also the {}: use a separate secret", claim.origin, other.label))
        };
        let conflicts: Vec<_> = claims.iter().map(conflict).collect();
        if conflicts.iter().all(Option::is_none) {
            return;
        }
        for (claim, conflict) in claims.iter_mut().zip(conflicts) {
            if let Some(conflict) = conflict {
                claim.wanted = Err(conflict);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a secret.
    fn set(letters: &str) -> Option<SecretSet> {
        let lines = letters.chars().map(|letter| format!("the-test-s3cret-{letter}\n")).collect::<String>();
        ClientSecrets::parse(lines.as_bytes()).ok().map(SecretSet::Client)
    }

    #[test]
    fn a_secret_stays_with_the_file_that_had_it_first() {
        // The previous, wanted and effective secrets of each file.
        for files in [
            &[["a", "a", "a"], ["b", "a", "b"], ["c", "d", "d"]][..],
            &[["a", "b", "b"], ["b", "a", "a"]],
            &[["a", "c", "a"], ["b", "c", "b"]],
            &[["a", "ab", "a"], ["b", "ab", "b"]],
            &[["", "a", ""], ["", "a", ""]],
            &[["a", "", "a"], ["", "a", ""]],
            &[["a", "a", "a"], ["b", "a", "b"], ["c", "b", "c"]],
        ] {
            let claim = |(at, [previous, wanted, _]): (usize, &[&str; 3])| Claim {
                label: at.to_string(),
                origin: String::new(),
                previous: set(previous),
                wanted: set(wanted).ok_or_else(String::new),
            };
            let mut claims: Vec<_> = files.iter().enumerate().map(claim).collect();
            resolve(&mut claims);
            for (claim, [.., expected]) in claims.iter().zip(files) {
                let effective = claim.effective().and_then(SecretSet::client);
                assert_eq!(effective, set(expected).as_ref().and_then(SecretSet::client), "{files:?}");
            }
        }
    }
}
