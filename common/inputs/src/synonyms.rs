//! Matches the names that other products use for a Ticketing setting.
//!
//! Other software may also use the `TICKETING_` prefix. A synonym therefore matches only in the
//! program that reads the setting, and only if the value is plausible for it.

use crate::values::{is_listen_address, is_server_list};

/// The program that reads the environment. It determines which suggestions are useful.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// The `ticketing` CLI.
    Client,
    /// `ticketing-server` and its subcommands.
    Server,
}

struct Synonym {
    reader: Reader,
    meant: &'static str,
    /// The name must contain one of these words.
    words: &'static [&'static str],
    /// The only other words that the name may contain.
    extra_words: &'static [&'static str],
    fits: fn(&str) -> bool,
}

const ADDRESS_WORDS: &[&str] = &[
    "ADDR",
    "ADDRESS",
    "ADDRESSES",
    "ADDRS",
    "ENDPOINT",
    "ENDPOINTS",
    "HOST",
    "HOSTNAME",
    "HOSTS",
    "NODE",
    "NODES",
    "SERVER",
    "SERVERS",
    "URI",
    "URIS",
    "URL",
    "URLS",
];

const SYNONYMS: [Synonym; 4] = [
    Synonym {
        reader: Reader::Client,
        meant: "TICKETING_SERVERS",
        words: ADDRESS_WORDS,
        extra_words: &["CLUSTER", "LEADER", "LIST", "LOCK", "LOCKS"],
        fits: is_server_list,
    },
    Synonym {
        reader: Reader::Server,
        meant: "TICKETING_CLUSTER",
        words: &["MEMBERS", "NODES", "PEERS", "SERVERS"],
        extra_words: &["CLUSTER", "LIST"],
        fits: |value| value.contains('=') && value.contains('@'),
    },
    Synonym {
        reader: Reader::Server,
        meant: "TICKETING_LISTEN",
        words: &["ADDR", "ADDRESS", "BIND", "ENDPOINT", "HOST", "HOSTNAME", "LISTEN", "PORT", "URI", "URL"],
        extra_words: &["CLIENT", "IP", "LOCK", "ON", "SERVER", "TCP", "TO"],
        fits: is_listen_address,
    },
    Synonym {
        reader: Reader::Server,
        meant: "TICKETING_LOG_LEVEL",
        words: &["LEVEL", "LOG", "LOGGING", "VERBOSITY"],
        extra_words: &["SERVER"],
        fits: |value| {
            ["error", "warn", "info", "debug", "trace"].iter().any(|level| value.eq_ignore_ascii_case(level))
        },
    },
];

/// Returns the setting for which `name` (without the prefix) is a synonym.
pub(crate) fn synonym(reader: Reader, name: &str, value: &str) -> Option<&'static str> {
    let fits = |synonym: &&Synonym| {
        synonym.reader == reader
            && name.split('_').any(|word| synonym.words.contains(&word))
            && name
                .split('_')
                .all(|word| synonym.words.contains(&word) || synonym.extra_words.contains(&word))
            && (synonym.fits)(value.trim())
    };
    SYNONYMS.iter().find(fits).map(|synonym| synonym.meant)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_servers_variable_to_a_client() {
        for value in [
            "locks:5225",
            "10.0.0.1:5225, 10.0.0.2:7000",
            "a:1,b:2,",
            "[::1]:5225",
            "tcp://locks:7000",
            "tls://locks:7000/",
            "http://locks:5225",
        ] {
            for name in ["HOST", "URL", "NODES", "NODE", "ADDR", "ENDPOINTS", "SERVER_ADDRESS", "LOCK_SERVER"]
            {
                assert_eq!(synonym(Reader::Client, name, value), Some("TICKETING_SERVERS"), "{name} {value}");
            }
        }
    }

    #[test]
    fn ignores_values_that_are_not_server_addresses() {
        for value in [
            "https://shop.example:443",
            "http://shop.example:8080/tickets",
            "https://shop.example",
            "shop.example",
            "0.0.0.0:8080",
            "[::]:8080",
            ":8080",
            "*:8080",
            "5225",
            "node-7",
            "",
            "postgres://user@db:5432",
        ] {
            assert_eq!(synonym(Reader::Client, "URL", value), None, "{value}");
        }
        for name in ["DATABASE_URL", "REDIS_HOST", "PUBLIC_URL", "LEADER", "BIND"] {
            assert_eq!(synonym(Reader::Client, name, "db:5432"), None, "{name}");
        }
    }

    #[test]
    fn suggests_server_settings_to_a_server() {
        for (name, value, meant) in [
            ("ADDRESS", "10.0.0.1:5225", Some("TICKETING_LISTEN")),
            ("BIND", "0.0.0.0", Some("TICKETING_LISTEN")),
            ("BIND_ADDR", ":5225", Some("TICKETING_LISTEN")),
            ("HOST", "[::]:5225", Some("TICKETING_LISTEN")),
            ("PORT", "5225", Some("TICKETING_LISTEN")),
            ("SERVER_PORT", "7000", Some("TICKETING_LISTEN")),
            ("NODES", "a=10.0.0.1:5226@10.0.0.1:5225,b=…", Some("TICKETING_CLUSTER")),
            ("LOG", "debug", Some("TICKETING_LOG_LEVEL")),
            // Variables of other software.
            ("LOG", "/var/log/shop", None),
            ("URL", "https://shop.example", None),
            ("SMTP_PORT", "25", None),
            ("NODES", "3", None),
        ] {
            assert_eq!(synonym(Reader::Server, name, value), meant, "{name} {value}");
        }
    }
}
