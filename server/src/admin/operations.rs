//! The cluster management endpoints.

use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};
use ticketing_cluster::{Cluster, PlanError, Slots};

use crate::admin::caller::{Caller, check_change};
use crate::admin::state::Admin;

pub(crate) fn router() -> Router<Admin> {
    Router::new()
        .route("/replace/{slot}", post(replace))
        .route("/transfer", post(transfer))
        .route("/resize", post(resize))
        .route("/abort-plan", post(abort_plan))
}

async fn replace(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    Path(slot): Path<String>,
    headers: HeaderMap,
) -> (StatusCode, String) {
    if let Err(error_response) = caller.check(&headers) {
        return error_response;
    }
    operate(&admin, &headers, async |cluster| cluster.allow_replacement(&slot).await.map(|()| String::new()))
        .await
}

/// The target of a leadership transfer. `None` selects the best candidate.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TransferTarget {
    to: Option<String>,
}

async fn transfer(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    Query(TransferTarget { to }): Query<TransferTarget>,
    headers: HeaderMap,
) -> Response {
    if let Err(error_response) = caller.check(&headers) {
        return error_response.into_response();
    }
    let transferred = operate(&admin, &headers, async |cluster| {
        let leader = cluster.transfer_leadership(to.as_deref()).await?;
        Ok(format!("{}\n", json!({ "leader": leader })))
    });
    match transferred.await {
        (StatusCode::OK, leader) => ([(header::CONTENT_TYPE, "application/json")], leader).into_response(),
        error_response => error_response.into_response(),
    }
}

/// The target of a resize, in the format of `--cluster`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ResizeTarget {
    cluster: String,
}

async fn resize(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    Query(ResizeTarget { cluster: target }): Query<ResizeTarget>,
    headers: HeaderMap,
) -> Result<Json<Value>, (StatusCode, String)> {
    caller.check(&headers)?;
    let cluster = cluster_to_change(&admin, &headers)?;
    let target = target.parse::<Slots>().map_err(|error| (StatusCode::CONFLICT, format!("{error}\n")))?;
    let id = cluster.resize(&target).await.map_err(|error| plan_error(&error))?;
    Ok(Json(json!({ "plan": id })))
}

async fn abort_plan(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
) -> Result<Json<Value>, (StatusCode, String)> {
    caller.check(&headers)?;
    let aborted =
        cluster_to_change(&admin, &headers)?.abort_plan().await.map_err(|error| plan_error(&error))?;
    Ok(Json(json!({ "aborted": aborted })))
}

fn plan_error(error: &PlanError) -> (StatusCode, String) {
    let can_retry = matches!(error, PlanError::Unavailable(_));
    (if can_retry { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::CONFLICT }, format!("{error}\n"))
}

/// The cluster, if this server is part of one and the request may change it.
fn cluster_to_change<'a>(admin: &'a Admin, headers: &HeaderMap) -> Result<&'a Cluster, (StatusCode, String)> {
    check_change(headers)?;
    admin.cluster.as_ref().filter(|_| admin.has_peers).ok_or_else(|| {
        let advice = if admin.cluster.is_some() { ": to convert it, see --from-standalone" } else { "" };
        (StatusCode::CONFLICT, format!("this server is not part of a cluster{advice}\n"))
    })
}

/// Runs a cluster operation and converts its result to a response.
async fn operate(
    admin: &Admin,
    headers: &HeaderMap,
    operation: impl AsyncFnOnce(&Cluster) -> Result<String, String>,
) -> (StatusCode, String) {
    let cluster = match cluster_to_change(admin, headers) {
        Ok(cluster) => cluster,
        Err(error_response) => return error_response,
    };
    match operation(cluster).await {
        Ok(body) => (StatusCode::OK, body),
        Err(problem) => (StatusCode::CONFLICT, format!("{problem}\n")),
    }
}
