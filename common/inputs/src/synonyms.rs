//! Other words for a setting, as other products call theirs.
//!
//! Programs around the product have variables with its prefix, too. So a word counts only for whom
//! the setting concerns, and only with a value that would do for it.

use crate::values::{is_for_listening, names_servers};

/// Who looks at the environment, and can use what it is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    /// The command line.
    Client,
    /// The server and its commands.
    Server,
}

struct Synonym {
    reader: Reader,
    meant: &'static str,
    /// One of these words is in the name,
    words: &'static [&'static str],
    /// and beside it none but these.
    beside: &'static [&'static str],
    fits: fn(&str) -> bool,
}

const PLACES: &[&str] = &[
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
        words: PLACES,
        beside: &["CLUSTER", "LEADER", "LIST", "LOCK", "LOCKS"],
        fits: names_servers,
    },
    Synonym {
        reader: Reader::Server,
        meant: "TICKETING_CLUSTER",
        words: &["MEMBERS", "NODES", "PEERS", "SERVERS"],
        beside: &["CLUSTER", "LIST"],
        fits: |value| value.contains('=') && value.contains('@'),
    },
    Synonym {
        reader: Reader::Server,
        meant: "TICKETING_LISTEN",
        words: &["ADDR", "ADDRESS", "BIND", "ENDPOINT", "HOST", "HOSTNAME", "LISTEN", "PORT", "URI", "URL"],
        beside: &["CLIENT", "IP", "LOCK", "ON", "SERVER", "TCP", "TO"],
        fits: is_for_listening,
    },
    Synonym {
        reader: Reader::Server,
        meant: "TICKETING_LOG_LEVEL",
        words: &["LEVEL", "LOG", "LOGGING", "VERBOSITY"],
        beside: &["SERVER"],
        fits: |value| {
            ["error", "warn", "info", "debug", "trace"].iter().any(|level| value.eq_ignore_ascii_case(level))
        },
    },
];

/// The setting for which this name, without its prefix, is another word.
pub(crate) fn synonym(reader: Reader, name: &str, value: &str) -> Option<&'static str> {
    let fits = |synonym: &&Synonym| {
        synonym.reader == reader
            && name.split('_').any(|word| synonym.words.contains(&word))
            && name.split('_').all(|word| synonym.words.contains(&word) || synonym.beside.contains(&word))
            && (synonym.fits)(value.trim())
    };
    SYNONYMS.iter().find(fits).map(|synonym| synonym.meant)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_told_how_the_servers_are_named() {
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
    fn what_is_no_address_of_a_server_is_no_synonym_of_one() {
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
    fn a_server_is_told_its_own_settings() {
        for (name, value, meant) in [
            ("ADDRESS", "10.0.0.1:5225", Some("TICKETING_LISTEN")),
            ("BIND", "0.0.0.0", Some("TICKETING_LISTEN")),
            ("BIND_ADDR", ":5225", Some("TICKETING_LISTEN")),
            ("HOST", "[::]:5225", Some("TICKETING_LISTEN")),
            ("PORT", "5225", Some("TICKETING_LISTEN")),
            ("SERVER_PORT", "7000", Some("TICKETING_LISTEN")),
            ("NODES", "a=10.0.0.1:5226@10.0.0.1:5225,b=…", Some("TICKETING_CLUSTER")),
            ("LOG", "debug", Some("TICKETING_LOG_LEVEL")),
            // Those of others.
            ("LOG", "/var/log/shop", None),
            ("URL", "https://shop.example", None),
            ("SMTP_PORT", "25", None),
            ("NODES", "3", None),
        ] {
            assert_eq!(synonym(Reader::Server, name, value), meant, "{name} {value}");
        }
    }
}
