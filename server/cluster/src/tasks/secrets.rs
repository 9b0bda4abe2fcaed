//! Compares this node's secrets with those of another process, without revealing them.
//!
//! A plain digest would let an observer test guesses offline. Each secret is therefore sent as a MAC under the peer
//! secret and a nonce. A process uses one nonce for all members, so that equal tags show which of them share a secret.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use ticketing_peer::{Peer, Secret, Tagger};
use tokio::time::Instant;

use crate::node::{Cluster, Inner, lock};
use crate::storage::identity::random;
use crate::types::calls::{decode, encode, kind};
use crate::types::cluster_state::{Difference, SecretDifferences, Secrets};
use crate::types::known_secrets::MemberTags;
use crate::types::secret_tags::Tags;

const PEER_SECRET: &str = "peer secret";

const TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a comparison with one process.
pub(crate) struct Comparison {
    pub(crate) differences: SecretDifferences,
    /// `None` if the two have no peer secret in common.
    pub(crate) tags: Option<MemberTags>,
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
        /// Always empty. The encoding is positional, so the field cannot be removed.
        reserved: Tags,
    },
}

impl Cluster {
    /// Sets the secrets that the members compare. The peer secret is always compared too.
    pub fn announce_secrets(&self, secrets: Secrets) {
        let running = self.0.running();
        // Leadership is read under the lock, so that the report of a new leader cannot come in between.
        lock(&self.0.fitness).secrets.load(secrets, running.is_some_and(|running| running.is_leader()));
        self.0.secrets_loaded.notify_one();
    }
}

impl Inner {
    /// `None` if the process is unreachable, or if one side has not announced its secrets.
    pub(crate) async fn compare_secrets(&self, peer: &Peer) -> Option<Comparison> {
        let (own, secret) = (lock(&self.fitness).secrets.own()?, &self.config.peer.secret);
        let nonce = *lock(&self.fitness).nonce.get_or_insert(random().ok()?);
        let challenge = Challenge::new(secret, nonce);
        let response = peer.call(kind::SECRETS, encode(&challenge), Instant::now() + TIMEOUT).await.ok()?;
        challenge.evaluate(secret, &own, decode(&response).ok()?)
    }

    /// Handles [`kind::SECRETS`].
    pub(crate) fn tag_secrets(&self, request: &[u8]) -> Vec<u8> {
        let own = lock(&self.fitness).secrets.own();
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

    fn respond(&self, peer: &Secret, own: &Secrets) -> Response {
        match peer.taggers().iter().find(|tagger| self.keys.contains(&key_id(tagger, self.nonce))) {
            Some(tagger) => Response::Tags {
                key: key_id(tagger, self.nonce),
                tags: self.tags(tagger, peer, own),
                reserved: Tags::new(),
            },
            None => Response::NoCommonKey,
        }
    }

    /// A label that only one side has is not listed: that is a difference of the settings or the tenants file.
    fn evaluate(&self, peer: &Secret, own: &Secrets, response: Response) -> Option<Comparison> {
        let (key, tags) = match response {
            Response::NotAnnounced => return None,
            Response::NoCommonKey => {
                let differences = [(PEER_SECRET.to_owned(), Difference::Disjoint)].into();
                return Some(Comparison { differences, tags: None });
            }
            Response::Tags { key, tags, reserved: _ } => (key, tags),
        };
        let nonce = self.nonce;
        let tagger = peer.taggers().into_iter().find(|tagger| key_id(tagger, nonce) == key)?;
        let differences = self.tags(&tagger, peer, own).into_iter().filter_map(|(label, ours)| {
            let theirs = tags.get(&label).filter(|theirs| **theirs != ours)?;
            Some((label, if ours.is_disjoint(theirs) { Difference::Disjoint } else { Difference::Partial }))
        });
        let differences = differences.collect();
        let tag = Box::new(move |label: &str, value: &[u8]| tag(&tagger, nonce, label, value));
        Some(Comparison { differences, tags: Some(MemberTags { tags, tag }) })
    }

    fn tags(&self, tagger: &Tagger, peer: &Secret, own: &Secrets) -> Tags {
        let peer = peer.fingerprints();
        let all = own.iter().map(|(label, values)| (label.as_str(), values)).chain([(PEER_SECRET, &peer)]);
        let tags = all.map(|(label, values)| {
            (label.to_owned(), values.iter().map(|value| tag(tagger, self.nonce, label, value)).collect())
        });
        tags.collect()
    }
}

fn tag(tagger: &Tagger, nonce: u128, label: &str, value: &[u8]) -> u128 {
    tagger.tag(&encode(&(nonce, label, value)))
}

fn key_id(tagger: &Tagger, nonce: u128) -> u128 {
    tagger.tag(&encode(&nonce))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::types::known_secrets::KnownSecrets;
    use crate::types::secret_tags::CLIENT_SECRET;

    const OLD: &str = "the-old-s3cret-of-many-bytes";
    const NEW: &str = "the-new-s3cret-of-many-bytes";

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
                let response = decode(&encode(&challenge.respond(&responder.0, &responder.1))).unwrap();
                assert_eq!(challenge.evaluate(&caller.0, &caller.1, response).unwrap().differences, expected);
            }
        }
    }

    /// The last known tags of a member are evaluated again after a reload, when their peer secret may be gone.
    #[test]
    fn the_tags_of_a_member_outlast_a_reload() {
        let (peer, theirs) = node(OLD, &["b"]);
        let (challenge, mut known) = (Challenge::new(&peer, 7), KnownSecrets::default());
        known.load(node(OLD, &["a"]).1, false);
        for member in [1, 2] {
            let response = challenge.respond(&peer, &theirs);
            let comparison = challenge.evaluate(&peer, &known.own().unwrap(), response).unwrap();
            known.record(member, comparison.tags.unwrap());
        }
        drop(peer);
        for (values, is_leader, lacking, is_revoked) in
            [("a", false, 1, false), ("b", false, 0, false), ("c", true, 0, true)]
        {
            known.load(node(NEW, &[values]).1, is_leader);
            assert_eq!(
                (known.lacking(&[0, 1, 2].into()).len(), known.accepts_revoked(1)),
                (lacking, is_revoked)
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
