//! Formats the event log as JSON Lines. At millions of lines per second, the parts that repeat are
//! formatted once and copied.

use std::collections::BTreeMap;
use std::io::Write as _;

use ticketing_engine::{ConnId, HoldEvent, Nanos};
use ticketing_inputs::escape_invisible;

use crate::client::addresses::{Client, ClientAddresses};
use crate::clock::WallClock;
use crate::history::queue::Entry;

/// Appends the lines of `entry` to `out`.
pub(crate) fn format(entry: &Entry, wall: WallClock, addresses: &ClientAddresses, out: &mut Vec<u8>) {
    let start = |at: Nanos, out: &mut Vec<u8>| {
        number(out, r#"{"at_ms":"#, wall.unix_ms(at));
        out.extend_from_slice(br#","event":""#);
    };
    match *entry {
        Entry::Leading { at, is_leading } => {
            start(at, out);
            let name = if is_leading { "recording_started" } else { "recording_stopped" };
            let _ = writeln!(out, "{name}\"}}");
        }
        Entry::Dropped { at, count } => {
            start(at, out);
            let _ = writeln!(out, "dropped\",\"count\":{count}}}");
        }
        Entry::Events(ref events) => {
            let mut clients = Clients { addresses, formatted: BTreeMap::new() };
            let (mut at, mut line_start) = (None, Vec::new());
            for event in events.iter() {
                if at.replace(event.record.at) != at {
                    line_start.clear();
                    start(event.record.at, &mut line_start);
                }
                out.extend_from_slice(&line_start);
                hold(event, &mut clients, out);
            }
        }
    }
}

fn hold(HoldEvent { record, key, value }: HoldEvent<'_>, clients: &mut Clients<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(record.name().as_bytes());
    text(out, r#"","key":"#, key);
    // A string, because JSON parsers round 64-bit numbers.
    number(out, r#","token":""#, record.token);
    out.extend_from_slice(b"\",");
    match record.connection() {
        Some(connection) => out.extend_from_slice(clients.fields(connection)),
        None => out.extend(client_fields(clients.addresses.holder(record))),
    }
    match record.wait_ms() {
        Some(wait_ms) => number(out, r#","wait_ms":"#, wait_ms),
        None => out.extend_from_slice(br#","inherited":true"#),
    }
    if record.change.is_end() {
        number(out, r#","held_ms":"#, record.held_ms());
    }
    if record.is_deferred() {
        out.extend_from_slice(br#","deferred":true"#);
    }
    if record.is_shared {
        out.extend_from_slice(br#","shared":true"#);
    }
    if !value.is_empty() {
        text(out, r#","value":"#, value);
    }
    if let Some(connection) = record.released_by() {
        out.extend_from_slice(br#","released_by":{"#);
        out.extend_from_slice(clients.fields(connection));
        out.push(b'}');
    }
    out.extend_from_slice(b"}\n");
}

/// The formatted identities of one chunk's connections.
struct Clients<'a> {
    addresses: &'a ClientAddresses,
    formatted: BTreeMap<ConnId, Vec<u8>>,
}

impl Clients<'_> {
    fn fields(&mut self, connection: ConnId) -> &[u8] {
        self.formatted
            .entry(connection)
            .or_insert_with(|| client_fields(self.addresses.of(Some(connection), 0)))
    }
}

fn client_fields(client: Option<Client>) -> Vec<u8> {
    let Some(Client { address, name, credential, .. }) = client else { return br#""client":null"#.into() };
    let mut out = format!(r#""client":"{address}""#).into_bytes();
    name.iter().for_each(|name| text(&mut out, r#","client_name":"#, name.as_bytes()));
    credential.iter().for_each(|name| text(&mut out, r#","credential":"#, name.as_bytes()));
    out
}

#[inline(always)]
fn number(out: &mut Vec<u8>, before: &str, value: u64) {
    out.extend_from_slice(before.as_bytes());
    // Much faster than `write!`. Writing to a vector cannot fail.
    let _ = serde_json::to_writer(out, &value);
}

/// Also escapes the invisible characters that JSON allows, which can split a line or control a terminal.
fn text(out: &mut Vec<u8>, before: &str, value: &[u8]) {
    let is_plain = |byte: u8| matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\';
    out.extend_from_slice(before.as_bytes());
    // Most keys need no escapes, and copying them allocates nothing.
    if value.iter().copied().all(is_plain) {
        out.push(b'"');
        out.extend_from_slice(value);
        out.push(b'"');
    } else {
        let json = serde_json::Value::from(String::from_utf8_lossy(value)).to_string();
        out.extend_from_slice(escape_invisible(&json).as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::clock::Clock;
    use crate::history::testing;

    #[test]
    fn lines_are_json_without_invisible_characters() {
        let hostile = "ü\"}\\\n\u{1b}[31m\u{7f}\u{85}\u{2028}\u{202e}\u{e0041}";
        let (addresses, mut out) = (ClientAddresses::new(Clock::SYSTEM), Vec::new());
        let (name, credential) = (Some(hostile.into()), Some("web".into()));
        let client = Client { address: ([10, 0, 0, 7], 1).into(), name, credential, owner_prefix: None };
        drop(addresses.opened(ConnId(1), client));
        for entry in [Entry::Events(testing::hold(hostile, 0, 7_000_000)), Entry::Dropped { at: 0, count: 3 }]
        {
            format(&entry, Clock::SYSTEM.wall(), &addresses, &mut out);
        }
        let out = String::from_utf8(out).unwrap();
        assert!(out.chars().all(|it| it.is_ascii_graphic() || "ü\n".contains(it)), "{out:?}");
        let lines = out.lines().map(|line| serde_json::from_str(line).unwrap()).collect::<Vec<Value>>();
        let [granted, released, dropped] = &lines[..] else { panic!("{out}") };
        assert_eq!(
            ["key", "client_name", "credential"].map(|field| &granted[field]),
            [hostile, hostile, "web"]
        );
        assert_eq!(released["at_ms"], granted["at_ms"].as_u64().unwrap() + 7);
        assert!(released["held_ms"] == 7 && dropped["count"] == 3, "{out}");
    }
}
