//! All environment variables of Ticketing. The server and clients often share an environment, so
//! each must recognize the other's variables.

use std::ffi::{OsStr, OsString};
use std::fmt;

use crate::aliases::alias;
use crate::invisible::is_invisible;

/// The prefix of all Ticketing environment variables.
const PREFIX: &str = "TICKETING_";

/// The maximum edit distance at which a name counts as a typo. The distance is also limited to a
/// quarter of the name's length, because short names resemble each other too easily.
const MAX_EDIT_DISTANCE: usize = 2;

/// The variables that the CLI reads or exports to child processes.
pub const CLIENT_VARIABLES: &[&str] = &[
    "TICKETING_CLIENT_NAME",
    "TICKETING_CLIENT_SECRET",
    "TICKETING_CLIENT_SECRET_FILE",
    "TICKETING_DOMAIN",
    "TICKETING_EXPECT_DOMAIN",
    "TICKETING_GENERATION",
    "TICKETING_KEY",
    "TICKETING_SERVERS",
    "TICKETING_SHARE_SLOT",
    "TICKETING_TLS_CA",
    "TICKETING_TLS_CLIENT_CERT",
    "TICKETING_TLS_CLIENT_KEY",
    "TICKETING_TOKEN",
];

/// The variables that `ticketing hold` exports to its command. Ticketing itself never reads them.
const EXPORTED: &[&str] =
    &["TICKETING_DOMAIN", "TICKETING_GENERATION", "TICKETING_KEY", "TICKETING_SHARE_SLOT", TOKEN];

/// The variables that only `from_env` and the CLI read, with the names that users write for them.
const TLS_VARIABLES: [(&str, &[&str]); 2] = [
    ("TICKETING_TLS", &["TLS", "TSL", "SSL"]),
    (
        "TICKETING_TLS_NAME",
        &["TLS_NAME", "TLSNAME", "TSL_NAME", "SSL_NAME", "TLS_HOSTNAME", "TLS_SERVERNAME"],
    ),
];

/// Words that users add to the name of a setting.
const FILLERS: [&str; 5] = ["CLIENT", "ENABLE", "ENABLED", "SERVER", "USE"];

/// The fencing token, which users mistake for the client secret.
const TOKEN: &str = "TICKETING_TOKEN";

const RESTART_GRACE: &str = "TICKETING_RESTART_GRACE";

/// The variables that the server and its subcommands read.
pub const SERVER_VARIABLES: &[&str] = &[
    "TICKETING_ADMIN",
    "TICKETING_ADMIN_ALLOW_REMOTE",
    "TICKETING_ADMIN_SECRET_FILE",
    "TICKETING_ADMIN_TLS_CA",
    "TICKETING_ADMIN_TLS_CERT",
    "TICKETING_ADMIN_TLS_KEY",
    "TICKETING_ADVERTISE",
    "TICKETING_AUTO_RELOAD",
    "TICKETING_CLIENT_SECRET",
    "TICKETING_CLIENT_SECRET_FILE",
    "TICKETING_CLUSTER",
    "TICKETING_CONFIG",
    "TICKETING_DATA_DIR",
    "TICKETING_EVENT_LOG",
    "TICKETING_EVENT_LOG_PREFIX",
    "TICKETING_FROM_STANDALONE",
    "TICKETING_HISTORY",
    "TICKETING_INSECURE_NO_AUTH",
    "TICKETING_IN_MEMORY",
    "TICKETING_LISTEN",
    "TICKETING_LOG_FORMAT",
    "TICKETING_LOG_LEVEL",
    "TICKETING_MAX_CONNECTIONS",
    "TICKETING_MAX_HELD",
    "TICKETING_MAX_HOLD",
    "TICKETING_MAX_IN_FLIGHT",
    "TICKETING_MAX_LEADER_HOLD",
    "TICKETING_MAX_OBSERVERS",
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
    "TICKETING_READDRESS",
    "TICKETING_RESTART_GRACE",
    "TICKETING_SLOT",
    "TICKETING_STATE_DIR",
    "TICKETING_TENANTS_FILE",
    "TICKETING_THREADS",
    "TICKETING_TLS_CERT",
    "TICKETING_TLS_CLIENT_CA",
    "TICKETING_TLS_KEY",
    "TICKETING_TOKEN_FLOOR",
];

/// The names that no longer exist, each with its replacement.
const REMOVED_VARIABLES: [(&str, &str); 2] = [
    ("TICKETING_CLIENT_TOKEN", "TICKETING_CLIENT_SECRET"),
    ("TICKETING_CLIENT_TOKEN_FILE", "TICKETING_CLIENT_SECRET_FILE"),
];

/// The error for an environment variable that no longer exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the environment variable {name} is no longer supported: rename it to {replacement}")]
pub struct RemovedVariable {
    name: &'static str,
    replacement: &'static str,
}

/// Rejects a variable that no longer exists. A server that ignored it would start without authentication.
///
/// # Errors
/// [`RemovedVariable`] names the replacement, even if that is set too. It never contains the value.
pub fn check_removed_variables(
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<(), RemovedVariable> {
    let removed = environment.into_iter().find_map(|(name, _)| {
        let name = canonical_name(name);
        REMOVED_VARIABLES.into_iter().find(|(removed, _)| name == *removed)
    });
    removed.map_or(Ok(()), |(name, replacement)| Err(RemovedVariable { name, replacement }))
}

/// The program that reads the environment. It determines which suggestions are useful.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// The `ticketing` CLI.
    Client,
    /// `ticketing-server` and its subcommands.
    Server,
}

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

/// A variable that Ticketing does not read, but whose name resembles one that it does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unknown {
    /// The name of the variable.
    pub name: String,
    /// The variable that was probably intended.
    pub meant: &'static str,
    /// The program that found it.
    pub reader: Reader,
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, meant, reader } = self;
        let whose = match reader {
            _ if reader.variables().contains(meant) => "",
            Reader::Client if TLS_VARIABLES.iter().any(|(name, _)| name == meant) => "",
            Reader::Client => ", which the server reads",
            Reader::Server => ", which clients read",
        };
        write!(
            f,
            "the environment variable {name} has no effect: nothing reads it; did you mean {meant}{whose}?"
        )
    }
}

/// Returns the name by which the system finds a variable. Windows ignores its case.
#[must_use]
pub fn canonical_name(mut name: OsString) -> OsString {
    if cfg!(windows) {
        name.make_ascii_uppercase();
    }
    name
}

/// Returns the variables that look like typos or aliases of the reader's settings. Other variables
/// with the `TICKETING_` prefix are not reported, because they may belong to other software.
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
    let read = |reader: Reader| reader.variables().iter().copied().filter(|name| !EXPORTED.contains(name));
    // On a tie, the reader's own variable wins.
    let known = || read(reader).chain(read(reader.other()));
    let environment =
        environment.into_iter().map(|(name, value)| (canonical_name(name), value)).collect::<Vec<_>>();
    let is_set = |meant: &&'static str| environment.iter().any(|(name, _)| name == meant);
    let mut unknown = Vec::new();
    for (name, value) in &environment {
        // The first name in an env file can start with its byte order mark.
        let Some(text) = name.to_str() else { continue };
        let Some(own) = text.trim_matches(is_invisible).strip_prefix(PREFIX) else { continue };
        let is_exported = EXPORTED.iter().any(|given| name == *given);
        let is_read = known().any(|known| name == known);
        if is_read || (is_exported && name != TOKEN) || is_kubernetes_service_link(own, value) {
            continue;
        }
        let written = own.to_uppercase();
        let value = value.to_string_lossy();
        // If the real setting is also present, this variable is probably unrelated.
        let alias = alias(&written, value.trim(), reader.variables()).filter(|meant| !is_set(meant));
        let typo = || if is_exported { None } else { typo(&written, known) };
        if let Some(meant) = alias.or_else(typo) {
            unknown.push(Unknown {
                name: text.escape_debug().to_string().replace(' ', "\\u{20}"),
                meant,
                reader,
            });
        }
    }
    unknown.sort_by(|one, other| one.name.cmp(&other.name));
    unknown
}

/// Returns a variable that looks like a misspelling of a client's connection variable that is not set.
#[must_use]
pub fn misspelled_connection_variable(environment: &[(OsString, OsString)]) -> Option<Unknown> {
    let is_set = |name: &str| environment.iter().any(|(given, _)| given == name);
    let is_tls = |name: &OsStr| TLS_VARIABLES.iter().any(|(tls, _)| name == *tls);
    let others = || environment.iter().filter(|(name, _)| !is_tls(name));
    let like_tls = others().filter_map(|(name, _)| {
        let name = name.to_str()?;
        let written = name.strip_prefix(PREFIX)?.to_uppercase();
        let words = written.split('_').filter(|word| !FILLERS.contains(word)).collect::<Vec<_>>().join("_");
        let is_typo = |tls: &str| tls.contains('_') && strsim::osa_distance(&words, tls) <= 1;
        let is_meant = |spellings: &[&str]| spellings.iter().any(|tls| words == *tls || is_typo(tls));
        let (meant, _) = TLS_VARIABLES.into_iter().find(|(_, spellings)| is_meant(spellings))?;
        Some(Unknown { name: name.to_owned(), meant, reader: Reader::Client })
    });
    let like_others = unknown_variables(Reader::Client, others().cloned());
    let like_others = like_others.into_iter().filter(|unknown| CLIENT_VARIABLES.contains(&unknown.meant));
    like_tls.chain(like_others).find(|unknown| !is_set(unknown.meant))
}

/// Returns the variable of which `written` (without the prefix) is a misspelled or longer form.
fn typo<I: Iterator<Item = &'static str>>(written: &str, known: impl Fn() -> I) -> Option<&'static str> {
    let own = |known: &'static str| known.strip_prefix(PREFIX).unwrap_or(known);
    // Named after the flag: --secret-file corresponds to TICKETING_CLIENT_SECRET_FILE.
    let is_end = |known: &&str| written.contains('_') && known.ends_with(&format!("_{written}"));
    // Users also omit the suffix of a variable that names a file.
    let distance = |known: &&'static str| {
        let to = |name| strsim::osa_distance(written, name);
        to(own(known)).min(to(own(known).trim_end_matches("_FILE")))
    };
    let max_distance = MAX_EDIT_DISTANCE.min(written.len() / 4);
    let nearest = || known().min_by_key(distance).filter(|known| distance(known) <= max_distance);
    known()
        .filter(is_end)
        .min_by_key(|known| !known.starts_with("TICKETING_CLIENT_"))
        .or_else(nearest)
        .or_else(|| known().find(|known| is_longer_form(written, own(known))))
        .or_else(|| names_restart_grace(written).then_some(RESTART_GRACE))
}

/// Matches the name with a typo and any words around it, such as a unit. In contrast to `DATA_DIR_BACKUP`, such a
/// variable is unlikely to belong to other software.
fn names_restart_grace(written: &str) -> bool {
    const NAME: &str = "RESTARTGRACE";
    let letters = written.chars().filter(char::is_ascii_alphabetic).collect::<Vec<_>>();
    let mut parts = letters.windows(NAME.len()).map(String::from_iter);
    parts.any(|part| strsim::osa_distance(&part, NAME) <= MAX_EDIT_DISTANCE)
}

/// Matches `TLS_CERTIFICATE` and `TLS_CERT_FILE` for `TLS_CERT`. One-word names are excluded
/// because they are a prefix of too many others.
fn is_longer_form(written: &str, known: &str) -> bool {
    let Some(rest) = written.strip_prefix(known).filter(|rest| !rest.is_empty() && known.contains('_'))
    else {
        return false;
    };
    ["_FILE", "_PATH", "_PEM"].contains(&rest) || rest.bytes().all(|byte| byte.is_ascii_uppercase())
}

/// Matches the service discovery variables that Kubernetes injects into every container. A service
/// may be named `ticketing` or `ticketing-*`.
fn is_kubernetes_service_link(name: &str, value: &OsStr) -> bool {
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
    fn suggests_the_intended_name_for_a_typo() {
        for (name, meant) in [
            ("TICKETING_SERVER", Some("TICKETING_SERVERS")),
            ("TICKETING_DATADIR", Some("TICKETING_DATA_DIR")),
            ("TICKETING_CLIENT_SECRETFILE", Some("TICKETING_CLIENT_SECRET_FILE")),
            ("TICKETING_TLS_CERTS", Some("TICKETING_TLS_CERT")),
            ("TICKETING_MAX_WAITER", Some("TICKETING_MAX_WAITERS")),
            ("TICKETING_servers", Some("TICKETING_SERVERS")),
            ("TICKETING_SECRET_FILE", Some("TICKETING_CLIENT_SECRET_FILE")),
            ("TICKETING_TLS_CERTIFICATE", Some("TICKETING_TLS_CERT")),
            ("TICKETING_TLS_CA_FILE", Some("TICKETING_TLS_CA")),
            ("TICKETING_TLS_KEY_FILE", Some("TICKETING_TLS_KEY")),
            ("TICKETING_DATA_DIRECTORY", Some("TICKETING_DATA_DIR")),
            ("TICKETING_ADMIN_SECRET", Some("TICKETING_ADMIN_SECRET_FILE")),
            ("TICKETING_TENATS", Some("TICKETING_TENANTS_FILE")),
            ("TICKETING_CLIENT_SECRT", Some("TICKETING_CLIENT_SECRET")),
            ("TICKETING_ADDRESS", None),
            ("TICKETING_DATA_DIR_BACKUP", None),
            ("TICKETING_KEYBOARD", None),
            // Exported to a command that holds several locks.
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
    fn suggestion_depends_on_the_reader() {
        for (reader, name, suggestion) in [
            (Reader::Client, "TICKETING_ADDRESS", "did you mean TICKETING_SERVERS?"),
            (Reader::Server, "TICKETING_ADDRESS", "did you mean TICKETING_LISTEN?"),
            (Reader::Client, "TICKETING_SERVER", "did you mean TICKETING_SERVERS?"),
            (Reader::Server, "TICKETING_SERVER", "did you mean TICKETING_SERVERS, which clients read?"),
            (Reader::Client, "TICKETING_LISTENS", "did you mean TICKETING_LISTEN, which the server reads?"),
        ] {
            let unknown = unknown_by(reader, name, "locks:5225").unwrap().to_string();
            assert!(unknown.contains(&format!("{name} has no effect")), "{unknown}");
            assert!(unknown.ends_with(suggestion), "{unknown}");
        }
    }

    #[test]
    fn ignores_known_and_unrelated_variables() {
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
    fn ignores_test_and_build_variables() {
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
    fn ignores_alias_if_the_setting_is_present() {
        let variable = |name: &str, value: &str| (name.into(), value.into());
        let other = variable("TICKETING_SECRET", "k3Jt9xQ2mZ7wP4vL");
        assert_eq!(unknown_variables(Reader::Client, [other.clone()]).len(), 1);
        let setting = variable("TICKETING_CLIENT_SECRET", "wP4vLk3Jt9xQ2mZ7");
        assert_eq!(unknown_variables(Reader::Client, [other, setting]), []);
    }

    /// Covers services named `ticketing` and `ticketing-*`.
    #[test]
    fn ignores_kubernetes_service_links() {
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
