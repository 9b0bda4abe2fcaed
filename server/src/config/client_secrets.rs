//! The client secrets: where they come from, and whether a response proves one.

use std::fmt;
use std::path::Path;

use ticketing_inputs::{BadSecrets, Invisible, MIN_SECRET_BYTES, invisible, secrets};
use ticketing_peer::{SECRET_BYTES, Secret, read_file};
use ticketing_protocol::handshake::{Response, digest};

/// One, or two while one replaces the other.
const MAX_SECRETS: usize = 2;

/// The secrets of which clients must know one, each in every form that is good. Never shown.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientSecrets {
    forms: Vec<Box<[u8]>>,
    invisible: Option<Invisible>,
}

/// Why a secret is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSecret {
    /// It could be guessed.
    #[error("a secret has {0} bytes; it needs at least {MIN_SECRET_BYTES}, from a random source")]
    TooShort(usize),
    /// None at all.
    #[error(
        "there is no secret in it: write a line of at least {MIN_SECRET_BYTES} bytes, from a random source (one that \
         begins with # is a comment)"
    )]
    None,
    /// More than a rotation needs.
    #[error("there are more than {MAX_SECRETS} secrets in it; while one replaces the other there are two")]
    TooMany,
    /// Two became one that nobody knows.
    #[error(
        "a secret in force is only a part of a longer one in it, and every client would be shut out: was the new one \
         appended without a line end? Each needs a line of its own"
    )]
    Joined,
    /// It cannot be read.
    #[error("it cannot be read: {0}")]
    Unreadable(String),
}

impl ClientSecrets {
    /// None is needed: both ends use the empty text.
    #[must_use]
    pub fn none() -> Self {
        Self { forms: vec![Box::default()], invisible: None }
    }

    /// Whether a client needs one.
    #[must_use]
    pub fn are_needed(&self) -> bool {
        self.forms.iter().all(|secret| !secret.is_empty())
    }

    /// This one, byte for byte.
    ///
    /// # Errors
    /// [`BadSecret::TooShort`] if it could be guessed.
    pub fn single(secret: Vec<u8>) -> Result<Self, BadSecret> {
        if secret.len() < MIN_SECRET_BYTES {
            return Err(BadSecret::TooShort(secret.len()));
        }
        Ok(Self { invisible: invisible(&secret), forms: vec![secret.into()] })
    }

    /// Those in a file, one a line. Empty lines and comments do not count.
    ///
    /// # Errors
    /// [`BadSecret`] says what is wrong with the file.
    pub fn read(path: &Path) -> Result<Self, BadSecret> {
        let bytes =
            read_file(path, SECRET_BYTES).map_err(|error| BadSecret::Unreadable(error.to_string()))?;
        Self::parse(&bytes)
    }

    /// Those in the text of a file or a variable.
    ///
    /// # Errors
    /// [`BadSecret`] says what is wrong with it.
    pub fn parse(written: &[u8]) -> Result<Self, BadSecret> {
        let secrets = secrets(written).map_err(|problem| match problem {
            BadSecrets::None => BadSecret::None,
            BadSecrets::Doubtful(_) | BadSecrets::NotText(_) => BadSecret::Unreadable(problem.to_string()),
        })?;
        if let Some(short) = secrets.iter().find(|secret| secret.len() < MIN_SECRET_BYTES) {
            return Err(BadSecret::TooShort(short.len()));
        }
        if secrets.len() > MAX_SECRETS {
            return Err(BadSecret::TooMany);
        }
        Ok(Self {
            forms: secrets.iter().flat_map(|secret| forms(secret, written)).collect(),
            invisible: secrets.iter().find_map(|secret| invisible(secret)),
        })
    }

    /// A character in one of them that its users may not know of.
    pub(crate) const fn invisible(&self) -> Option<Invisible> {
        self.invisible
    }

    /// Whether another secret was appended to the old ones, or they to it, without a line end: nobody
    /// knows what came of it. An old one that is simply gone was taken away on purpose, as after a leak.
    pub(crate) fn join(&self, old: &Self) -> bool {
        let has = |old: &[u8]| self.forms.iter().any(|new| new.starts_with(old) || new.ends_with(old));
        !self.forms.iter().any(|secret| old.forms.contains(secret)) && old.forms.iter().any(|old| has(old))
    }

    /// Whether one of them is the secret of the peers, too.
    pub(crate) fn include(&self, peer: &Secret) -> bool {
        self.forms.iter().any(|secret| peer.is(secret))
    }

    /// Whether this is one of them.
    pub(crate) fn has(&self, secret: &[u8]) -> bool {
        // Compared as clients prove theirs, so that the time does not tell how much of it is right.
        const NONCE: &str = "admin";
        let proof = digest(secret, NONCE);
        Response::parse(proof.as_bytes()).is_ok_and(|proof| self.accept(&proof, NONCE))
    }

    /// Whether both have one in common.
    pub(crate) fn overlap(&self, others: &Self) -> bool {
        self.forms.iter().any(|secret| !secret.is_empty() && others.forms.contains(secret))
    }

    /// Whether the response proves one of them. All are tried, so that the time
    /// does not tell which.
    #[must_use]
    pub fn accept(&self, response: &Response<'_>, nonce: &str) -> bool {
        self.forms.iter().fold(false, |known, secret| known | response.proves(secret, nonce))
    }
}

/// A secret, and what programs make of it that take its file as it stands: with the end of its
/// line, or with blanks and a byte order mark, as version 0.1.0 of the command line does.
fn forms(secret: &[u8], written: &[u8]) -> Vec<Box<[u8]>> {
    let mut forms = [&b""[..], b"\n", b"\r\n"].map(|end| [secret, end].concat().into()).to_vec();
    let lines = written.split(|&byte| byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let same = |line: &&[u8]| *line != secret && secrets(line).is_ok_and(|read| read == [secret]);
    forms.extend(lines.filter(same).map(Box::from));
    forms
}

impl fmt::Debug for ClientSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientSecrets(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use ticketing_protocol::handshake::encode_response;

    use super::*;

    const OLD: &str = "an old secret of many bytes";
    const NEW: &str = "a new secret of many bytes";

    fn accepts(secrets: &ClientSecrets, secret: &str) -> bool {
        let mut line = Vec::new();
        encode_response(secret.as_bytes(), "nonce", false, &mut line);
        let response = Response::parse(line.strip_suffix(b"\n").unwrap()).unwrap();
        secrets.accept(&response, "nonce")
    }

    #[test]
    fn two_secrets_are_known_during_a_rotation() {
        let both = ClientSecrets::parse(format!("{OLD}\n{NEW}\r\n\n").as_bytes()).unwrap();
        assert!(accepts(&both, OLD) && accepts(&both, NEW));
        assert!(!accepts(&both, "") && !accepts(&both, &OLD[1..]));
        let one = ClientSecrets::parse(NEW.as_bytes()).unwrap();
        assert!(accepts(&one, NEW) && !accepts(&one, OLD));
    }

    /// The client has the same file, or a copy of the secret that was made by hand.
    #[test]
    fn how_the_file_was_saved_keeps_no_client_out() {
        for file in [
            format!("{NEW}\n"),
            format!("{NEW} \t\r\n"),
            format!("\u{feff}{NEW}\r\n"),
            format!("# for the shop\r\n{NEW}\r\n"),
        ] {
            let secrets = ClientSecrets::parse(file.as_bytes()).unwrap();
            let line = file.lines().last().unwrap();
            for sent in [NEW, line, &format!("{NEW}\n"), &format!("{NEW}\r\n")] {
                assert!(accepts(&secrets, sent), "{file:?} {sent:?}");
            }
            assert!(!accepts(&secrets, "") && !accepts(&secrets, "# for the shop"));
        }
    }

    #[test]
    fn without_a_secret_the_empty_one_is_right() {
        assert!(accepts(&ClientSecrets::none(), ""));
        assert!(!accepts(&ClientSecrets::none(), OLD));
    }

    #[test]
    fn what_is_wrong_is_told() {
        for (text, expected) in [
            ("", BadSecret::None),
            ("\n\r\n", BadSecret::None),
            ("fifteen bytes..", BadSecret::TooShort(15)),
            (&format!("{OLD}\nx\n"), BadSecret::TooShort(1)),
            (&format!("{OLD}\n{NEW}\n{OLD}\n"), BadSecret::TooMany),
        ] {
            assert_eq!(ClientSecrets::parse(text.as_bytes()), Err(expected));
        }
        let doubtful = ClientSecrets::parse(format!("{NEW}\n#8f3a9c01d2e4b567").as_bytes()).unwrap_err();
        assert!(doubtful.to_string().contains("line 2 could be a secret as well as a comment"), "{doubtful}");
        assert!(matches!(ClientSecrets::read(Path::new("/does/not/exist")), Err(BadSecret::Unreadable(_))));
    }

    #[test]
    fn a_secret_is_never_shown() {
        let shown = format!("{:?}", ClientSecrets::parse(OLD.as_bytes()).unwrap());
        assert!(!shown.contains("secret"), "{shown}");
    }
}
