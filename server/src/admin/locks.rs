//! The lock endpoints: holders, waiters and forced release.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use ticketing_engine::{Holding, Waiting};
use ticketing_protocol::Key;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::admin::caller::{Caller, ErrorResponse, check_change};
use crate::admin::commit::{self, Outcome};
use crate::admin::forced_releases::ForcedRelease;
use crate::admin::lock_json::{self, seconds};
use crate::admin::paging::read_page;
use crate::admin::reads::{ReadError, read_linearizable, read_stale};
use crate::admin::redirect::not_leader;
use crate::admin::selection::{ListParams, LockInfo, Rank, Selection};
use crate::admin::state::Admin;
use crate::admin::timestamp::unix_millis;
use crate::admin::waits;
use crate::policy::Right;

/// The maximum number of holders, and of waiters, in a response.
const MAX_LISTED: usize = 1000;

/// The maximum length of the reason for a forced release.
const MAX_REASON_BYTES: usize = 500;

/// How long an unconfirmed release is followed: the longest lease. By then, the holder has either
/// tried to renew or seen its lease expire.
const FOLLOW_UP_TIMEOUT: Duration = Duration::from_secs(250);

/// Time between two attempts to learn the outcome of an unconfirmed release.
const FOLLOW_UP_INTERVAL: Duration = Duration::from_millis(250);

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
    Query(wanted): Query<ListParams>,
) -> Result<Json<Value>, ErrorResponse> {
    caller.check(&headers)?;
    let selection = read_page(&admin, Selection::new(wanted, caller.credential)?).await;
    let selection = selection.map_err(|error| error_response(&admin, error))?;
    Ok(Json(lock_json::page(&admin, selection)))
}

/// `GET /locks/KEY`
async fn show(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    Path(key): Path<String>,
) -> Result<Json<Value>, ErrorResponse> {
    caller.check(&headers)?;
    // Keys contain no spaces. A trailing space stops a browser from normalizing the keys `.` and `..`.
    let key = key.trim_end_matches(' ');
    caller.require(Right::Observe, key)?;
    Key::new(key).map_err(|error| (StatusCode::NOT_FOUND, format!("invalid key: {error}\n")))?;
    let wanted = key.to_owned();
    let lock = read_linearizable(&admin, move |now, engine| {
        let held = engine.held_key(now, wanted.as_bytes())?;
        let queue = engine.queue_of(now, wanted.as_bytes()).take(MAX_LISTED).collect::<Vec<_>>();
        let holders = engine.holders_of(now, wanted.as_bytes()).take(MAX_LISTED).collect::<Vec<_>>();
        Some((LockInfo::of(&held, Rank::of_age(held.token)), holders, queue))
    });
    let refusal = |error| match error {
        ReadError::NotLeader => not_leader(&admin, Some(key)),
        ReadError::Timeout => timed_out(),
    };
    let lock = lock.await.map_err(refusal)?;
    let (lock, holders, queue) = lock.ok_or_else(|| {
        let message = format!("{key:?} is not held (keys are case-sensitive)\n");
        (StatusCode::NOT_FOUND, message)
    })?;
    let mut page = lock_json::lock(&admin, &lock);
    page["holders"] = holders.iter().map(|holder| holder_json(&admin, holder)).collect();
    page["queue"] = queue.iter().map(|waiter| waiter_json(&admin, waiter)).collect();
    if let Some(holder) = holders.first() {
        page["holder_waits_for"] = json!(waits::of_holder(&admin, holder, caller).await.map_err(refusal)?);
    }
    Ok(Json(page))
}

fn holder_json(admin: &Admin, holder: &Holding) -> Value {
    let Holding { owner, token, connection, held_secs, left, is_finished, share } = *holder;
    let (client, client_name) = admin.client(connection, owner);
    json!({
        "token": token.to_string(),
        "owner": owner.to_string(),
        "client": client,
        "client_name": client_name,
        "credential": admin.credential(connection).as_deref(),
        "connection_closed_seconds": admin.closed_secs(connection, owner, is_finished),
        "held_seconds": held_secs,
        "lease_left_seconds": left.map(seconds),
        "finished": is_finished,
        "generation": share.map_or(token, |share| share.generation).to_string(),
        "slot": share.map(|share| share.slot),
        "limit": share.map_or(1, |share| share.limit),
    })
}

fn waiter_json(admin: &Admin, waiter: &Waiting) -> Value {
    let Waiting { owner, connection, left, limit } = *waiter;
    let (client, client_name) = admin.client(connection, owner);
    json!({
        "owner": owner.to_string(),
        "client": client,
        "client_name": client_name,
        "credential": admin.credential(connection).as_deref(),
        "wait_left_seconds": seconds(left),
        "limit": limit,
    })
}

/// The parameters of a forced release.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReleaseParams {
    token: u64,
    reason: String,
}

/// `DELETE /locks/KEY`
async fn release(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
    Path(key): Path<String>,
    Query(ReleaseParams { token, reason }): Query<ReleaseParams>,
) -> Result<String, ErrorResponse> {
    caller.check(&headers)?;
    check_change(&headers)?;
    caller.require(Right::ForceRelease, &key)?;
    let reason = reason.trim();
    if reason.is_empty() || reason.len() > MAX_REASON_BYTES {
        let message = format!("a reason of 1 to {MAX_REASON_BYTES} bytes is required for the audit log\n");
        return Err((StatusCode::BAD_REQUEST, message));
    }
    let valid_key = Key::new(&key).map_err(|error| (StatusCode::BAD_REQUEST, format!("{error}\n")))?;
    let wanted = key.clone();
    // Only for the audit log: the release itself goes through the replicated log.
    let holder = read_stale(&admin, move |now, engine| {
        engine.holder_with_token(now, wanted.as_bytes(), token).map(|held| (held.connection, held.owner))
    });
    let holder = holder.await.map_err(|error| error_response(&admin, error))?;
    let held_by = holder.and_then(|(connection, _)| admin.credential(connection));
    let was_held = holder.is_some();
    let (client, client_name) =
        holder.map(|(connection, owner)| admin.client(connection, owner)).unwrap_or_default();
    let (holder, name) = (client.as_deref(), client_name.as_deref());
    let by = caller.describe(&headers);
    let credential = caller.credential_name().map(str::to_owned);
    let operator =
        admin.shared.addresses.opened(admin.shared.next_conn().for_operator(), caller.client(&headers));
    operator.set_reason(reason);
    match commit::release(&admin, operator.connection(), valid_key, token).await {
        Outcome::Released => {
            admin.shared.announce_revocation(token, key.as_bytes(), held_by.as_deref());
            warn!(key, token, holder, name, reason, by, credential, "lock released by an operator");
            let (at_ms, token, reason) =
                (unix_millis(SystemTime::now()), token.to_string(), reason.to_owned());
            admin.forced.record(
                admin.shared.credentials.current().policy.as_deref(),
                ForcedRelease { at_ms, key, token, client, client_name, reason, by, credential },
            );
            Ok(String::new())
        }
        Outcome::NotHeld => Err((StatusCode::NOT_FOUND, format!("{key:?} is not held with that token\n"))),
        Outcome::NotLeader => Err(not_leader(&admin, None)),
        // The release may still commit, so the audit log must record it.
        Outcome::Unknown => {
            warn!(key, token, holder, name, reason, by, credential, "forced release has an unknown outcome");
            // A retry finds no holder while this release is pending, so retries add no tasks.
            if was_held {
                tokio::spawn(announce_if_released(admin.clone(), key.clone(), token, held_by));
            }
            let message = format!(
                "unknown whether {key:?} was released: the commit was not confirmed. Retry with token {token}, \
                 which cannot release a later holder\n"
            );
            Err((StatusCode::SERVICE_UNAVAILABLE, message))
        }
    }
}

/// Sends the revocation notice for an unconfirmed release, once a linearizable read shows that the grant
/// is gone. Waiting for the release's own response would not do: the driver gives up on a slow commit.
async fn announce_if_released(admin: Admin, key: String, token: u64, held_by: Option<Arc<str>>) {
    let deadline = Instant::now() + FOLLOW_UP_TIMEOUT;
    while Instant::now() < deadline {
        let wanted = key.clone();
        let is_held = read_linearizable(&admin, move |now, engine| {
            engine.holder_with_token(now, wanted.as_bytes(), token).is_some()
        });
        match is_held.await {
            Ok(true) => return warn!(key, token, "lock still held after an unconfirmed forced release"),
            Ok(false) => {
                admin.shared.announce_revocation(token, key.as_bytes(), held_by.as_deref());
                return warn!(key, token, "lock no longer held after an unconfirmed forced release");
            }
            Err(ReadError::NotLeader | ReadError::Timeout) => sleep(FOLLOW_UP_INTERVAL).await,
        }
    }
}

/// `GET /forced-releases`
async fn forced_releases(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
) -> Result<Json<Value>, ErrorResponse> {
    caller.check(&headers)?;
    let mut releases = admin.forced.last();
    releases.retain(|release| caller.may(Right::Observe, release.key.as_bytes()));
    Ok(Json(json!({ "forced_releases": releases })))
}

fn error_response(admin: &Admin, error: ReadError) -> ErrorResponse {
    match error {
        ReadError::NotLeader => not_leader(admin, None),
        ReadError::Timeout => timed_out(),
    }
}

fn timed_out() -> ErrorResponse {
    (StatusCode::SERVICE_UNAVAILABLE, "the server did not respond in time\n".to_owned())
}
