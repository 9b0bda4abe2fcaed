//! `ticketing ls`, `show` and `release --force`: what an operator sees of the locks, and can do about them.

use std::time::Duration;

use comfy_table::{Table, presets};
use serde::Deserialize;
use serde_json::{Value, json};
use ticketing_admin_client::escape;
use ticketing_inputs::is_invisible;

use crate::admin::read;
use crate::args::{Ls, Release, Show, Sort};
use crate::exit::Exit;
use crate::failure::{Failure, print_result};
use crate::output::{self, Format};
use crate::runtime::runtime;
use crate::times::{duration, since};

/// What the servers tell of a lock.
#[derive(Debug, Deserialize)]
pub(crate) struct Lock {
    key: String,
    token: String,
    client: Option<String>,
    client_name: Option<String>,
    held_seconds: u64,
    lease_left_seconds: Option<f64>,
    waiters: u32,
    #[serde(default)]
    queue: Vec<Waiting>,
}

#[derive(Debug, Deserialize)]
struct Waiting {
    client: Option<String>,
    client_name: Option<String>,
    wait_left_seconds: f64,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Page {
    pub(crate) locks: Vec<Lock>,
    next: Option<String>,
}

/// Prints the locks that are held; the exit code.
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
    let answer = args.admin.ask("GET", &path)?;
    if format == Format::Json {
        return print_result(&answer).map(|()| 0);
    }
    let page: Page = read(&answer)?;
    if page.locks.is_empty() {
        output::note(match (&args.after, args.prefix.is_empty()) {
            (Some(_), _) => "there are no more",
            (None, true) => "no lock is held",
            (None, false) => "no such lock is held",
        });
        return Ok(0);
    }
    print_result(&table(&page.locks).to_string())?;
    if let Some(next) = page.next {
        output::note(&format!("there are more: --after {next}"));
    }
    Ok(0)
}

/// The locks, one a row.
pub(crate) fn table(locks: &[Lock]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header(["lock", "held for", "by", "unless renewed, ends in", "waiters", "token"]);
    for lock in locks {
        table.add_row([
            shown(&lock.key),
            duration(Duration::from_secs(lock.held_seconds)),
            lock.holder(),
            lock.left(),
            lock.waiters.to_string(),
            lock.token.clone(),
        ]);
    }
    table
}

/// Prints who holds a lock, and who waits for it; the exit code.
pub(crate) fn show(args: &Show, format: Format) -> Result<u8, Failure> {
    let answer = args.admin.ask("GET", &path_of(&args.key))?;
    if format == Format::Json {
        return print_result(&answer).map(|()| 0);
    }
    let lock: Lock = read(&answer)?;
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.add_row(["lock", &shown(&lock.key)]);
    table.add_row(["held by", &lock.holder()]);
    table.add_row(["since", &since(Duration::from_secs(lock.held_seconds))]);
    table.add_row(["lease ends in", &format!("{}, unless it is renewed", lock.left())]);
    table.add_row(["token", &lock.token]);
    table.add_row(["waiters", &lock.waiters.to_string()]);
    for (waiting, number) in lock.queue.iter().take(10).zip(1..) {
        let left = duration(Duration::try_from_secs_f64(waiting.wait_left_seconds).unwrap_or_default());
        let by = client(waiting.client.as_deref(), waiting.client_name.as_deref());
        table.add_row([format!("  {number}."), format!("{by}, for at most {left} more")]);
    }
    print_result(&table.trim_fmt()).map(|()| 0)
}

/// Releases a lock whoever holds it; the exit code.
pub(crate) fn release(args: &Release, format: Format) -> Result<u8, Failure> {
    let token = match args.token {
        Some(token) => token.to_string(),
        None => read::<Lock>(&args.admin.ask("GET", &path_of(&args.key))?)?.token,
    };
    let reason = escape(args.reason.as_deref().unwrap_or_default());
    let path = format!("{}?token={token}&reason={reason}", path_of(&args.key));
    let (server, _) = runtime()?.block_on(args.admin.ask_leader("DELETE", &path))?;
    // What was done stands, whether that is known or not.
    let next = match args.admin.ask("GET", &path_of(&args.key)).and_then(|answer| read::<Lock>(&answer)) {
        Ok(next) => Ok(Some(next)),
        Err(failure) if failure.code == Exit::NotHeld.code() => Ok(None),
        Err(failure) => Err(failure),
    };
    output::line(&match format {
        Format::Human => {
            let next = match &next {
                Ok(Some(next)) => format!("{} has it now", next.holder()),
                Ok(None) => "it is free now".to_owned(),
                Err(failure) => format!("who has it now is not known: {}", failure.message()),
            };
            format!("released {}, which had the token {token}: {next}", shown(&args.key))
        }
        Format::Json => {
            let mut told = json!({ "released": true, "key": args.key, "token": token });
            if let Ok(next) = next {
                told["next"] = next.map_or(Value::Null, |next| {
                    json!({ "token": next.token, "client": next.client, "client_name": next.client_name })
                });
            }
            told.to_string()
        }
    });
    output::note(&format!(
        "it is written down in the log of the server at {server}, with the reason: its standard error, \
         under systemd `journalctl -u 'ticketing*'`"
    ));
    Ok(0)
}

fn path_of(key: &str) -> String {
    format!("/locks/{}", escape(key))
}

impl Lock {
    fn holder(&self) -> String {
        client(self.client.as_deref(), self.client_name.as_deref())
    }

    fn left(&self) -> String {
        let left = self.lease_left_seconds.and_then(|left| Duration::try_from_secs_f64(left).ok());
        left.map_or_else(|| "not known yet".to_owned(), duration)
    }
}

/// Control characters would be the terminal's, and others turn what follows them, or hide.
pub(crate) fn shown(text: &str) -> String {
    let is_plain = |character| character == ' ' || !is_invisible(character);
    if text.chars().all(is_plain) { text.to_owned() } else { format!("{text:?}") }
}

pub(crate) fn client(address: Option<&str>, name: Option<&str>) -> String {
    match (address, name) {
        (Some(address), Some(name)) => format!("{} at {address}", shown(name)),
        (Some(address), None) => address.to_owned(),
        (None, _) => "a client that this server has not seen".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_that_nobody_sees_are_shown_as_text() {
        for (text, expected) in [
            ("seat:12 ü ❤\u{fe0f}", "seat:12 ü ❤\u{fe0f}"),
            ("a\u{1b}[31m", r#""a\u{1b}[31m""#),
            ("rtl\u{202e}evil", r#""rtl\u{202e}evil""#),
            ("a\u{200b}b", r#""a\u{200b}b""#),
        ] {
            assert_eq!(shown(text), expected);
            assert_eq!(client(Some("10.0.0.7:1"), Some(text)), format!("{expected} at 10.0.0.7:1"));
        }
    }
}
