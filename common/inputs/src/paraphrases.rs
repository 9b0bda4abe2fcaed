//! Matches variable names that paraphrase or reorder the name of a setting, such as
//! `TICKETING_CONFIG_FILE`, `TICKETING_PASSWORD`, `TICKETING_PEER_CA`.

use std::collections::BTreeSet;

use crate::values::{is_listen_address, is_number, is_path, is_pem_file, is_secret};

/// The prefix of all Ticketing environment variables.
pub(crate) const PREFIX: &str = "TICKETING_";

/// Words that do not affect the meaning of a name.
const FILLERS: &[&str] = &[
    "ACCESS",
    "ADDR",
    "ADDRESS",
    "AUTH",
    "BUNDLE",
    "CLIENT",
    "CLIENTS",
    "DIR",
    "DIRECTORY",
    "FILE",
    "FOLDER",
    "MILLISECONDS",
    "MS",
    "NUM",
    "PATH",
    "PEM",
    "PORT",
    "PRIVATE",
    "ROOT",
    "SECONDS",
    "SECS",
    "SERVER",
    "SSL",
    "TLS",
];

/// Returns the `known` variable that means the same as `name` (given without the prefix), if
/// `value` is plausible for it.
pub(crate) fn paraphrased(
    name: &str,
    value: &str,
    known: impl IntoIterator<Item = &'static str>,
) -> Option<&'static str> {
    let meaning = meaning(name);
    let value = value.trim();
    let names_a_file = name.ends_with("_FILE") || name.ends_with("_PATH") || value.starts_with(['/', '.']);
    let fits = |known: &str| match known.rsplit('_').next() {
        Some("CA" | "CERT" | "KEY") => is_pem_file(value),
        Some("TOKEN" | "SECRET") => !names_a_file && is_secret(value),
        Some("FILE") => names_a_file && is_path(value),
        Some("CONFIG" | "DIR") => is_path(value),
        Some("ADMIN" | "ADVERTISE" | "LISTEN") => is_listen_address(value),
        Some("CLUSTER" | "INIT" | "NAME" | "SERVERS" | "SLOT") => false,
        _ => is_number(value),
    };
    known.into_iter().find(|known| {
        let own = known.strip_prefix(PREFIX).unwrap_or(known);
        !meaning.is_empty() && self::meaning(own) == meaning && fits(known)
    })
}

/// Returns the significant words of a name, each in its canonical form.
fn meaning(name: &str) -> BTreeSet<&str> {
    let words = name.split('_').filter(|word| !FILLERS.contains(word)).map(|word| match word {
        "CACERT" => "CA",
        "CERTIFICATE" | "CERTS" | "CHAIN" | "CRT" => "CERT",
        "CFG" | "CONF" | "CONFIGURATION" | "SETTINGS" => "CONFIG",
        "DATADIR" | "STORAGE" => "DATA",
        "KEYFILE" => "KEY",
        "CLUSTER" | "NODE" | "NODES" | "PEERS" => "PEER",
        "PASSWORD" | "SECRET" => "TOKEN",
        word => word,
    });
    let mut words = words.collect::<BTreeSet<_>>();
    // `CA_CERT` means the same as `CA`.
    if words.contains("CA") {
        words.remove("CERT");
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CLIENT_VARIABLES, SERVER_VARIABLES};

    const SECRET: &str = "k3Jt9xQ2mZ7wP4vL";

    #[test]
    fn matches_paraphrased_names() {
        for (name, value, meant) in [
            ("DATA", "/var/lib/ticketing", "TICKETING_DATA_DIR"),
            ("DATA", "data", "TICKETING_DATA_DIR"),
            ("STORAGE_PATH", "./data", "TICKETING_DATA_DIR"),
            ("STATE", "/var/lib/ticketing", "TICKETING_STATE_DIR"),
            ("CONFIG_FILE", "server.toml", "TICKETING_CONFIG"),
            ("SETTINGS", "/etc/ticketing/server.toml", "TICKETING_CONFIG"),
            ("SECRET", SECRET, "TICKETING_CLIENT_SECRET"),
            ("AUTH_TOKEN", SECRET, "TICKETING_CLIENT_SECRET"),
            ("PASSWORD", SECRET, "TICKETING_CLIENT_SECRET"),
            ("TOKEN", SECRET, "TICKETING_CLIENT_SECRET"),
            ("SECRET", "/run/secrets/client", "TICKETING_CLIENT_SECRET_FILE"),
            ("SECRET_FILE", "secret", "TICKETING_CLIENT_SECRET_FILE"),
            ("PEER_TOKEN", SECRET, "TICKETING_PEER_SECRET"),
            ("CLUSTER_SECRET_FILE", "secret", "TICKETING_PEER_SECRET_FILE"),
            ("CERT", "/etc/ticketing/cert.pem", "TICKETING_TLS_CERT"),
            ("SSL_CERTIFICATE", "cert.pem", "TICKETING_TLS_CERT"),
            ("CERT_FILE", "server.crt", "TICKETING_TLS_CERT"),
            ("KEY_FILE", "/run/secrets/key", "TICKETING_TLS_KEY"),
            ("PRIVATE_KEY", "server.key", "TICKETING_TLS_KEY"),
            ("PEER_CA", "ca.pem", "TICKETING_PEER_TLS_CA"),
            ("TLS_PEER_CERT", "cert.pem", "TICKETING_PEER_TLS_CERT"),
            ("ADMIN_ADDR", "127.0.0.1:9225", "TICKETING_ADMIN"),
            ("ADMIN_PORT", "9225", "TICKETING_ADMIN"),
            ("ADVERTISE_ADDRESS", "locks:5225", "TICKETING_ADVERTISE"),
            ("NUM_THREADS", "4", "TICKETING_THREADS"),
            ("RESTART_GRACE_SECS", "60s", "TICKETING_RESTART_GRACE"),
            ("PEER_ROUND_TRIP_MS", "300", "TICKETING_PEER_ROUND_TRIP"),
        ] {
            let known = SERVER_VARIABLES.iter().copied();
            assert_eq!(paraphrased(name, value, known), Some(meant), "{name} {value}");
        }
        for name in ["CA_FILE", "CACERT", "TLS_CA_CERT", "SSL_CA_BUNDLE"] {
            let known = CLIENT_VARIABLES.iter().copied();
            assert_eq!(paraphrased(name, "ca.pem", known), Some("TICKETING_TLS_CA"), "{name}");
        }
    }

    /// Other software may also use the `TICKETING_` prefix.
    #[test]
    fn ignores_names_with_implausible_values() {
        for (name, value) in [
            ("DATA", "https://shop.example/data"),
            ("DATA", "3"),
            ("SERVER_KEY", "d41d8cd98f00b204"),
            ("SECRET_KEY", SECRET),
            ("SECRET", "short"),
            // A fencing token.
            ("TOKEN", "1929438249810722816"),
            ("TOKEN_1", "1929438249810722816"),
            ("CA", "california"),
            ("CERT", "yes"),
            ("STATE_MACHINE", "/x"),
            ("ADMIN", "root@shop.example"),
            ("THREADS_ENABLED", "yes"),
            ("SERVER", "locks:5225"),
            ("FILE", "/x"),
        ] {
            assert_eq!(paraphrased(name, value, SERVER_VARIABLES.iter().copied()), None, "{name} {value}");
        }
        let clients = || CLIENT_VARIABLES.iter().copied();
        assert_eq!(paraphrased("CA", "california", clients()), None);
        assert_eq!(paraphrased("CERT", "/etc/shop/cert.pem", clients()), None);
    }
}
