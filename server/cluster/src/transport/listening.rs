//! Whether there is a process where a peer should be.

use std::io::ErrorKind;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// How long the other system may take to answer.
const PATIENCE: Duration = Duration::from_millis(500);

/// Milliseconds until it is asked, and asked again: a process that is killed may lose its connections a
/// moment before its ports.
const PAUSES: [u64; 4] = [1, 4, 15, 50];

/// Whether the system there says that nobody listens at `host:port`. Silence says nothing: the way may be cut.
pub(crate) async fn is_refused(address: &str) -> bool {
    for pause in PAUSES {
        sleep(Duration::from_millis(pause)).await;
        match timeout(PATIENCE, TcpStream::connect(address)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return error.kind() == ErrorKind::ConnectionRefused,
            Err(_) => return false,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_a_refusal_counts() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert!(!is_refused(&address).await);
        // Not the same one, closed: a child that another test is starting may have a copy of it.
        let deaf = tokio::net::TcpSocket::new_v4().unwrap();
        deaf.bind(([127, 0, 0, 1], 0).into()).unwrap();
        assert!(is_refused(&deaf.local_addr().unwrap().to_string()).await);
        assert!(!is_refused("no-port").await);
    }
}
