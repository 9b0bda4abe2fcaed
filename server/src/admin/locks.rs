//! Who holds a key, who waits for it, and how to free it, for an operator on this machine.

use std::time::SystemTime;

use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use ticketing_cluster::{MemberStatus, Status};
use ticketing_engine::Waiting;
use ticketing_protocol::Key;
use tracing::warn;

use crate::admin::caller::{Caller, Refusal, check_change};
use crate::admin::commit::{self, Outcome};
use crate::admin::forced_releases::ForcedRelease;
use crate::admin::moment::unix_millis;
use crate::admin::selection::{Rank, Seen, Selection, Unseen, Wanted, look, peek, seconds, survey};
use crate::admin::state::Admin;

/// Of so many who wait for a key something is told.
const LONGEST_QUEUE: usize = 1000;

/// More is no reason.
const LONGEST_REASON: usize = 500;

pub(crate) fn router() -> Router<Admin> {
    Router::new()
        .route("/locks", get(list))
        .route("/locks/{*key}", get(show).delete(release))
        .route("/forced-releases", get(forced_releases))
}

/// `GET /locks`
async fn list(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    Query(wanted): Query<Wanted>,
) -> Result<Json<Value>, Refusal> {
    caller.check(&headers)?;
    let selection = survey(&admin, Selection::new(wanted)?, Selection::consider).await;
    let selection = selection.map_err(|unseen| refusal(&admin, unseen))?;
    Ok(Json(selection.page(&admin)))
}

/// `GET /locks/KEY`
async fn show(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    Path(key): Path<String>,
) -> Result<Json<Value>, Refusal> {
    caller.check(&headers)?;
    // No key has a space. With one behind them, a browser leaves the keys `.` and `..` in a path alone.
    let key = key.trim_end_matches(' ');
    Key::new(key)
        .map_err(|error| (StatusCode::NOT_FOUND, format!("no lock can have this name: {error}\n")))?;
    let wanted = key.to_owned();
    let seen = look(&admin, move |now, engine| {
        let held = engine.held_key(now, wanted.as_bytes())?;
        let queue = engine.queue_of(now, wanted.as_bytes()).take(LONGEST_QUEUE).collect::<Vec<_>>();
        Some((Seen::of(&held, Rank::of_age(held.token)), queue))
    });
    let seen = seen.await.map_err(|unseen| refusal(&admin, unseen))?;
    let (seen, queue) = seen.ok_or_else(|| {
        let told = format!("nobody holds {key:?}: it is free (capitals and small letters differ)\n");
        (StatusCode::NOT_FOUND, told)
    })?;
    let waiting = |Waiting { owner, connection, left }: &Waiting| {
        let (client, client_name) = admin.client(*connection, *owner);
        json!({
            "owner": owner.to_string(),
            "client": client,
            "client_name": client_name,
            "wait_left_seconds": seconds(*left),
        })
    };
    let mut page = seen.json(&admin);
    page["queue"] = queue.iter().map(waiting).collect();
    Ok(Json(page))
}

/// Which grant is to end, and why.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Forced {
    token: u64,
    reason: String,
}

/// `DELETE /locks/KEY`
async fn release(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    Path(key): Path<String>,
    Query(Forced { token, reason }): Query<Forced>,
) -> Result<String, Refusal> {
    caller.check(&headers)?;
    check_change(&headers)?;
    let reason = reason.trim();
    if reason.is_empty() || reason.len() > LONGEST_REASON {
        let told =
            format!("a reason is needed, of at most {LONGEST_REASON} bytes: it is written to the log\n");
        return Err((StatusCode::BAD_REQUEST, told));
    }
    let legal = Key::new(&key).map_err(|error| (StatusCode::BAD_REQUEST, format!("{error}\n")))?;
    let wanted = key.clone();
    // Only for the audit log: the release itself goes through the replicated log.
    let holder = peek(&admin, move |now, engine| {
        engine.held_key(now, wanted.as_bytes()).map(|held| (held.connection, held.owner))
    });
    let holder = holder.await.map_err(|unseen| refusal(&admin, unseen))?;
    let (client, client_name) =
        holder.map(|(connection, owner)| admin.client(connection, owner)).unwrap_or_default();
    let (holder, name) = (client.as_deref(), client_name.as_deref());
    let by = caller.describe(&headers);
    match commit::release(&admin, legal, token).await {
        Outcome::Released => {
            warn!(key, token, holder, name, reason, by, "an operator has released a lock");
            let (at_ms, token, reason) =
                (unix_millis(SystemTime::now()), token.to_string(), reason.to_owned());
            admin.forced.note(ForcedRelease { at_ms, key, token, client, client_name, reason, by });
            Ok(String::new())
        }
        Outcome::NotHeld => {
            Err((StatusCode::NOT_FOUND, format!("{key:?} is not held, or not under that token\n")))
        }
        Outcome::NotLeader => Err(not_leading(&admin)),
        // It may be in the log, and count later: the audit trail must not lack it then.
        Outcome::Unknown => {
            warn!(key, token, holder, name, reason, by, "an operator has released a lock, or tried to");
            let told = format!(
                "it is not known whether {key:?} was released: the log has not confirmed it. Ask again with \
                 the token {token}, which frees no later holder\n"
            );
            Err((StatusCode::SERVICE_UNAVAILABLE, told))
        }
    }
}

/// `GET /forced-releases`
async fn forced_releases(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
) -> Result<Json<Value>, Refusal> {
    caller.check(&headers)?;
    Ok(Json(json!({ "forced_releases": admin.forced.last() })))
}

fn refusal(admin: &Admin, unseen: Unseen) -> Refusal {
    match unseen {
        Unseen::Elsewhere => not_leading(admin),
        Unseen::Overdue => overdue(),
    }
}

fn overdue() -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, "the server did not answer in time\n".to_owned())
}

/// Only the node that leads knows who waits.
fn not_leading(admin: &Admin) -> Refusal {
    let leader = admin.cluster.as_ref().and_then(|cluster| {
        let Status { leader, node, .. } = cluster.status();
        let leader = leader?;
        Some((node == Some(leader.node), cluster.admin_of(leader.node), leader))
    });
    let told = match leader {
        Some((true, ..)) => {
            let why = admin.obstacle().unwrap_or("its leadership is changing".into());
            format!("this server cannot tell who holds what: {why}. Ask the other nodes, or later\n")
        }
        Some((false, address, MemberStatus { slot, client, .. })) => {
            let way =
                address.map(|address| format!(" (on its machine: --admin {address})")).unwrap_or_default();
            format!(
                "this node does not lead: ask the admin address of node {slot}, which clients reach at \
                 {client}{way}\n"
            )
        }
        None => "this server grants nothing at the moment, and knows of no leader\n".to_owned(),
    };
    (StatusCode::MISDIRECTED_REQUEST, told)
}
