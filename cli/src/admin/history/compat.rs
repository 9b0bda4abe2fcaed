//! Queries a server of an earlier release, which cannot select by time and reports only finished holds.

use serde::Deserialize;
use ticketing_admin_client::{AdminClient, escape};

use crate::admin::connection::read;
use crate::admin::history::page::{HELD, Hold, Identity, Page};
use crate::admin::history::window::Window;
use crate::args::History;
use crate::output::exit::Exit;
use crate::output::failure::Failure;

/// The part of `GET /locks/KEY` that describes holds.
#[derive(Deserialize)]
struct Lock {
    holders: Vec<Holder>,
    value: Option<String>,
}

#[derive(Deserialize)]
struct Holder {
    token: String,
    #[serde(flatten)]
    identity: Identity,
    held_seconds: u64,
    limit: u16,
}

/// Returns the page that a current server would, for this server's own holds.
pub(super) async fn query(server: &AdminClient, args: &History, window: &Window) -> Result<Page, Failure> {
    let (key, limit) = (escape(&args.key), usize::from(args.limit));
    let mut holds = Vec::new();
    // Only the leader responds, and only if the key is held.
    if window.is_set()
        && let Ok(lock) = server.request("GET", &format!("/locks/{key}")).await
    {
        let Lock { holders, value } = read(&lock)?;
        holds.extend(holders.into_iter().map(|Holder { token, identity, held_seconds, limit }| {
            let held_ms = held_seconds.saturating_mul(1000);
            let (granted_at_ms, end) = (window.now_ms().saturating_sub(held_ms), HELD.into());
            let (shared, value) = (limit > 1, value.clone());
            Hold { token, holder: identity, granted_at_ms, held_ms, end, shared, value, ..Hold::default() }
        }));
        holds.retain(|hold| {
            args.before.is_none_or(|before| hold.token.parse().is_ok_and(|it: u64| it < before))
        });
    }
    let mut before = args.before;
    loop {
        let cursor = before.map(|token| format!("&before={token}")).unwrap_or_default();
        let response = server.request("GET", &format!("/history?key={key}&limit=1000{cursor}")).await;
        let mut page: Page =
            read(&response.map_err(|error| Failure::new(Exit::Unavailable, error.to_string()))?)?;
        holds.append(&mut page.holds);
        holds.retain(|hold| window.overlaps(hold));
        let next = page.next.take().and_then(|token| token.parse().ok());
        // A cursor that does not advance would never end the loop.
        before = next.filter(|&next| holds.len() <= limit && before.is_none_or(|before| next < before));
        if before.is_none() {
            page.holds = holds;
            page.truncate(limit);
            page.gaps.retain(|gap| gap.to_ms.is_none() || gap.to_ms >= window.since_ms);
            return Ok(page);
        }
    }
}
