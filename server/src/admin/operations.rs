//! The cluster management endpoints.

use axum::Router;
use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use serde::Deserialize;
use serde_json::json;
use ticketing_cluster::Cluster;

use crate::admin::caller::{Caller, check_change};
use crate::admin::state::Admin;

pub(crate) fn router() -> Router<Admin> {
    Router::new()
        .route("/replace/{slot}", post(replace))
        .route("/finish-upgrade", post(finish_upgrade))
        .route("/transfer", post(transfer))
}

async fn replace(
    State(admin): State<Admin>,
    Path(slot): Path<String>,
    headers: HeaderMap,
) -> (StatusCode, String) {
    operate(&admin, &headers, async |cluster| cluster.allow_replacement(&slot).await.map(|()| String::new()))
        .await
}

async fn finish_upgrade(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
) -> (StatusCode, String) {
    if let Err(error_response) = caller.check(&headers) {
        return error_response;
    }
    operate(&admin, &headers, async |cluster| cluster.finish_upgrade().await.map(|()| String::new())).await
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

/// Runs a cluster operation and converts its result to a response.
async fn operate(
    admin: &Admin,
    headers: &HeaderMap,
    operation: impl AsyncFnOnce(&Cluster) -> Result<String, String>,
) -> (StatusCode, String) {
    if let Err(error_response) = check_change(headers) {
        return error_response;
    }
    let Some(cluster) = admin.cluster.as_ref().filter(|_| admin.has_peers) else {
        return (StatusCode::CONFLICT, "this server is not part of a cluster\n".to_owned());
    };
    match operation(cluster).await {
        Ok(body) => (StatusCode::OK, body),
        Err(problem) => (StatusCode::CONFLICT, format!("{problem}\n")),
    }
}
