//! `ticketing ls`, `show` and `release --force`: inspect and force-release locks through the admin API.

use std::time::Duration;

use comfy_table::{Table, presets};
use serde::Deserialize;
use serde_json::{Value, json};
use ticketing_admin_client::escape;

use crate::admin::connection::read;
use crate::args::{Ls, Release, Show, Sort};
use crate::output::escaped;
use crate::output::exit::Exit;
use crate::output::failure::{Failure, print_result};
use crate::output::time_format::{duration, since};
use crate::output::{self, Format};

/// `show` lists this many holders, and this many waiters.
const MAX_SHOWN: usize = 10;

/// A lock as the admin API reports it.
#[derive(Debug, Deserialize)]
pub(crate) struct Lock {
    key: String,
    token: String,
    client: Option<String>,
    client_name: Option<String>,
    credential: Option<String>,
    held_seconds: u64,
    lease_left_seconds: Option<f64>,
    waiters: u32,
    #[serde(default)]
    queue: Vec<Waiter>,
    #[serde(default)]
    finished: bool,
    connection_closed_seconds: Option<u64>,
    holder_count: Option<u32>,
    limit: Option<u16>,
    value: Option<String>,
    #[serde(default)]
    holders: Vec<Holder>,
    #[serde(default)]
    holder_waits_for: Vec<AwaitedKey>,
}

#[derive(Debug, Deserialize)]
struct AwaitedKey {
    key: String,
    waited_seconds: u64,
}

#[derive(Debug, Deserialize)]
struct Holder {
    token: String,
    client: Option<String>,
    client_name: Option<String>,
    credential: Option<String>,
    slot: Option<u16>,
    generation: String,
    #[serde(default)]
    finished: bool,
    connection_closed_seconds: Option<u64>,
}

#[derive(Debug, Deserialize)]
struct Waiter {
    client: Option<String>,
    client_name: Option<String>,
    credential: Option<String>,
    wait_left_seconds: f64,
    limit: Option<u16>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Page {
    pub(crate) locks: Vec<Lock>,
    next: Option<String>,
}

/// Lists held locks. Returns the exit code.
pub(crate) fn list(args: &Ls, format: Format) -> Result<u8, Failure> {
    let sort = match args.sort {
        Sort::Age => "age",
        Sort::Queue => "queue",
        Sort::End => "end",
    };
    let mut path = format!("/locks?prefix={}&sort={sort}&limit={}", escape(&args.prefix), args.limit);
    if let Some(after) = &args.after {
        path += &format!("&after={}", escape(after));
    }
    let (server, response) = args.admin.request("GET", &path)?;
    if format == Format::Json {
        return print_result(&response).map(|()| 0);
    }
    let page: Page = read(&server, &response)?;
    if page.locks.is_empty() {
        let result = match (&args.after, args.prefix.is_empty()) {
            (Some(_), _) => "no more locks",
            (None, true) => "no locks are held",
            (None, false) => "no held lock matches the prefix",
        };
        output::note(&format!("{server}: {result}"));
        return Ok(0);
    }
    print_result(&table(&page.locks).to_string())?;
    if let Some(next) = page.next {
        output::note(&format!("more results: --after {next}"));
    }
    Ok(0)
}

/// Renders one row per lock.
pub(crate) fn table(locks: &[Lock]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header(["lock", "held for", "holder", "lease expires in", "waiters", "token"]);
    for lock in locks {
        table.add_row([
            escaped(&lock.key),
            duration(Duration::from_secs(lock.held_seconds)),
            match lock.limit {
                Some(limit @ 2..) => format!("{} ({})", lock.holder(), mode(limit)),
                _ => lock.holder(),
            },
            lock.left(),
            lock.waiters.to_string(),
            lock.token.clone(),
        ]);
    }
    table
}

/// Prints a lock's holder and waiters. Returns the exit code.
pub(crate) fn show(args: &Show, format: Format) -> Result<u8, Failure> {
    let (server, response) = args.admin.request("GET", &path_of(&args.key))?;
    if format == Format::Json {
        return print_result(&response).map(|()| 0);
    }
    let lock: Lock = read(&server, &response)?;
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.add_row(["lock", &escaped(&lock.key)]);
    table.add_row(["held by", &lock.holder()]);
    table.add_row(["since", &since(Duration::from_secs(lock.held_seconds))]);
    let condition = if lock.finished { "at the end of its minimum hold" } else { "unless renewed" };
    table.add_row(["lease expires in", &format!("{}, {condition}", lock.left())]);
    table.add_row(["token", &lock.token]);
    for (at, AwaitedKey { key, waited_seconds }) in lock.holder_waits_for.iter().enumerate() {
        let wait = format!("{} ({} so far)", escaped(key), duration(Duration::from_secs(*waited_seconds)));
        table.add_row([if at == 0 { "holder waits for" } else { "" }, &wait]);
    }
    if let Some(value) = &lock.value {
        table.add_row(["value", &escaped(value)]);
    }
    if let (Some(count), Some(limit @ 2..)) = (lock.holder_count, lock.limit) {
        table.add_row(["holders", &format!("{count} ({})", mode(limit))]);
        if let Some(holder) = lock.holders.first() {
            table.add_row(["generation", &holder.generation]);
        }
        for holder in lock.holders.iter().take(MAX_SHOWN) {
            let Holder { token, client: address, client_name, credential, slot, .. } = holder;
            let by =
                with_credential(client(address.as_deref(), client_name.as_deref()), credential.as_deref());
            let note = state_note(holder.finished, holder.connection_closed_seconds);
            table.add_row([
                format!("  slot {}", slot.unwrap_or_default()),
                format!("{by}, token {token}{note}"),
            ]);
        }
    }
    table.add_row(["waiters", &lock.waiters.to_string()]);
    for (waiter, number) in lock.queue.iter().take(MAX_SHOWN).zip(1..) {
        let left = duration(Duration::try_from_secs_f64(waiter.wait_left_seconds).unwrap_or_default());
        let by = with_credential(
            client(waiter.client.as_deref(), waiter.client_name.as_deref()),
            waiter.credential.as_deref(),
        );
        let mode = waiter.limit.filter(|&limit| limit > 1).map(|limit| format!(", {}", mode(limit)));
        let wait = format!("{by}{}, times out in {left} unless extended", mode.unwrap_or_default());
        table.add_row([format!("  {number}."), wait]);
    }
    print_result(&table.trim_fmt()).map(|()| 0)
}

/// Force-releases a lock. Returns the exit code.
pub(crate) fn release(args: &Release, format: Format) -> Result<u8, Failure> {
    // clap requires a key with --force.
    let key = args.lock.as_deref().unwrap_or_default();
    let lock =
        || args.admin.request("GET", &path_of(key)).and_then(|(server, body)| read::<Lock>(&server, &body));
    let token = match args.token {
        Some(token) => token.to_string(),
        None => lock()?.only_token()?,
    };
    let reason = escape(args.reason.as_deref().unwrap_or_default());
    let path = format!("{}?token={token}&reason={reason}", path_of(key));
    let (server, _) = args.admin.request("DELETE", &path)?;
    // The release has succeeded even if the lookup of the next holder fails.
    let next = match lock() {
        Ok(next) => Ok(Some(next)),
        Err(failure) if failure.code == Exit::NotHeld.code() => Ok(None),
        Err(failure) => Err(failure),
    };
    output::line(&match format {
        Format::Human => {
            let next = match &next {
                Ok(Some(next)) => format!("now held by {}", next.holder()),
                Ok(None) => "the lock is now free".to_owned(),
                Err(failure) => format!("current holder unknown: {}", failure.message()),
            };
            format!("released {} (token {token}) on {server}: {next}", escaped(key))
        }
        Format::Json => {
            let mut result = json!({ "released": true, "key": key, "token": token });
            if let Ok(next) = next {
                result["next"] = next.map_or(Value::Null, |next| {
                    json!({ "token": next.token, "client": next.client, "client_name": next.client_name })
                });
            }
            result.to_string()
        }
    });
    output::note(&format!(
        "the server at {server} logged the release and its reason to stderr \
         (under systemd: `journalctl -u 'ticketing*'`)"
    ));
    Ok(0)
}

fn path_of(key: &str) -> String {
    format!("/locks/{}", escape(key))
}

/// Marks a grant that only its minimum hold keeps, or whose holder has no connection to the leader.
fn state_note(is_finished: bool, closed_seconds: Option<u64>) -> String {
    match closed_seconds {
        Some(seconds) => format!(" (connection closed {} ago)", duration(Duration::from_secs(seconds))),
        None if is_finished => " (job finished)".to_owned(),
        None => String::new(),
    }
}

/// Describes a limit above 1.
fn mode(limit: u16) -> String {
    if limit == u16::MAX { "shared".to_owned() } else { format!("limit {limit}") }
}

impl Lock {
    /// Fails if the lock has several holders, because the operator must choose one.
    fn only_token(self) -> Result<String, Failure> {
        let Some(count @ 2..) = self.holder_count else { return Ok(self.token) };
        let message = format!(
            "lock {:?} has {count} holders: list them with `ticketing show`, and select one with --token",
            self.key
        );
        Err(Failure::new(Exit::Usage, message))
    }

    fn holder(&self) -> String {
        let oldest = with_credential(
            client(self.client.as_deref(), self.client_name.as_deref()),
            self.credential.as_deref(),
        );
        match self.holder_count {
            Some(count @ 2..) => format!("{oldest} and {} more", count - 1),
            _ => oldest,
        }
    }

    fn left(&self) -> String {
        let left = self.lease_left_seconds.and_then(|left| Duration::try_from_secs_f64(left).ok());
        left.map_or_else(|| "not yet known".to_owned(), duration)
            + &state_note(self.finished, self.connection_closed_seconds)
    }
}

/// Appends the name of a credential to the description of its user.
pub(crate) fn with_credential(user: String, credential: Option<&str>) -> String {
    user + &credential.map(|name| format!(" ({})", escaped(name))).unwrap_or_default()
}

pub(crate) fn client(address: Option<&str>, name: Option<&str>) -> String {
    match (address, name) {
        (Some(address), Some(name)) => format!("{} at {address}", escaped(name)),
        (Some(address), None) => address.to_owned(),
        (None, _) => "unknown client".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_are_escaped() {
        for (text, expected) in [
            ("seat:12 ü ❤\u{fe0f}", "seat:12 ü ❤\u{fe0f}"),
            ("a\u{1b}[31m", r#""a\u{1b}[31m""#),
            ("rtl\u{202e}evil", r#""rtl\u{202e}evil""#),
            ("a\u{200b}b", r#""a\u{200b}b""#),
        ] {
            assert_eq!(escaped(text), expected);
            assert_eq!(client(Some("10.0.0.7:1"), Some(text)), format!("{expected} at 10.0.0.7:1"));
        }
    }
}
