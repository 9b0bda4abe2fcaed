//! The peer secret and the HMAC proofs derived from it.

use std::fmt;
use std::sync::Arc;

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use ticketing_inputs::{BadSecrets, Doubt, Invisible, doubt, invisible, secrets};
use tokio::sync::watch;

/// The size of a proof in bytes.
pub(crate) const PROOF: usize = 32;

/// The secret shared by the nodes of a cluster. It is never printed. Clones share the same state.
///
/// During a rotation, a node has two secrets and accepts either.
///
/// ```
/// use ticketing_peer::Secret;
/// assert!(Secret::new(b"sixteen bytes or more, from a random source").is_ok());
/// assert!(Secret::new(b"guess me").is_err());
/// ```
#[derive(Clone)]
pub struct Secret {
    keys: watch::Sender<Keys>,
    invisible: Option<Invisible>,
    doubt: Option<Doubt>,
}

/// The valid secrets, at least one, in the order in which a dialler tries them.
pub(crate) type Keys = Arc<[Key]>;

/// One secret as an HMAC key.
#[derive(Clone)]
pub(crate) struct Key(Hmac<Sha256>);

/// Computes MACs under one peer secret. They are never valid as handshake proofs.
pub struct Tagger(Key);

impl Tagger {
    /// HMAC-SHA-256 of `message`, truncated to 128 bits.
    #[must_use]
    pub fn tag(&self, message: &[u8]) -> u128 {
        let mac = self.0.0.clone().chain_update(b"ticketing peer tag\0").chain_update(message);
        mac.finalize().into_bytes().iter().take(16).fold(0, |tag, &byte| tag << 8 | u128::from(byte))
    }
}

/// The side that produces a proof. Each side has its own label, which prevents reflection attacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Dialler,
    Listener,
}

impl Role {
    const fn label(self) -> &'static [u8] {
        match self {
            Self::Dialler => b"ticketing peer proof: dialler\0",
            Self::Listener => b"ticketing peer proof: listener\0",
        }
    }
}

impl Secret {
    /// Parses the contents of a file or variable: one line, or two during a rotation.
    ///
    /// # Errors
    /// Those of [`ticketing_inputs::secrets`].
    pub fn new(written: &[u8]) -> Result<Self, BadSecrets> {
        let mut lines = secrets(written)?;
        lines.dedup();
        let keys =
            lines.iter().map(|line| Key::new(line)).collect::<Option<Keys>>().ok_or(BadSecrets::None)?;
        let invisible = lines.iter().find_map(|line| invisible(line));
        Ok(Self { keys: watch::Sender::new(keys), invisible, doubt: doubt(&lines) })
    }

    /// An invisible character in the secret, which is easily lost when the secret is copied.
    #[must_use]
    pub const fn invisible(&self) -> Option<Invisible> {
        self.invisible
    }

    /// A sign that one of the secrets has quotes, a label or another accident.
    #[must_use]
    pub const fn doubt(&self) -> Option<Doubt> {
        self.doubt
    }

    /// Whether `bytes` is one of the valid secrets.
    #[must_use]
    pub fn is(&self, bytes: &[u8]) -> bool {
        Key::new(bytes).is_some_and(|other| self.keys().iter().any(|key| key.is(&other)))
    }

    /// Whether the two have a secret in common, so that nodes using them can authenticate each other.
    #[must_use]
    pub fn fits(&self, other: &Self) -> bool {
        other.keys().iter().any(|other| self.keys().iter().any(|key| key.is(other)))
    }

    /// One for each valid secret.
    #[must_use]
    pub fn taggers(&self) -> Vec<Tagger> {
        self.keys().iter().cloned().map(Tagger).collect()
    }

    /// A value for each secret that is equal on all nodes with that secret. It allows offline guessing, so it
    /// must not leave the process.
    #[must_use]
    pub fn fingerprints(&self) -> Vec<Vec<u8>> {
        self.keys().iter().map(|key| key.prove(Role::Dialler, &[]).to_vec()).collect()
    }

    /// Replaces the secrets with those of `newer`, in all clones.
    pub(crate) fn renew(&self, newer: &Self) {
        self.keys.send_replace(newer.keys());
    }

    pub(crate) fn keys(&self) -> Keys {
        Arc::clone(&self.keys.borrow())
    }

    /// Completes once `key` is not valid, which may already be the case.
    pub(crate) async fn removed(&self, key: &Key) {
        // This cannot fail, because `self` is a sender.
        let _ = self.keys.subscribe().wait_for(|keys| !keys.iter().any(|valid| valid.is(key))).await;
    }
}

impl Key {
    /// Never `None`: HMAC accepts keys of any length.
    fn new(bytes: &[u8]) -> Option<Self> {
        Hmac::new_from_slice(bytes).ok().map(Self)
    }

    fn is(&self, other: &Self) -> bool {
        self.verifies(Role::Dialler, &[], &other.prove(Role::Dialler, &[]))
    }

    /// HMAC-SHA-256 over the role's label and the transcript.
    pub(crate) fn prove(&self, role: Role, transcript: &[u8]) -> [u8; PROOF] {
        self.over(role, transcript).finalize().into_bytes().into()
    }

    /// Verifies a proof in constant time.
    pub(crate) fn verifies(&self, role: Role, transcript: &[u8], proof: &[u8; PROOF]) -> bool {
        self.over(role, transcript).verify(&(*proof).into()).is_ok()
    }

    fn over(&self, role: Role, transcript: &[u8]) -> Hmac<Sha256> {
        self.0.clone().chain_update(role.label()).chain_update(transcript)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(hidden)")
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_is_bound_to_its_secret_role_and_transcript() {
        let secret = Key::new(b"a secret of many bytes").unwrap();
        let other = Key::new(b"another secret of many bytes").unwrap();
        let proof = secret.prove(Role::Dialler, b"said");
        assert!(secret.verifies(Role::Dialler, b"said", &proof));
        assert!(!secret.verifies(Role::Listener, b"said", &proof));
        assert!(!secret.verifies(Role::Dialler, b"Said", &proof));
        assert!(!other.verifies(Role::Dialler, b"said", &proof));
        for bit in 0..PROOF * 8 {
            let mut forged = proof;
            forged[bit / 8] ^= 1 << (bit % 8);
            assert!(!secret.verifies(Role::Dialler, b"said", &forged));
        }
    }

    #[test]
    fn a_secret_matches_only_its_own_bytes() {
        let secret = Secret::new(b"a secret of many bytes").unwrap();
        assert!(secret.is(b"a secret of many bytes"));
        assert!(!secret.is(b"another secret of many bytes") && !secret.is(b""));
    }

    #[test]
    fn rotation_updates_all_clones() {
        let [old, new] = ["8f3a9c01d2e4b567", "k3Jt9xQ2mZ7wP4vL"];
        let read = |text: &str| Secret::new(text.as_bytes()).unwrap();
        let (secret, both, last) = (read(old), read(&format!("{old}\r\n{new}")), read(new));
        let clone = secret.clone();
        assert!(secret.fits(&both) && both.fits(&last) && !last.fits(&secret));
        secret.renew(&both);
        assert!(clone.is(old.as_bytes()) && clone.is(new.as_bytes()));
        secret.renew(&last);
        assert!(!clone.is(old.as_bytes()) && clone.is(new.as_bytes()));
    }

    #[test]
    fn a_file_is_decoded_or_rejected() {
        for unit in [u16::to_le_bytes, u16::to_be_bytes] {
            let file: Vec<u8> = "\u{feff}8f3a9c01d2e4b567\r\n".encode_utf16().flat_map(unit).collect();
            assert!(Secret::new(&file).unwrap().is(b"8f3a9c01d2e4b567"));
            assert!(matches!(Secret::new(&file[2..]), Err(BadSecrets::NotText(_))));
        }
    }

    /// Nodes of different releases must derive the same keys from one file.
    #[test]
    fn the_keys_are_exactly_the_lines() {
        let [old, new] = ["8f3a9c01d2e4b567", "k3Jt9xQ2mZ7wP4vL"];
        for (file, lines) in [
            (format!("{old}\n"), &[old][..]),
            (format!("\u{feff}# of the cluster in Bern\r\n{old}\r\n"), &[old]),
            (format!("{old}\n\n{new}\n"), &[old, new]),
            (format!("{old}\n{old}\n"), &[old]),
        ] {
            let proof = |line: &&str| Key::new(line.as_bytes()).unwrap().prove(Role::Dialler, &[]).to_vec();
            let expected = lines.iter().map(proof).collect::<Vec<_>>();
            assert_eq!(Secret::new(file.as_bytes()).unwrap().fingerprints(), expected, "{file}");
        }
    }

    #[test]
    fn an_invalid_line_is_rejected_as_in_any_secret_file() {
        for line in [
            "#8f3a9c01d2e4b568",
            "; the peer secret of the cluster",
            "[ticketing-production]",
            "k3/t",
            "changeme",
            "{{ .Values.peerSecret }}",
            "$SECRET # the new one",
            "/run/secrets/peer",
            "8f3a9c01d2e4b568\n8f3a9c01d2e4b569",
        ] {
            for text in [format!("8f3a9c01d2e4b567\n{line}\n"), format!("{line}\n8f3a9c01d2e4b567\n")] {
                assert_eq!(Secret::new(text.as_bytes()).unwrap_err(), secrets(text.as_bytes()).unwrap_err());
            }
        }
        let comment = Secret::new(b"# the peer secret of the cluster\nsecret\n");
        assert_eq!(comment.unwrap_err(), BadSecrets::TooShort(2));
    }

    #[test]
    fn an_invisible_character_is_reported_and_kept() {
        let pasted = "8f3a9c01\u{200b}d2e4b567";
        let secret = Secret::new(pasted.as_bytes()).unwrap();
        assert!(secret.is(pasted.as_bytes()) && !secret.is(b"8f3a9c01d2e4b567"));
        assert_eq!(secret.invisible().unwrap().place, 9);
        assert_eq!(Secret::new(b"8f3a9c01d2e4b567").unwrap().invisible(), None);
    }

    #[test]
    fn a_secret_is_never_printed() {
        let shown = format!("{:?}", Secret::new(b"0123456789abcdef").unwrap());
        assert_eq!(shown, "Secret(hidden)");
        assert_eq!(Secret::new(&[7; 15]).unwrap_err(), BadSecrets::TooShort(1));
    }
}
