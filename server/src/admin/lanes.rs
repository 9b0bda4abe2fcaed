//! Limits the running requests of each caller, so that health checks and other callers always find a connection.
//!
//! Handlers share FIFO locks for scans and history searches. With a few requests per caller, these are fair.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use tokio::sync::Semaphore;

use crate::admin::caller::Caller;
use crate::admin::listener::pool::{Group, Stage, TENANT_BLOCKED_BYTES, TenantPermit};
use crate::shared::Shared;

/// Running requests, besides one listing for each caller. With the viewers of the status page, they leave
/// connections for health checks.
const PER_TENANT: usize = 2;
const OPERATOR: usize = 8;

/// Running requests of all tenants, including listings.
const ALL_TENANTS: usize = 16;

/// The operator's routes that respond from memory, or limit their own callers.
const UNQUEUED: [&str; 4] = ["/metrics", "/status", "/", "/events"];

/// The permits of one caller.
#[derive(Clone)]
struct Lane {
    requests: Arc<Semaphore>,
    /// A scan can take seconds, and would delay a forced release.
    listings: Arc<Semaphore>,
    blocked_bytes: Arc<Semaphore>,
}

/// The state of [`queue`].
#[derive(Clone)]
pub(crate) struct Lanes {
    shared: Arc<Shared>,
    by_caller: Arc<Mutex<BTreeMap<Group, Lane>>>,
    all_tenants: Arc<Semaphore>,
}

impl Lanes {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, by_caller: Arc::default(), all_tenants: Arc::new(Semaphore::new(ALL_TENANTS)) }
    }

    fn group_of(&self, caller: &Caller) -> Group {
        let Some(credential) = &caller.credential else { return Group::Operator };
        let id = self
            .shared
            .credentials
            .current()
            .policy
            .and_then(|it| Some(it.tenants.get(&credential.tenant)?.state.id));
        // A reload may have removed the tenant since the request was authenticated.
        Group::Tenant(id.unwrap_or_default())
    }

    fn of(&self, group: Group) -> Lane {
        let permits = |count| Arc::new(Semaphore::new(count));
        let new = || Lane {
            requests: permits(if group == Group::Operator { OPERATOR } else { PER_TENANT }),
            listings: permits(1),
            blocked_bytes: permits(TENANT_BLOCKED_BYTES as usize),
        };
        self.by_caller.lock().unwrap_or_else(PoisonError::into_inner).entry(group).or_insert_with(new).clone()
    }
}

/// Middleware for all routes: protects the connection from eviction while its request runs.
pub(crate) async fn track(
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: Request,
    next: Next,
) -> Response {
    caller.connection.enter(Stage::Running);
    let mut response = next.run(request).await;
    caller.connection.enter(Stage::Transferring);
    if !caller.connection.may_keep_alive() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Middleware for authenticated requests: waits for the caller's earlier ones, or responds 429 on eviction.
pub(crate) async fn queue(
    State(lanes): State<Lanes>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    mut request: Request,
    next: Next,
) -> Response {
    let (group, connection) = (lanes.group_of(&caller), &caller.connection);
    let is_tenant = group != Group::Operator;
    if !is_tenant && UNQUEUED.contains(&request.uri().path()) {
        connection.enter_as(group, Stage::Running);
        return next.run(request).await;
    }
    let Lane { requests, listings, blocked_bytes } = lanes.of(group);
    let own = if request.uri().path() == "/locks" { listings } else { requests };
    let permits = async {
        // The semaphores are never closed.
        let own = own.acquire_owned().await.ok();
        [own, if is_tenant { lanes.all_tenants.acquire_owned().await.ok() } else { None }]
    };
    // A pipelined request can start before the previous response is flushed.
    connection.state().permit = None;
    connection.enter_as(group, Stage::Queued);
    let permits = tokio::select! {
        biased;
        permits = permits => permits,
        () = poll_fn(|cx| connection.poll_evicted(cx)) => {
            let message = "too many concurrent admin requests; this one was not started, retry later\n";
            return (StatusCode::TOO_MANY_REQUESTS, [(header::RETRY_AFTER, "1")], message).into_response();
        }
    };
    connection.enter(Stage::Running);
    if is_tenant {
        let permit = Arc::new(TenantPermit { _permits: permits, blocked_bytes });
        request.extensions_mut().insert(Arc::clone(&permit));
        connection.state().permit = Some(permit);
    }
    next.run(request).await
}
