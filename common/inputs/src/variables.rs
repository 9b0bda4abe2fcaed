//! The environment variables of the whole product. Server and clients often share one
//! environment, so each of them knows the other's.

use std::ffi::{OsStr, OsString};
use std::fmt;

use crate::older_names::newer;
use crate::rewording::{PREFIX, reworded};
use crate::synonyms::{Reader, synonym};

/// So many letters may be missing, too many, or others, where one name is meant for another:
/// one in four, since short names are soon like others, and no more than this.
const MOST_SLIPS: usize = 2;

/// Those that the command line reads, and those that it gives to what it runs.
pub const CLIENT_VARIABLES: &[&str] = &[
    "TICKETING_CLIENT_NAME",
    "TICKETING_CLIENT_SECRET",
    "TICKETING_CLIENT_SECRET_FILE",
    "TICKETING_CLIENT_TOKEN",
    "TICKETING_CLIENT_TOKEN_FILE",
    "TICKETING_DOMAIN",
    "TICKETING_EXPECT_DOMAIN",
    "TICKETING_KEY",
    "TICKETING_SERVERS",
    "TICKETING_TLS_CA",
    "TICKETING_TOKEN",
];

/// What `ticketing lock` gives to its command, and nothing of ours reads.
const GIVEN: &[&str] = &["TICKETING_DOMAIN", "TICKETING_KEY", TOKEN];

/// The fencing token. People take it for the client secret.
const TOKEN: &str = "TICKETING_TOKEN";

/// Those that the server and its commands read.
pub const SERVER_VARIABLES: &[&str] = &[
    "TICKETING_ADMIN",
    "TICKETING_ADMIN_ALLOW_REMOTE",
    "TICKETING_ADMIN_SECRET_FILE",
    "TICKETING_ADVERTISE",
    "TICKETING_CLIENT_SECRET",
    "TICKETING_CLIENT_SECRET_FILE",
    "TICKETING_CLIENT_TOKEN",
    "TICKETING_CLIENT_TOKEN_FILE",
    "TICKETING_CLUSTER",
    "TICKETING_CONFIG",
    "TICKETING_DATA_DIR",
    "TICKETING_INIT",
    "TICKETING_INSECURE_NO_AUTH",
    "TICKETING_LISTEN",
    "TICKETING_LOG_FORMAT",
    "TICKETING_LOG_LEVEL",
    "TICKETING_MAX_CONNECTIONS",
    "TICKETING_MAX_HELD",
    "TICKETING_MAX_HOLD",
    "TICKETING_MAX_IN_FLIGHT",
    "TICKETING_MAX_PLACES",
    "TICKETING_MAX_TOMBSTONES",
    "TICKETING_MAX_UNAUTHENTICATED",
    "TICKETING_MAX_UNREAD_OUTPUT",
    "TICKETING_MAX_WAITERS",
    "TICKETING_MAX_WAITERS_PER_KEY",
    "TICKETING_PEER_LISTEN",
    "TICKETING_PEER_ROUND_TRIP",
    "TICKETING_PEER_SECRET",
    "TICKETING_PEER_SECRET_FILE",
    "TICKETING_PEER_TLS_CA",
    "TICKETING_PEER_TLS_CERT",
    "TICKETING_PEER_TLS_KEY",
    "TICKETING_PLACE_GRACE",
    "TICKETING_RESTART_GRACE",
    "TICKETING_SLOT",
    "TICKETING_STATE_DIR",
    "TICKETING_THREADS",
    "TICKETING_TLS_CERT",
    "TICKETING_TLS_KEY",
    "TICKETING_TOKEN_FLOOR",
];

impl Reader {
    const fn variables(self) -> &'static [&'static str] {
        match self {
            Self::Client => CLIENT_VARIABLES,
            Self::Server => SERVER_VARIABLES,
        }
    }

    const fn other(self) -> Self {
        match self {
            Self::Client => Self::Server,
            Self::Server => Self::Client,
        }
    }
}

/// A variable that no part of the product reads, and whose name is like that of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unknown {
    /// Its name.
    pub name: String,
    /// The one that was meant.
    pub meant: &'static str,
    /// Who has found it.
    pub reader: Reader,
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, meant, reader } = self;
        let whose = match reader {
            _ if reader.variables().contains(meant) => "",
            Reader::Client => ", which the server reads",
            Reader::Server => ", which clients read",
        };
        write!(
            f,
            "the environment variable {name} has no effect: nothing reads it; did you mean {meant}{whose}?"
        )
    }
}

/// Those of these variables that look like slips of the pen, or like other words for what the reader
/// has. Programs around the product have variables of their own, also with its prefix, and want to
/// hear nothing of them.
///
/// ```
/// let environment = [("TICKETING_SERVER".into(), "locks:5225".into()), ("HOME".into(), "/root".into())];
/// let unknown = ticketing_inputs::unknown_variables(ticketing_inputs::Reader::Client, environment);
/// assert_eq!((unknown.len(), unknown[0].meant), (1, "TICKETING_SERVERS"));
/// ```
pub fn unknown_variables(
    reader: Reader,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Vec<Unknown> {
    let read = |reader: Reader| reader.variables().iter().copied().filter(|name| !GIVEN.contains(name));
    // Of two that are as near, the reader's own is meant.
    let known = || read(reader).chain(read(reader.other()));
    let environment = environment.into_iter().collect::<Vec<_>>();
    let is_set = |meant: &&'static str| {
        environment.iter().any(|(name, _)| known().any(|known| name == known && newer(known) == newer(meant)))
    };
    let mut unknown = Vec::new();
    for (name, value) in &environment {
        let Some(own) = name.to_str().and_then(|name| name.strip_prefix(PREFIX)) else { continue };
        let is_given = GIVEN.iter().any(|given| name == *given);
        let is_read = known().any(|known| name == known);
        if is_read || (is_given && name != TOKEN) || is_of_kubernetes(own, value) {
            continue;
        }
        let written = own.to_uppercase();
        let value = value.to_string_lossy();
        let other_words = || {
            let meant = reworded(&written, &value, read(reader));
            // Where the setting is there, such a name is hardly meant for it.
            meant.or_else(|| synonym(reader, &written, &value)).filter(|meant| !is_set(meant))
        };
        let slip = || if is_given { None } else { slip(&written, known) };
        if let Some(meant) = other_words().or_else(slip) {
            unknown.push(Unknown { name: format!("{PREFIX}{own}"), meant: newer(meant), reader });
        }
    }
    unknown.sort_by(|one, other| one.name.cmp(&other.name));
    unknown
}

/// The variable of which this name, without its prefix, is a misspelt or a longer form.
fn slip<I: Iterator<Item = &'static str>>(written: &str, known: impl Fn() -> I) -> Option<&'static str> {
    let own = |known: &'static str| known.strip_prefix(PREFIX).unwrap_or(known);
    // As its flag is called: --secret-file is TICKETING_CLIENT_SECRET_FILE.
    let is_end = |known: &&str| written.contains('_') && known.ends_with(&format!("_{written}"));
    let slips = |known: &&'static str| strsim::osa_distance(written, own(known));
    let most = MOST_SLIPS.min(written.len() / 4);
    let nearest = || known().min_by_key(slips).filter(|known| slips(known) <= most);
    known()
        .find(is_end)
        .or_else(nearest)
        .or_else(|| known().find(|known| is_longer_form(written, own(known))))
}

/// `TLS_CERTIFICATE` and `TLS_CERT_FILE` for `TLS_CERT`. A name of one word is the beginning of too many.
fn is_longer_form(written: &str, known: &str) -> bool {
    let Some(rest) = written.strip_prefix(known).filter(|rest| !rest.is_empty() && known.contains('_'))
    else {
        return false;
    };
    ["_FILE", "_PATH", "_PEM"].contains(&rest) || rest.bytes().all(|byte| byte.is_ascii_uppercase())
}

/// Kubernetes tells each container of each service by such variables; a service may be called
/// `ticketing`, or `ticketing-` and more.
fn is_of_kubernetes(name: &str, value: &OsStr) -> bool {
    let value = value.to_string_lossy();
    let is_link = |text: &str| ["tcp://", "udp://", "sctp://"].iter().any(|scheme| text.starts_with(scheme));
    let named = |part: &str| name == part || name.ends_with(&format!("_{part}"));
    named("SERVICE_HOST")
        || named("SERVICE_PORT")
        || name.starts_with("SERVICE_PORT_")
        || name.contains("_SERVICE_PORT_")
        || (named("PORT") && is_link(&value))
        || ["_TCP", "_UDP", "_SCTP"].iter().any(|protocol| {
            name.split_once(protocol).is_some_and(|(port, rest)| {
                port.ends_with(|last: char| last.is_ascii_digit())
                    && ["", "_PROTO", "_PORT", "_ADDR"].contains(&rest)
            })
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unknown(name: &str, value: &str) -> Option<Unknown> {
        unknown_by(Reader::Client, name, value)
    }

    fn unknown_by(reader: Reader, name: &str, value: &str) -> Option<Unknown> {
        unknown_variables(reader, [(name.into(), value.into())]).pop()
    }

    #[test]
    fn a_near_miss_is_told_what_was_meant() {
        for (name, meant) in [
            ("TICKETING_SERVER", Some("TICKETING_SERVERS")),
            ("TICKETING_DATADIR", Some("TICKETING_DATA_DIR")),
            ("TICKETING_CLIENT_SECRETFILE", Some("TICKETING_CLIENT_SECRET_FILE")),
            ("TICKETING_CLIENT_TOKENFILE", Some("TICKETING_CLIENT_SECRET_FILE")),
            ("TICKETING_TLS_CERTS", Some("TICKETING_TLS_CERT")),
            ("TICKETING_MAX_WAITER", Some("TICKETING_MAX_WAITERS")),
            ("TICKETING_servers", Some("TICKETING_SERVERS")),
            ("TICKETING_TOKEN_FILE", Some("TICKETING_CLIENT_SECRET_FILE")),
            ("TICKETING_TLS_CERTIFICATE", Some("TICKETING_TLS_CERT")),
            ("TICKETING_TLS_CA_FILE", Some("TICKETING_TLS_CA")),
            ("TICKETING_TLS_KEY_FILE", Some("TICKETING_TLS_KEY")),
            ("TICKETING_DATA_DIRECTORY", Some("TICKETING_DATA_DIR")),
            ("TICKETING_ADDRESS", None),
            ("TICKETING_DATA_DIR_BACKUP", None),
            ("TICKETING_KEYBOARD", None),
            // Those of a command that has several locks.
            ("TICKETING_KEY_1", None),
            ("TICKETING_TOKEN_32", None),
            ("TICKETING_PORT", None),
            ("TICKETING_SERVER_IMAGE", None),
            ("TICKETING_BACKUP_FOLDER", None),
            ("TICKETING_LOG", None),
        ] {
            assert_eq!(unknown(name, "5225").map(|unknown| unknown.meant), meant, "{name}");
        }
    }

    #[test]
    fn the_reader_is_told_what_is_of_use_to_it() {
        for (reader, name, told) in [
            (Reader::Client, "TICKETING_ADDRESS", "did you mean TICKETING_SERVERS?"),
            (Reader::Server, "TICKETING_ADDRESS", "did you mean TICKETING_LISTEN?"),
            (Reader::Client, "TICKETING_SERVER", "did you mean TICKETING_SERVERS?"),
            (Reader::Server, "TICKETING_SERVER", "did you mean TICKETING_SERVERS, which clients read?"),
            (Reader::Client, "TICKETING_LISTENS", "did you mean TICKETING_LISTEN, which the server reads?"),
        ] {
            let unknown = unknown_by(reader, name, "locks:5225").unwrap().to_string();
            assert!(unknown.contains(&format!("{name} has no effect")), "{unknown}");
            assert!(unknown.ends_with(told), "{unknown}");
        }
    }

    #[test]
    fn what_is_known_or_of_somebody_else_is_none() {
        for name in CLIENT_VARIABLES.iter().chain(SERVER_VARIABLES).chain(&[
            "PATH",
            "MY_TICKETING_SERVER",
            "TICKETING",
        ]) {
            assert_eq!(unknown(name, "x"), None);
            assert_eq!(unknown_by(Reader::Server, name, "x"), None);
        }
    }

    #[test]
    fn what_tests_and_builds_read_is_left_alone() {
        for name in [
            "BIN_DIR",
            "BUILT",
            "CHAOS_ROUNDS",
            "C_LIBS",
            "DATABASES",
            "FAULTY_ADDON",
            "RELEASED_SERVER",
            "SERVER_BIN",
            "TEST_FOLDER",
            "TEST_SLOTS",
            "WHEEL",
        ] {
            for reader in [Reader::Client, Reader::Server] {
                assert_eq!(unknown_by(reader, &format!("TICKETING_{name}"), "/tmp/x"), None, "{name}");
            }
        }
    }

    #[test]
    fn where_the_setting_is_there_no_other_word_is_told() {
        let variable = |name: &str, value: &str| (name.into(), value.into());
        let other = variable("TICKETING_SECRET", "k3Jt9xQ2mZ7wP4vL");
        assert_eq!(unknown_variables(Reader::Client, [other.clone()]).len(), 1);
        for setting in ["TICKETING_CLIENT_SECRET", "TICKETING_CLIENT_TOKEN"] {
            let setting = variable(setting, "wP4vLk3Jt9xQ2mZ7");
            assert_eq!(unknown_variables(Reader::Client, [other.clone(), setting]), []);
        }
    }

    /// For services called `ticketing` and `ticketing-server`.
    #[test]
    fn what_kubernetes_sets_is_left_alone() {
        for (name, value) in [
            ("SERVICE_HOST", "10.0.0.1"),
            ("SERVICE_PORT", "5225"),
            ("SERVICE_PORT_CLIENTS", "5225"),
            ("PORT", "tcp://10.0.0.1:5225"),
            ("PORT_5225_TCP", "tcp://10.0.0.1:5225"),
            ("PORT_5225_TCP_PROTO", "tcp"),
            ("PORT_5225_TCP_PORT", "5225"),
            ("PORT_5225_TCP_ADDR", "10.0.0.1"),
        ] {
            for service in ["TICKETING", "TICKETING_SERVER", "TICKETING_NODE"] {
                for reader in [Reader::Client, Reader::Server] {
                    let name = format!("{service}_{name}");
                    assert_eq!(unknown_by(reader, &name, value), None, "{reader:?} {name}");
                }
            }
        }
    }
}
