//! Compares this node's secrets with those of another process, without revealing them.
//!
//! A plain digest would let an observer test guesses offline. Each secret is therefore sent as a MAC under the peer
//! secret and a fresh nonce, which also hides whether it has changed. Only the result is kept.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use ticketing_peer::{Peer, Secret, Tagger};
use tokio::time::Instant;

use crate::node::{Cluster, Inner};
use crate::storage::identity::random;
use crate::types::announcement::Announcement;
use crate::types::calls::{decode, encode, kind};
use crate::types::cluster_state::{Difference, SecretDifferences, Secrets};

/// The label of the client secret. A server without one announces the empty secret.
pub const CLIENT_SECRET: &str = "client secret";

const PEER_SECRET: &str = "peer secret";

const TIMEOUT: Duration = Duration::from_secs(2);

type Tags = BTreeMap<String, BTreeSet<u128>>;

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
    pub(crate) async fn compare_secrets(&self, peer: &Peer) -> Option<SecretDifferences> {
        let (own, secret) = (self.secrets.borrow().clone()?, &self.config.peer.secret);
        let challenge = Challenge::new(secret, random().ok()?);
        let response = peer.call(kind::SECRETS, encode(&challenge), Instant::now() + TIMEOUT).await.ok()?;
        challenge.evaluate(secret, &own.valid, decode(&response).ok()?)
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
    fn evaluate(&self, peer: &Secret, own: &Secrets, response: Response) -> Option<SecretDifferences> {
        let (key, theirs, removed) = match response {
            Response::NotAnnounced => return None,
            Response::NoCommonKey => return Some([(PEER_SECRET.to_owned(), Difference::Disjoint)].into()),
            Response::Tags { key, tags, removed } => (key, tags, removed),
        };
        let tagger = peer.taggers().into_iter().find(|tagger| key_id(tagger, self.nonce) == key)?;
        let differences = self.tags(&tagger, peer, own).into_iter().filter_map(|(label, ours)| {
            let theirs = theirs.get(&label).filter(|theirs| **theirs != ours)?;
            let difference = if !ours.is_disjoint(theirs) {
                Difference::Partial
            } else if ours.is_empty() || removed.get(&label).is_some_and(|removed| !ours.is_disjoint(removed))
            {
                Difference::Outdated
            } else {
                Difference::Disjoint
            };
            Some((label, difference))
        });
        Some(differences.collect())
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
                assert_eq!(challenge.evaluate(&caller.0, &caller.1, response), Some(expected.clone()));
            }
        }
    }

    #[test]
    fn only_the_node_that_missed_a_replacement_is_outdated() {
        use Difference::{Disjoint, Outdated, Partial};

        // The caller's secrets, and the responder's after each of its reloads. Each letter is a secret.
        for (own, versions, expected) in [
            ("a", &["a", "b"][..], Outdated),
            ("a", &["a", "ab", "b", "b", "c"], Outdated),
            ("", &["a"], Outdated),
            ("b", &["a"], Disjoint),
            ("a", &[""], Disjoint),
            ("ab", &["ab", "b"], Partial),
        ] {
            let secrets = |letters: &str| node(OLD, &letters.split_inclusive(|_| true).collect::<Vec<_>>());
            let ((peer, own), challenge) = (secrets(own), Challenge::new(&secrets("").0, 7));
            let announced =
                versions.iter().fold(Announcement::default(), |old, new| old.followed_by(secrets(new).1));
            let differences = challenge.evaluate(&peer, &own, challenge.respond(&peer, &announced)).unwrap();
            assert_eq!(differences[CLIENT_SECRET], expected, "{versions:?}");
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
