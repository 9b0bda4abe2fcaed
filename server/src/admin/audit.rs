//! Runs every admin mutation to completion, and writes it to the log.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use tokio::sync::Semaphore;
use tracing::warn;

use crate::admin::caller::Caller;
use crate::admin::listener::pool::TenantPermit;

/// Mutations in flight. They outlive their connections, so the connection limit does not bound them.
const MAX_IN_FLIGHT: usize = 256;

/// Longer requests and responses are truncated in the log. Every valid one fits.
const MAX_LOGGED_CHARS: usize = 2048;

/// One permit per mutation in flight.
#[derive(Clone, Debug)]
pub(crate) struct MutationLimit(Arc<Semaphore>);

impl Default for MutationLimit {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_IN_FLIGHT)))
    }
}

/// Middleware for all routes, so that a new mutation cannot miss the audit log.
///
/// The HTTP server drops a handler when its caller disconnects, so a mutation runs on a task of its own.
/// Its start is logged too, because the process can exit before the outcome is known.
pub(crate) async fn audit(
    State(MutationLimit(limit)): State<MutationLimit>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: Request,
    next: Next,
) -> Response {
    if request.method().is_safe() {
        return next.run(request).await;
    }
    let by = caller.describe(request.headers());
    let credential = caller.credential_name().map(str::to_owned);
    let operation = truncated(&format!("{} {}", request.method(), request.uri()));
    let Ok(permit) = limit.try_acquire_owned() else {
        warn!(operation, by, credential, "admin operation rejected: too many in flight");
        let message = "too many admin operations are in flight; this one was not started, retry later\n";
        return (StatusCode::SERVICE_UNAVAILABLE, message).into_response();
    };
    warn!(operation, by, credential, "admin operation started");
    // Otherwise a tenant that disconnects after each request could take all permits.
    let tenant_permit = request.extensions().get::<Arc<TenantPermit>>().cloned();
    let task = tokio::spawn(async move {
        let (head, body) = next.run(request).await.into_parts();
        // Handlers respond with one line from memory.
        let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
        let response = truncated(String::from_utf8_lossy(&body).trim_end());
        warn!(operation, by, credential, status = head.status.as_u16(), response, "admin operation finished");
        drop((permit, tenant_permit));
        Response::from_parts(head, Body::from(body))
    });
    task.await.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

fn truncated(text: &str) -> String {
    text.chars().take(MAX_LOGGED_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::middleware::from_fn_with_state;
    use axum::routing::post;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::Barrier;

    use super::*;
    use crate::admin::listener::BoundedListener;

    #[tokio::test]
    async fn an_abandoned_mutation_holds_its_permit_until_it_completes() {
        let (limit, step) = (Arc::new(Semaphore::new(1)), Arc::new(Barrier::new(2)));
        let handler = async |State(step): State<Arc<Barrier>>| {
            step.wait().await;
            step.wait().await;
        };
        let router = Router::new()
            .route("/", post(handler))
            .route_layer(from_fn_with_state(MutationLimit(Arc::clone(&limit)), audit))
            .with_state(Arc::clone(&step));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let service = router.into_make_service_with_connect_info::<Caller>();
        let listener = BoundedListener::new(listener, crate::testing::shared().0);
        tokio::spawn(async { axum::serve(listener, service).await });
        let send = async || {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(b"POST / HTTP/1.0\r\n\r\n").await.unwrap();
            stream
        };

        let mut abandoned = send().await;
        step.wait().await;
        abandoned.shutdown().await.unwrap();
        let mut response = String::new();
        assert_eq!(abandoned.read_to_string(&mut response).await.unwrap(), 0, "the server has disconnected");
        send().await.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.0 503"), "{response}");
        step.wait().await;
        drop(limit.acquire().await.unwrap());
    }
}
