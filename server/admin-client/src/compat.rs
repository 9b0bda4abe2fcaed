//! Released functions that [`AdminClient`] has replaced.

use std::net::SocketAddr;

use crate::client::{AdminClient, AdminError};
use crate::secret::AdminSecret;

/// See [`AdminClient::reach`].
pub async fn reach(admin: SocketAddr) -> Result<(), AdminError> {
    AdminClient::new(admin, None).reach().await
}

/// See [`AdminClient::request`].
pub async fn request(
    admin: SocketAddr,
    secret: Option<&AdminSecret>,
    method: &str,
    path: &str,
) -> Result<String, AdminError> {
    AdminClient::new(admin, secret.cloned()).request(method, path).await
}
