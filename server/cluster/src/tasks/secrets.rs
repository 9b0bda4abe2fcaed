//! Compares this node's secrets with those of another process, without revealing them.
//!
//! A plain digest would let an observer test guesses offline. Each secret is therefore sent as a MAC under the peer
//! secret and a nonce. A process uses one nonce for all members, so that equal tags show which of them share a secret.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use ticketing_peer::{Peer, Secret, Tagger};
use tokio::time::Instant;

use crate::node::{Cluster, Inner, lock};
use crate::storage::identity::random;
use crate::types::announcement::{Announcement, Tags};
use crate::types::calls::{decode, encode, kind};
use crate::types::cluster_state::{Difference, SecretDifferences, Secrets};

/// The label of the client secret. A server without one announces the empty secret.
pub const CLIENT_SECRET: &str = "client secret";

const PEER_SECRET: &str = "peer secret";

const TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a comparison with one process.
#[derive(Default)]
pub(crate) struct Comparison {
    pub(crate) differences: SecretDifferences,
    /// Its values of the secrets in which this node may be behind it.
    pub(crate) missing: Tags,
}

/// The request of [`kind::SECRETS`].
#[derive(Serialize, Deserialize)]
struct Challenge {
    nonce: u128,
    /// Identifies each of the caller's peer secrets, of which the responder picks one that it has too.
    keys: Vec<u128>,
}

/// The response to [`kind::SECRETS`].
#[derive(Serialize, Deserialize)]
enum Response {
    NotAnnounced,
    /// The connection has outlived the last common peer secret.
    NoCommonKey,
    Tags {
        key: u128,
        tags: Tags,
        removed: Tags,
    },
}

impl Cluster {
    /// Sets the secrets that the members compare. The peer secret is always compared too.
    pub fn announce_secrets(&self, secrets: Secrets) {
        self.0
            .secrets
            .send_modify(|own| *own = Some(Arc::new(own.take().unwrap_or_default().followed_by(secrets))));
    }
}

impl Inner {
    /// `None` if the process is unreachable or of an earlier release, or if one side has not announced its secrets.
    pub(crate) async fn compare_secrets(&self, peer: &Peer) -> Option<Comparison> {
        let (own, secret) = (self.secrets.borrow().clone()?, &self.config.peer.secret);
        let nonce = *lock(&self.fitness).nonce.get_or_insert(random().ok()?);
        let challenge = Challenge::new(secret, nonce);
        let response = peer.call(kind::SECRETS, encode(&challenge), Instant::now() + TIMEOUT).await.ok()?;
        challenge.evaluate(secret, &own, decode(&response).ok()?)
    }

    /// Handles [`kind::SECRETS`].
    pub(crate) fn tag_secrets(&self, request: &[u8]) -> Vec<u8> {
        let own = self.secrets.borrow().clone();
        encode(&match (decode::<Challenge>(request), own) {
            (Ok(challenge), Some(own)) => challenge.respond(&self.config.peer.secret, &own),
            (Err(_), _) | (_, None) => Response::NotAnnounced,
        })
    }
}

impl Challenge {
    fn new(peer: &Secret, nonce: u128) -> Self {
        Self { nonce, keys: peer.taggers().iter().map(|tagger| key_id(tagger, nonce)).collect() }
    }

    fn respond(&self, peer: &Secret, own: &Announcement) -> Response {
        match peer.taggers().iter().find(|tagger| self.keys.contains(&key_id(tagger, self.nonce))) {
            Some(tagger) => Response::Tags {
                key: key_id(tagger, self.nonce),
                tags: self.tags(tagger, peer, &own.valid),
                removed: self.tags(tagger, peer, &own.removed),
            },
            None => Response::NoCommonKey,
        }
    }

    /// A label that only one side has is skipped: that is a difference of the settings or the tenants file.
    fn evaluate(&self, peer: &Secret, own: &Announcement, response: Response) -> Option<Comparison> {
        let (key, theirs, removed) = match response {
            Response::NotAnnounced => return None,
            Response::NoCommonKey => {
                let differences = [(PEER_SECRET.to_owned(), Difference::Disjoint)].into();
                return Some(Comparison { differences, missing: Tags::new() });
            }
            Response::Tags { key, tags, removed } => (key, tags, removed),
        };
        let tagger = peer.taggers().into_iter().find(|tagger| key_id(tagger, self.nonce) == key)?;
        let (revoked, mut comparison) = (self.tags(&tagger, peer, &own.removed), Comparison::default());
        for (label, ours) in self.tags(&tagger, peer, &own.valid) {
            let Some(theirs) = theirs.get(&label).filter(|theirs| **theirs != ours) else { continue };
            let difference = if !ours.is_disjoint(theirs) {
                Difference::Partial
            } else if removed.get(&label).is_some_and(|removed| !ours.is_disjoint(removed)) {
                // This takes precedence, because a reload of a stale file also removes the current secret.
                Difference::Outdated
            } else if revoked.get(&label).is_some_and(|revoked| !theirs.is_disjoint(revoked)) {
                Difference::Revoked
            } else if ours.is_empty() {
                Difference::Outdated
            } else {
                Difference::Disjoint
            };
            // A replaced client secret leaves its sessions open, so their number decides about it.
            if matches!(difference, Difference::Outdated | Difference::Disjoint) && label != CLIENT_SECRET {
                comparison.missing.insert(label.clone(), theirs.clone());
            }
            comparison.differences.insert(label, difference);
        }
        Some(comparison)
    }

    fn tags(&self, tagger: &Tagger, peer: &Secret, own: &Secrets) -> Tags {
        let peer = peer.fingerprints();
        let all = own.iter().map(|(label, values)| (label.as_str(), values)).chain([(PEER_SECRET, &peer)]);
        let tags = all.map(|(label, values)| {
            let tag = |value| tagger.tag(&encode(&(self.nonce, label, value)));
            (label.to_owned(), values.iter().map(tag).collect())
        });
        tags.collect()
    }
}

fn key_id(tagger: &Tagger, nonce: u128) -> u128 {
    tagger.tag(&encode(&nonce))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const OLD: &str = "the-old-secret-of-many-bytes";
    const NEW: &str = "the-new-secret-of-many-bytes";

    fn node(peer: &str, client: &[&str]) -> (Secret, Secrets) {
        let values = client.iter().map(|secret| secret.as_bytes().to_vec()).collect();
        (Secret::new(peer.as_bytes()).unwrap(), [(CLIENT_SECRET.to_owned(), values)].into())
    }

    #[test]
    fn only_different_sets_of_secrets_are_reported() {
        use Difference::{Disjoint, Partial};

        let (both, commented) = (format!("{NEW}\n{OLD}"), format!("# of the nodes\r\n{OLD}"));
        for (one, other, expected) in [
            (node(OLD, &["a", "b"]), node(&commented, &["b", "a"]), None),
            (node(OLD, &["a"]), (node(OLD, &[]).0, Secrets::new()), None),
            (node(OLD, &["a"]), node(OLD, &["b"]), Some((CLIENT_SECRET, Disjoint))),
            (node(OLD, &["a"]), node(OLD, &[""]), Some((CLIENT_SECRET, Disjoint))),
            (node(OLD, &["a"]), node(OLD, &["a", "b"]), Some((CLIENT_SECRET, Partial))),
            (node(OLD, &["a"]), node(&both, &["a"]), Some((PEER_SECRET, Partial))),
            (node(OLD, &["a"]), node(NEW, &["a"]), Some((PEER_SECRET, Disjoint))),
        ] {
            let expected: SecretDifferences =
                expected.into_iter().map(|(label, difference)| (label.to_owned(), difference)).collect();
            for (caller, responder) in [(&one, &other), (&other, &one)] {
                let challenge = Challenge::new(&caller.0, 7);
                let announced = Announcement::default().followed_by(responder.1.clone());
                let response = decode(&encode(&challenge.respond(&responder.0, &announced))).unwrap();
                let own = Announcement::default().followed_by(caller.1.clone());
                assert_eq!(challenge.evaluate(&caller.0, &own, response).unwrap().differences, expected);
            }
        }
    }

    #[test]
    fn only_the_node_that_missed_a_replacement_is_outdated() {
        use Difference::{Disjoint, Outdated, Partial, Revoked};

        // The caller's and the responder's secrets. Each letter is a secret, and each space is a reload.
        for (own, theirs, expected) in [
            ("a", "a b", Outdated),
            ("a", "a ab b b c", Outdated),
            ("a b a", "a b", Outdated),
            ("", "a", Outdated),
            ("b", "a", Disjoint),
            ("a", "", Disjoint),
            ("ab", "ab b", Partial),
            ("ab b", "ab", Partial),
            ("a b", "a", Revoked),
            ("a ", "a", Revoked),
            ("a c", "ab", Revoked),
        ] {
            let announce = |versions: &str| {
                versions.split(' ').fold(Announcement::default(), |old, letters| {
                    let values = letters.bytes().map(|letter| vec![letter]).collect::<Vec<_>>();
                    old.followed_by(
                        [CLIENT_SECRET, "shop"].map(|label| (label.to_owned(), values.clone())).into(),
                    )
                })
            };
            let peer = node(OLD, &[]).0;
            let challenge = Challenge::new(&peer, 7);
            let response = challenge.respond(&peer, &announce(theirs));
            let Comparison { differences, missing } =
                challenge.evaluate(&peer, &announce(own), response).unwrap();
            assert_eq!(differences[CLIENT_SECRET], expected, "{own:?} {theirs:?}");
            assert!(
                missing.keys().eq(matches!(expected, Outdated | Disjoint).then_some("shop")),
                "{own:?} {theirs:?}"
            );
        }
    }

    #[test]
    fn a_tag_depends_on_the_peer_secret_the_nonce_and_the_label() {
        let own: Secrets = ["a", "b"].map(|label| (label.to_owned(), vec![b"same".to_vec()])).into();
        let mut seen = BTreeSet::new();
        for (peer, nonce) in [(OLD, 1), (OLD, 2), (NEW, 1)] {
            let peer = Secret::new(peer.as_bytes()).unwrap();
            let tags = Challenge::new(&peer, nonce).tags(&peer.taggers()[0], &peer, &own);
            assert!(tags.into_values().flatten().all(|tag| seen.insert(tag)));
        }
    }
}
