//! The admin router, with the health, status and metrics endpoints. It has its own listen address.

use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{from_fn, from_fn_with_state, map_response_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};
use ticketing_admin_client::DOMAIN_HEADER;
use ticketing_cluster::Cluster;
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;

use crate::admin::access::authorize;
use crate::admin::audit::{MutationLimit, audit};
use crate::admin::caller::Caller;
use crate::admin::certificates::certificates;
use crate::admin::credentials::Listing;
use crate::admin::lanes::{Lanes, queue, track};
use crate::admin::limits::limits as limits_of;
use crate::admin::listener::BoundedListener;
use crate::admin::secret::authenticate;
use crate::admin::state::Admin;
use crate::admin::warnings::warnings;
use crate::admin::{history, holds, locks, metrics, operations, status_page, tenants, waits};

/// Serves the admin API until the task is dropped.
pub(crate) async fn serve(listener: TcpListener, admin: Admin) {
    let listener = BoundedListener::new(listener, std::sync::Arc::clone(&admin.shared));
    if admin.shared.credentials.current().policy.is_some() {
        tokio::spawn(tenants::sample(admin.shared.clone()));
    }
    if let Some(cluster) = admin.cluster.as_ref().filter(|_| admin.has_peers) {
        tokio::spawn(admin.member_health.clone().follow(cluster.clone()));
    }
    tokio::spawn(admin.symptoms.clone().follow(admin.published.clone(), admin.shared.counters.clone()));
    tokio::spawn(waits::sample_oldest(admin.clone()));
    tokio::spawn(holds::sample_oldest(admin.clone()));
    let guarded = Router::new()
        .route("/status", get(status))
        .route("/metrics", get(metrics_page))
        .merge(status_page::router(&admin))
        .merge(operations::router())
        .merge(locks::router())
        .merge(history::router())
        // Inside the audit layer, so that denied mutations are logged.
        .route_layer(from_fn(authorize))
        .route_layer(from_fn_with_state(MutationLimit::default(), audit))
        .route_layer(from_fn_with_state(Lanes::new(admin.shared.clone()), queue))
        .route_layer(map_response_with_state(admin.clone(), add_domain))
        .route_layer(from_fn_with_state(admin.clone(), authenticate));
    let pages = Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/leaderz", get(leaderz))
        .merge(guarded)
        .layer(from_fn(track))
        .with_state(admin)
        .into_make_service_with_connect_info::<Caller>();
    // `serve` never returns.
    let _ = axum::serve(listener, pages).await;
}

/// Lets every caller check which service it has reached. A tenant cannot read the domain from `/status`.
async fn add_domain(State(admin): State<Admin>, mut response: Response) -> Response {
    let domain = admin.shared.status.borrow().domain;
    if let Some(value) = domain.and_then(|domain| HeaderValue::try_from(domain.to_string()).ok()) {
        response.headers_mut().insert(DOMAIN_HEADER, value);
    }
    response
}

async fn healthz() -> &'static str {
    "ok\n"
}

async fn readyz(State(admin): State<Admin>) -> impl IntoResponse {
    match admin.obstacle() {
        None => (StatusCode::OK, "ready\n".to_owned()),
        Some(obstacle) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {obstacle}\n")),
    }
}

async fn leaderz(State(admin): State<Admin>) -> impl IntoResponse {
    if admin.is_serving_leader() {
        return (StatusCode::OK, "leader\n".to_owned());
    }
    let cause = admin.obstacle().unwrap_or_else(|| "another node is the leader".into());
    (StatusCode::SERVICE_UNAVAILABLE, format!("not leader: {cause}\n"))
}

async fn status(State(admin): State<Admin>) -> Json<Value> {
    let (shared, report) = (&admin.shared, admin.report());
    let (counters, limits) = (&shared.counters, &shared.limits);
    let cluster = admin.cluster.as_ref().map(Cluster::status);
    let domain = shared.status.borrow().domain;
    let members = admin.members(cluster.clone());
    let certificates = certificates(shared);
    // This endpoint does not scan the locks, so the longest queue is unknown.
    let nearly_reached = limits_of(&admin, &report, 0);
    let degraded = admin.degraded();
    let by_secret = shared.credentials.sessions_by_secret();
    let mut warnings = warnings(&degraded, members.as_ref(), &nearly_reached, &certificates, by_secret);
    warnings.extend(admin.member_warnings(|_| false));
    warnings.extend(tenants::warnings(&admin, Listing::ByMember));
    warnings.extend(admin.storage_warnings());
    Json(json!({
        "version": env!("CARGO_PKG_VERSION"),
        "mode": if admin.has_peers { "cluster" } else { "single" },
        "ready": admin.obstacle().is_none(),
        "obstacle": admin.obstacle(),
        "degraded": degraded.iter().map(|degradation| degradation.name()).collect::<Vec<_>>(),
        "log_regressions": admin.log_regressions(),
        "warnings": warnings,
        "policy": tenants::status(&admin),
        "uptime_seconds": admin.started.elapsed().as_secs(),
        "domain": domain.map(|domain| domain.to_string()),
        "cluster": cluster,
        "plan_summary": members.as_ref().and_then(|members| members.plan_summary.as_ref()),
        "members": members.map(|members| members.members),
        "certificates": certificates,
        "connections": {
            "open": counters.connections.get(),
            "unauthenticated": counters.unauthenticated.get(),
            "max": limits.connections,
            "max_unauthenticated": limits.unauthenticated,
            "by_secret": by_secret,
        },
        "locks": { "held": report.engine.held, "shares": report.engine.shares, "max_held": limits.engine.held },
        "waiters": {
            "waiting": report.engine.waiters,
            "in_log": report.engine.places,
            "max": limits.engine.waiters,
            "max_per_key": limits.engine.waiters_per_key,
        },
        "observers": { "waiting": report.engine.observers, "max": limits.engine.observers },
        "tombstones": { "standing": report.engine.tombstones, "max": limits.engine.tombstones },
        // A string, because JSON parsers round 64-bit numbers.
        "next_token": report.next_token.to_string(),
    }))
}

async fn metrics_page(
    State(admin): State<Admin>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
) -> impl IntoResponse {
    // The conditions of the status page, which shows the same names.
    let may_name_clients = !caller.lacks_password && caller.check(&headers).is_ok();
    // Rendered off the threads that serve clients.
    let page = spawn_blocking(move || metrics::render(&admin, may_name_clients));
    match page.await {
        Ok(Ok(page)) => ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], page).into_response(),
        Ok(Err(_)) | Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
