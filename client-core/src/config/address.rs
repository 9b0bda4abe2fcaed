//! Server address parsing.

use std::sync::Arc;

use ticketing_protocol::limits::DEFAULT_PORT;

/// A `host:port` address, resolved on every connection attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    /// The normalized address, including the port, as it appears in leader hints.
    pub(crate) text: Arc<str>,
    /// The host, without brackets for IPv6.
    pub(crate) host: Box<str>,
    pub(crate) port: u16,
}

/// An address parse error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the address {text:?} is not host:port: {rule}")]
pub(crate) struct BadAddress {
    text: String,
    rule: &'static str,
}

impl Address {
    /// Parses a comma-separated list. Ignores whitespace around entries and a trailing comma.
    pub(crate) fn list(text: &str) -> impl Iterator<Item = Result<Self, BadAddress>> {
        let parts = text.trim_end();
        parts.strip_suffix(',').unwrap_or(parts).split(',').map(str::trim).map(move |part| {
            if part.is_empty() && text.contains(',') {
                let rule = "empty entry before a comma";
                return Err(BadAddress { text: text.to_owned(), rule });
            }
            Self::parse(part)
        })
    }

    /// Parses `host`, `host:port`, `[v6]` or `[v6]:port`. The default port is 5225.
    pub(crate) fn parse(text: &str) -> Result<Self, BadAddress> {
        let bad = |rule| BadAddress { text: text.to_owned(), rule };
        if text.contains([';', '\n']) {
            return Err(bad("separate addresses with commas"));
        }
        if text.contains(['"', '\'']) {
            return Err(bad("remove the quotes"));
        }
        if text.bytes().any(|byte| !byte.is_ascii_graphic()) {
            return Err(bad("it contains a space or a non-ASCII character"));
        }
        if text.contains("//") {
            return Err(bad("remove the URL scheme and path"));
        }
        let (host, port, bracketed) = if let Some(rest) = text.strip_prefix('[') {
            let (host, after) = rest.split_once(']').ok_or_else(|| bad("unclosed bracket"))?;
            if host.parse::<std::net::Ipv6Addr>().is_err() {
                return Err(bad("invalid IPv6 address in brackets"));
            }
            match after.strip_prefix(':') {
                Some(port) => (host, Some(port), true),
                None if after.is_empty() => (host, None, true),
                None => return Err(bad("only :port may follow the closing bracket")),
            }
        } else {
            match text.split_once(':') {
                Some((_, port)) if port.contains(':') => return Err(bad("put an IPv6 address in brackets")),
                Some((host, port)) => (host, Some(port), false),
                None => (text, None, false),
            }
        };
        if host.is_empty() {
            return Err(bad("the host is missing"));
        }
        let port = match port {
            None => DEFAULT_PORT,
            // `parse` alone would accept a sign.
            Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => match digits.parse() {
                Ok(port) if port != 0 => port,
                _ => return Err(bad("the port must be 1 to 65535")),
            },
            Some(_) => return Err(bad("the port must be 1 to 65535")),
        };
        let text = if bracketed { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Ok(Self { text: text.into(), host: host.into(), port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_every_form() {
        for (text, host, port, normal) in [
            ("localhost:1", "localhost", 1, "localhost:1"),
            ("locks.example", "locks.example", 5225, "locks.example:5225"),
            ("127.0.0.1:65535", "127.0.0.1", 65535, "127.0.0.1:65535"),
            ("[::1]:7", "::1", 7, "[::1]:7"),
            ("[fe80::1]", "fe80::1", 5225, "[fe80::1]:5225"),
        ] {
            let address = Address::parse(text).unwrap();
            assert_eq!((&*address.host, address.port, &*address.text), (host, port, normal));
        }
    }

    #[test]
    fn parses_lists_and_names_the_invalid_entry() {
        let list = |text| Address::list(text).collect::<Result<Vec<_>, _>>();
        let texts = |text| list(text).unwrap().iter().map(|it| it.text.to_string()).collect::<Vec<_>>();
        assert_eq!(texts("a:1"), ["a:1"]);
        assert_eq!(texts("a:1,[::1]:2"), ["a:1", "[::1]:2"]);
        assert_eq!(texts(" a:1 ,\tb ,c:3\r\n"), ["a:1", "b:5225", "c:3"]);
        assert_eq!(texts("a:1,b:2,"), ["a:1", "b:2"]);
        assert_eq!(texts("a:1,\n"), ["a:1"]);
        for (text, message) in [
            ("a:1,b:x,c:3", "\"b:x\" is not host:port: the port"),
            ("a:1 b:2", "\"a:1 b:2\" is not host:port: it contains a space"),
            ("a:1,,c:3", "\"a:1,,c:3\" is not host:port: empty entry before a comma"),
            (",a:1", "empty entry before a comma"),
            ("a:1,,", "empty entry before a comma"),
            (",", "empty entry before a comma"),
            (" ", "\"\" is not host:port: the host is missing"),
        ] {
            let error = list(text).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
    }

    #[test]
    fn errors_include_a_relevant_hint() {
        for (text, hint) in [
            ("http://x:5225", "scheme"),
            ("tcp://[::1]:5225/", "scheme"),
            ("::1:5225", "brackets"),
            ("x:https", "port"),
            ("a:1;b:2", "commas"),
            ("a:1\nb:2", "commas"),
            ("\"a:1\"", "quotes"),
            ("'a'", "quotes"),
        ] {
            let message = Address::parse(text).unwrap_err().to_string();
            assert!(message.contains(hint), "{message}");
        }
    }

    #[test]
    fn rejects_invalid_addresses() {
        let bad = [
            "", ":1", "a:", "a:0", "a:65536", "a:+1", "a:b", "::1", "[::1", "[]:1", "[x]:1", "[::1]1",
            "a b:1", "ä:1",
        ];
        for text in bad {
            assert!(Address::parse(text).is_err(), "{text:?}");
        }
    }
}
