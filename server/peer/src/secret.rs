//! The peer secret and the HMAC proofs derived from it.

use std::fmt;
use std::sync::Arc;

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use ticketing_inputs::{
    Doubt, Invisible, MIN_SECRET_BYTES, NotText, doubt, guessable_line, invisible, secrets, uncommented_lines,
};
use tokio::sync::watch;

/// Two secrets are valid during a rotation.
const MAX_SECRETS: usize = 2;

/// The size of a proof in bytes.
pub(crate) const PROOF: usize = 32;

/// The secret shared by the nodes of a cluster. It is never printed. Clones share the same state.
///
/// During a rotation, a node has two secrets and accepts either.
///
/// ```
/// use ticketing_peer::{BadPeerSecret, Secret};
/// assert!(Secret::new(b"sixteen bytes or more, from a random source").is_ok());
/// assert_eq!(Secret::new(b"guess me").unwrap_err(), BadPeerSecret::TooShort(8));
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

/// The reason why a peer secret is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPeerSecret {
    /// The secret has only this many bytes, so it could be guessed.
    #[error(
        "the peer secret has {0} bytes; it needs at least {MIN_SECRET_BYTES} random bytes, not counting comments"
    )]
    TooShort(usize),
    /// The text encoding is not supported.
    #[error(transparent)]
    NotText(NotText),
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
    /// Parses a secret: one line, or two during a rotation. [`ticketing_inputs::secrets`] describes
    /// which parts of the text are ignored.
    ///
    /// # Errors
    /// [`BadPeerSecret`] below 16 bytes without the comments, or if the bytes are not text.
    pub fn new(written: &[u8]) -> Result<Self, BadPeerSecret> {
        Self::parse(written, written)
    }

    /// Like [`new`](Self::new), for the contents of a file, whose final line ending is never part of a secret.
    ///
    /// # Errors
    /// As for [`new`](Self::new).
    pub fn of_file(contents: &[u8]) -> Result<Self, BadPeerSecret> {
        // Trimming before decoding would split the last character of big-endian UTF-16.
        Self::parse(contents, contents.trim_ascii_end())
    }

    fn parse(written: &[u8], whole: &[u8]) -> Result<Self, BadPeerSecret> {
        let content = uncommented_lines(written).map_err(BadPeerSecret::NotText)?;
        let length = content.iter().map(String::len).sum();
        if length < MIN_SECRET_BYTES {
            return Err(BadPeerSecret::TooShort(length));
        }
        let lines = secrets(written).ok().filter(|lines| lines.len() <= MAX_SECRETS).unwrap_or_default();
        let invisible = lines.iter().find_map(|line| invisible(line));
        let lines = lines.into_iter().filter(|line| line.len() >= MIN_SECRET_BYTES).collect::<Vec<_>>();
        let mut keys = Vec::<Key>::new();
        // The entire text is a secret too, so that a line-wrapped one is valid.
        for secret in lines.iter().map(Vec::as_slice).chain([whole]) {
            let key = Key::new(secret)?;
            if !keys.iter().any(|known| known.is(&key)) {
                keys.push(key);
            }
        }
        let doubt = guessable_line(&content).or_else(|| doubt(&lines));
        Ok(Self { keys: watch::Sender::new(keys.into()), invisible, doubt })
    }

    /// An invisible character in the secret, which is easily lost when the secret is copied.
    #[must_use]
    pub const fn invisible(&self) -> Option<Invisible> {
        self.invisible
    }

    /// A sign that one of the secrets is a title, a placeholder or another accident.
    #[must_use]
    pub const fn doubt(&self) -> Option<Doubt> {
        self.doubt
    }

    /// Whether `bytes` is one of the valid secrets.
    #[must_use]
    pub fn is(&self, bytes: &[u8]) -> bool {
        Key::new(bytes).is_ok_and(|other| self.keys().iter().any(|key| key.is(&other)))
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

    /// A value for each line's secret that is equal on all nodes with that secret. It allows offline guessing, so it
    /// must not leave the process.
    #[must_use]
    pub fn fingerprints(&self) -> Vec<Vec<u8>> {
        let keys = self.keys();
        // The last of several keys is the entire text, with its comments and line endings.
        let lines = keys.iter().take(keys.len().saturating_sub(1).max(1));
        lines.map(|key| key.prove(Role::Dialler, &[]).to_vec()).collect()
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
    fn new(bytes: &[u8]) -> Result<Self, BadPeerSecret> {
        if bytes.len() < MIN_SECRET_BYTES {
            return Err(BadPeerSecret::TooShort(bytes.len()));
        }
        // HMAC accepts keys of any length.
        Hmac::new_from_slice(bytes).map(Self).map_err(|_| BadPeerSecret::TooShort(bytes.len()))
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
        let [old, new] = ["the old secret of many bytes", "the new secret of many bytes"];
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
            assert!(Secret::of_file(&file).unwrap().is(b"8f3a9c01d2e4b567"));
            assert!(matches!(Secret::of_file(&file[2..]), Err(BadPeerSecret::NotText(_))));
        }
    }

    #[test]
    fn the_entire_text_is_also_a_valid_secret() {
        let commented = "# of the cluster in Bern\n8f3a9c01d2e4b567";
        let wrapped = "k3Jt9xQ2mZ7wP4vLk3Jt9xQ2mZ7wP4vL\nk3Jt9xQ2";
        let long = "8f3a9c01d2e4b567\n8f3a9c01d2e4b568\n8f3a9c01d2e4b569";
        for written in [commented, wrapped, long, "\u{feff}8f3a9c01d2e4b567"] {
            assert!(Secret::new(written.as_bytes()).unwrap().is(written.as_bytes()), "{written}");
        }
        assert!(Secret::new(commented.as_bytes()).unwrap().is(b"8f3a9c01d2e4b567"));
        assert!(!Secret::new(long.as_bytes()).unwrap().is(b"8f3a9c01d2e4b567"));
        assert_eq!(
            Secret::new(b"# put the secret of the peers here").unwrap_err(),
            BadPeerSecret::TooShort(0)
        );
    }

    const COMMENTS: [&str; 5] = [
        "# the peer secret of the cluster",
        "#peer-secret-of-the-cluster",
        "; the peer secret of the cluster",
        "// the peer secret of the cluster",
        "# one\r\n# two\r\n\r\n# three and four",
    ];

    fn is_rejected(text: &str) -> bool {
        Secret::of_file(text.as_bytes()).map_or(true, |secret| secret.doubt().is_some_and(|it| it.is_error))
    }

    #[test]
    fn comments_do_not_count_toward_the_length() {
        let around = COMMENTS.into_iter().flat_map(|it| [format!("{it}\nsecret\n"), format!("secret\n{it}")]);
        let on_one_line =
            ["secret # of the cluster in Bern", "secret                \n\n\n"].map(String::from);
        for text in around.chain(on_one_line) {
            assert_eq!(Secret::new(text.as_bytes()).unwrap_err(), BadPeerSecret::TooShort(6), "{text}");
        }
        for comment in COMMENTS.into_iter().chain(["# replace the placeholder below"]) {
            assert!(!is_rejected(&format!("{comment}\n8f3a9c01d2e4b567\n")), "{comment}");
        }
    }

    #[test]
    fn a_placeholder_or_a_path_on_any_line_is_an_error() {
        let secrets = ["8f3a9c01d2e4b567", "8f3a9c01d2e4b567\n8f3a9c01d2e4b568"];
        for line in
            ["changeme", "${PEER_SECRET}", "{{ .Values.peerSecret }}", "$SECRET # new", "/run/secrets/peer"]
        {
            for other in COMMENTS.into_iter().chain(secrets) {
                for text in [format!("{other}\n{line}\n"), format!("{line}\n{other}\n")] {
                    assert!(is_rejected(&text), "{text}");
                }
            }
        }
        assert!(!is_rejected("k3Jt9xQ2mZ7wP4vLk3Jt9xQ2mZ7wP4vL\nk3/t\n"), "wrapped base64");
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
        assert_eq!(Secret::new(&[7; 15]).unwrap_err(), BadPeerSecret::TooShort(15));
    }
}
