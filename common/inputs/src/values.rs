//! What the value of a variable looks like: whether it would do for a setting.

use std::net::IpAddr;

use crate::secrets::MIN_SECRET_BYTES;

/// Addresses may be those of a shop, but hardly with a port and without a path.
pub(crate) fn names_servers(value: &str) -> bool {
    value.trim_end_matches(',').split(',').all(|address| {
        place(address).is_some_and(|(host, _)| {
            // Where a server listens on every address, nobody finds one.
            !host.is_empty() && host != "*" && !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
        })
    })
}

/// `0.0.0.0`, `0.0.0.0:5225`, `:5225` and `5225`.
pub(crate) fn is_for_listening(value: &str) -> bool {
    value.parse::<u16>().is_ok() || value.parse::<IpAddr>().is_ok() || place(value).is_some()
}

/// Host and port; the host may be missing. A web server has another port than ours.
fn place(address: &str) -> Option<(&str, u16)> {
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

/// A fencing token is a number, and no secret.
pub(crate) fn is_secret(value: &str) -> bool {
    value.len() >= MIN_SECRET_BYTES
        && !value.contains("://")
        && !value.contains(char::is_whitespace)
        && value.parse::<u64>().is_err()
}

/// With or without a unit.
pub(crate) fn is_number(value: &str) -> bool {
    let unit = value.trim_start_matches(|digit: char| digit.is_ascii_digit());
    unit.len() < value.len() && unit.len() <= 3
}
