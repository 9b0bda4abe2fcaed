//! Loads the client secrets and verifies challenge responses against them.

use std::fmt;
use std::sync::Arc;

use ticketing_inputs::{
    BadSecrets, Doubt, Invisible, MAX_SECRETS, MIN_SECRET_BYTES, doubt, invisible, secrets,
};
use ticketing_peer::Secret;
use ticketing_protocol::handshake::{Response, digest};

/// The secrets that a client can authenticate with, each in every accepted encoding. `Debug` hides them.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ClientSecrets {
    forms: Vec<Box<[u8]>>,
    /// The secret that each of `forms` encodes.
    ids: Vec<SecretId>,
    invisible: Option<Invisible>,
    doubt: Option<Doubt>,
}

/// Identifies a secret across reloads and encodings. `Debug` hides it.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct SecretId(Arc<[u8]>);

impl SecretId {
    /// The secret itself, without a line ending.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }
}

/// The reason why a secret is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSecret {
    /// The input is not a valid secret file.
    #[error(transparent)]
    Invalid(#[from] BadSecrets),
    /// Two secrets were concatenated into one that no client has.
    #[error(
        "a current secret is now part of a longer one, which would lock out every client: put each secret on its \
         own line (is a newline missing?)"
    )]
    Joined,
    /// The input cannot be read.
    #[error("cannot be read: {0}")]
    Unreadable(String),
}

impl ClientSecrets {
    /// Disables authentication: client and server both use the empty secret.
    #[must_use]
    pub(crate) fn none() -> Self {
        Self { forms: vec![Box::default()], ids: vec![SecretId::default()], invisible: None, doubt: None }
    }

    /// Whether clients must authenticate.
    #[must_use]
    pub(crate) fn are_needed(&self) -> bool {
        self.forms.iter().all(|secret| !secret.is_empty())
    }

    /// Accepts exactly these bytes.
    ///
    /// # Errors
    /// [`BadSecrets::TooShort`] if the secret could be guessed.
    pub(crate) fn single(secret: Vec<u8>) -> Result<Self, BadSecret> {
        if secret.len() < MIN_SECRET_BYTES {
            return Err(BadSecrets::TooShort(1).into());
        }
        Ok(Self {
            invisible: invisible(&secret),
            doubt: doubt(std::slice::from_ref(&secret)),
            ids: vec![SecretId(secret.as_slice().into())],
            forms: vec![secret.into()],
        })
    }

    /// Parses the contents of a secret file or environment variable.
    ///
    /// # Errors
    /// [`BadSecret`] if the contents are invalid.
    pub(crate) fn parse(written: &[u8]) -> Result<Self, BadSecret> {
        let secrets = secrets(written)?;
        let encodings = secrets.iter().flat_map(|secret| {
            let id = SecretId(secret.as_slice().into());
            // A program that uses the contents of the file verbatim includes the line ending.
            [&b""[..], b"\n", b"\r\n"].map(|end| (Box::from([secret.as_slice(), end].concat()), id.clone()))
        });
        let (forms, ids) = encodings.unzip();
        Ok(Self {
            forms,
            ids,
            invisible: secrets.iter().find_map(|secret| invisible(secret)),
            doubt: doubt(&secrets),
        })
    }

    /// An invisible character in one of the secrets, which the operator may be unaware of.
    pub(crate) const fn invisible(&self) -> Option<Invisible> {
        self.invisible
    }

    /// A sign that one of the secrets has quotes, a label or another accident.
    pub(crate) const fn doubt(&self) -> Option<Doubt> {
        self.doubt
    }

    /// Whether an old secret was concatenated with another one because a newline is missing. An old
    /// secret that is simply absent was removed on purpose, for example after a leak.
    pub(crate) fn is_concatenation_of(&self, old: &Self) -> bool {
        let has = |old: &[u8]| self.forms.iter().any(|new| new.starts_with(old) || new.ends_with(old));
        !self.forms.iter().any(|secret| old.forms.contains(secret)) && old.forms.iter().any(|old| has(old))
    }

    /// Whether the peer secret is one of these secrets.
    pub(crate) fn include(&self, peer: &Secret) -> bool {
        self.forms.iter().any(|secret| peer.is(secret))
    }

    /// Whether `secret` is one of these secrets.
    pub(crate) fn has(&self, secret: &[u8]) -> bool {
        // Uses the challenge-response comparison, so that timing does not reveal a matching prefix.
        const NONCE: &str = "admin";
        let proof = digest(secret, NONCE);
        Response::parse(proof.as_bytes()).is_ok_and(|proof| self.accept(&proof, NONCE))
    }

    /// Whether the two sets share a secret.
    pub(crate) fn overlap(&self, others: &Self) -> bool {
        self.forms.iter().any(|secret| !secret.is_empty() && others.forms.contains(secret))
    }

    /// Whether the response proves one of the secrets. All are tried, so that timing does not
    /// reveal which one matched.
    #[must_use]
    pub(crate) fn accept(&self, response: &Response<'_>, nonce: &str) -> bool {
        self.identify(response, nonce).is_some()
    }

    /// Like [`accept`](Self::accept), and returns the secret that the response proves.
    pub(crate) fn identify(&self, response: &Response<'_>, nonce: &str) -> Option<&SecretId> {
        let forms = self.forms.iter().zip(&self.ids);
        forms.fold(None, |found, (form, id)| response.proves(form, nonce).then_some(id).or(found))
    }

    /// The distinct secrets, in file order.
    pub(crate) fn ids(&self) -> [Option<&SecretId>; MAX_SECRETS] {
        let first = self.ids.first();
        [first, self.ids.last().filter(|last| Some(*last) != first)]
    }
}

impl fmt::Debug for ClientSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientSecrets(hidden)")
    }
}

impl fmt::Debug for SecretId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretId(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use ticketing_protocol::Extensions;
    use ticketing_protocol::handshake::{Introduction, encode_response};

    use super::*;

    const OLD: &str = "an-0ld-s3cret-of-many-bytes";
    const NEW: &str = "a-n3w-s3cret-of-many-bytes";

    fn accepts(secrets: &ClientSecrets, secret: &str) -> bool {
        let mut line = Vec::new();
        encode_response(secret.as_bytes(), "nonce", Extensions::NONE, Introduction::default(), &mut line);
        let response = Response::parse(line.strip_suffix(b"\n").unwrap()).unwrap();
        secrets.accept(&response, "nonce")
    }

    #[test]
    fn both_secrets_are_accepted_during_rotation() {
        let both = ClientSecrets::parse(format!("{OLD}\n{NEW}\r\n\n").as_bytes()).unwrap();
        assert!(accepts(&both, OLD) && accepts(&both, NEW));
        assert!(!accepts(&both, "") && !accepts(&both, &OLD[1..]));
        let one = ClientSecrets::parse(NEW.as_bytes()).unwrap();
        assert!(accepts(&one, NEW) && !accepts(&one, OLD));
    }

    /// The client may have the same file, or a manually copied secret.
    #[test]
    fn file_encoding_does_not_lock_out_clients() {
        for file in [
            format!("{NEW}\n"),
            format!("{NEW} \t\r\n"),
            format!("\u{feff}{NEW}\r\n"),
            format!("# for the shop\r\n{NEW}\r\n"),
        ] {
            let secrets = ClientSecrets::parse(file.as_bytes()).unwrap();
            for sent in [NEW, &format!("{NEW}\n"), &format!("{NEW}\r\n")] {
                assert!(accepts(&secrets, sent), "{file:?} {sent:?}");
            }
            assert!(!accepts(&secrets, "") && !accepts(&secrets, "# for the shop"));
        }
    }

    #[test]
    fn only_the_empty_secret_is_accepted_without_authentication() {
        assert!(accepts(&ClientSecrets::none(), ""));
        assert!(!accepts(&ClientSecrets::none(), OLD));
    }

    #[test]
    fn invalid_input_reports_its_cause() {
        for (text, expected) in [
            ("", BadSecrets::None),
            ("\n\r\n", BadSecrets::None),
            ("fifteen bytes..", BadSecrets::TooShort(1)),
            (&format!("{OLD}\nx\n"), BadSecrets::TooShort(2)),
            (&format!("{OLD}\n{NEW}\n{OLD}\n"), BadSecrets::TooMany(3)),
        ] {
            assert_eq!(ClientSecrets::parse(text.as_bytes()), Err(expected.into()));
        }
        let doubtful = ClientSecrets::parse(format!("{NEW}\n#8f3a9c01d2e4b567").as_bytes()).unwrap_err();
        assert!(doubtful.to_string().contains("line 2 could be either a secret or a comment"), "{doubtful}");
    }

    #[test]
    fn debug_output_hides_the_secret() {
        let shown = format!("{:?}", ClientSecrets::parse(OLD.as_bytes()).unwrap());
        assert!(!shown.contains("secret"), "{shown}");
    }
}
