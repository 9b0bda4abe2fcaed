//! Admin authentication. The secret is the password of HTTP basic authentication, which browsers
//! and metrics scrapers all support.
//!
//! Without an admin secret, the admin API must not bypass the client secret. It then requires a password that is
//! derived from that secret, in addition to a local caller.

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest as _, Sha256};
use ticketing_admin_client::{PASSWORD_CHALLENGE, derive_password};

use crate::admin::caller::Caller;
use crate::admin::state::Admin;
use crate::admin::status_page;
use crate::config::ClientSecrets;

const CHALLENGE: (header::HeaderName, &str) =
    (header::WWW_AUTHENTICATE, "Basic realm=\"Ticketing\", charset=\"UTF-8\"");

const MESSAGE: &str =
    "authentication required: send the secret from --admin-secret-file as the password, with any user name\n";

const PASSWORD_MESSAGE: &str = "authentication required: send the password that `ticketing admin-password \
    --secret-file CLIENT_SECRET_FILE` prints, with any user name\n";

/// The routes that need no derived password. A route that is not listed needs it.
const OPEN_ROUTES: [&str; 2] = ["/status", "/metrics"];

/// Rejects requests without the admin secret, a credential's, or the derived password, whichever applies.
pub(crate) async fn authenticate(State(admin): State<Admin>, mut request: Request, next: Next) -> Response {
    let current = admin.shared.credentials.current();
    if let Some(secrets) = current.admin {
        let password = password(request.headers());
        let credential =
            current.policy.zip(password.as_ref()).and_then(|(policy, password)| policy.admin(password));
        if !password.is_some_and(|password| secrets.has(&password)) && credential.is_none() {
            return (StatusCode::UNAUTHORIZED, [CHALLENGE], MESSAGE).into_response();
        }
        if let Some(ConnectInfo(caller)) = request.extensions_mut().get_mut::<ConnectInfo<Caller>>() {
            (caller.is_authenticated, caller.credential) = (true, credential);
        }
    } else if current.secrets.are_needed() && !has_derived_password(request.headers(), &current.secrets) {
        if !OPEN_ROUTES.contains(&request.uri().path()) {
            return request_password(&request);
        }
        if let Some(ConnectInfo(caller)) = request.extensions_mut().get_mut::<ConnectInfo<Caller>>() {
            caller.lacks_password = true;
        }
    }
    next.run(request).await
}

/// Compares hashes, so that timing does not reveal a matching prefix.
fn has_derived_password(headers: &HeaderMap, secrets: &ClientSecrets) -> bool {
    let given = password(headers).map(Sha256::digest);
    secrets.ids().into_iter().flatten().any(|id| given == Some(Sha256::digest(derive_password(id.bytes()))))
}

/// The password does not admit a remote caller, which is therefore not prompted to send it over the network.
fn request_password(request: &Request) -> Response {
    let caller = request.extensions().get::<ConnectInfo<Caller>>();
    let denial = caller.and_then(|ConnectInfo(caller)| caller.check(request.headers()).err());
    let challenge = denial.is_none().then_some([(header::WWW_AUTHENTICATE, PASSWORD_CHALLENGE)]);
    let (status, message) = denial.unwrap_or_else(|| (StatusCode::UNAUTHORIZED, PASSWORD_MESSAGE.to_owned()));
    if request.uri().path() == "/" {
        (status, challenge, status_page::forbidden(&message)).into_response()
    } else {
        (status, challenge, message).into_response()
    }
}

/// The password in the `authorization` header.
fn password(headers: &HeaderMap) -> Option<Vec<u8>> {
    let (scheme, credentials) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = BASE64_STANDARD.decode(credentials.trim()).ok()?;
    let colon = decoded.iter().position(|&byte| byte == b':')?;
    scheme.eq_ignore_ascii_case("basic").then(|| decoded[colon + 1..].to_vec())
}
