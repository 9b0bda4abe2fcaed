//! Heuristics for whether the value of a variable is plausible for a setting.

use std::net::IpAddr;

use crate::secrets::MIN_SECRET_BYTES;

/// Matches a list of server addresses. Addresses of other services rarely have a port and no path.
pub(crate) fn is_server_list(value: &str) -> bool {
    value.trim_end_matches(',').split(',').all(|address| {
        host_and_port(address).is_some_and(|(host, _)| {
            // A wildcard address is for listening, not for connecting.
            !host.is_empty() && host != "*" && !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
        })
    })
}

/// Matches `0.0.0.0`, `0.0.0.0:5225`, `:5225` and `5225`.
pub(crate) fn is_listen_address(value: &str) -> bool {
    value.parse::<u16>().is_ok() || value.parse::<IpAddr>().is_ok() || host_and_port(value).is_some()
}

/// Splits an address into a possibly empty host and a port. Other schemes, such as `http`, match
/// only with Ticketing's default port.
fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (scheme, rest) = address.trim().split_once("://").unwrap_or(("tcp", address.trim()));
    let (host, port) = rest.trim_end_matches('/').rsplit_once(':')?;
    let port = port.parse::<u16>().ok()?;
    let is_ours = ["tcp", "tls", "ssl", "ticketing"].contains(&scheme) || port == 5225;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    (is_ours && !host.contains(['/', '=', '@', ' '])).then_some((host, port))
}

pub(crate) fn is_pem_file(value: &str) -> bool {
    let ends = [".pem", ".crt", ".cer", ".cert", ".key"];
    !value.contains("://") && (value.starts_with('/') || ends.iter().any(|end| value.ends_with(end)))
}

pub(crate) fn is_path(value: &str) -> bool {
    !value.is_empty() && !value.contains("://") && !is_number(value)
}

/// Numbers are excluded because they are probably fencing tokens.
pub(crate) fn is_secret(value: &str) -> bool {
    value.len() >= MIN_SECRET_BYTES
        && !value.contains("://")
        && !value.contains(char::is_whitespace)
        && value.parse::<u64>().is_err()
}

/// Matches a number with an optional unit.
pub(crate) fn is_number(value: &str) -> bool {
    let unit = value.trim_start_matches(|digit: char| digit.is_ascii_digit());
    unit.len() < value.len() && unit.len() <= 3
}
