//! Staggered connection attempts to the addresses of one host name, in the manner of RFC 8305.
//!
//! An attempt includes the handshake, because a proxy or a frozen server accepts connections and never greets.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};

use crate::types::connection_error::ConnectionError;

/// The head start of each attempt.
const STAGGER: Duration = Duration::from_millis(300);

/// Returns the first attempt that succeeds. The next one starts after a failure or a delay.
///
/// # Errors
/// A configuration error immediately, and otherwise the error of the attempt that got furthest.
pub(super) async fn first_success<T, F>(mut attempts: impl Iterator<Item = F>) -> Result<T, ConnectionError>
where
    F: Future<Output = Result<T, ConnectionError>>,
{
    let mut running = FuturesUnordered::new();
    let mut failure = ConnectionError::NoAddress;
    loop {
        let next = attempts.next();
        let may_have_more = next.is_some();
        running.extend(next);
        let outcome = tokio::select! {
            biased;
            outcome = running.next() => outcome,
            () = tokio::time::sleep(STAGGER), if may_have_more => continue,
        };
        match outcome {
            None => return Err(failure),
            Some(Err(error)) if error.configuration().is_none() => {
                if matches!(failure, ConnectionError::NoAddress | ConnectionError::Connect(_)) {
                    failure = error;
                }
            }
            Some(outcome) => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    async fn attempt(behaviour: &'static str) -> Result<&'static str, ConnectionError> {
        match behaviour {
            "hangs" => std::future::pending().await,
            "refuses" => Err(ConnectionError::Connect(std::io::ErrorKind::ConnectionRefused.into())),
            "inactive" => Err(ConnectionError::NotActive),
            "rejects" => Err(ConnectionError::SecretRequired),
            "slow" => {
                tokio::time::sleep(STAGGER * 10).await;
                Ok(behaviour)
            }
            _ => Ok(behaviour),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_bad_address_delays_a_good_one_by_at_most_the_stagger() {
        for (addresses, winner, staggers) in [
            (["works", "hangs", "hangs"], "works", 0),
            (["hangs", "hangs", "works"], "works", 2),
            (["refuses", "inactive", "works"], "works", 0),
            (["slow", "hangs", "refuses"], "slow", 10),
        ] {
            let start = Instant::now();
            assert_eq!(first_success(addresses.into_iter().map(attempt)).await.unwrap(), winner);
            assert_eq!(start.elapsed(), STAGGER * staggers, "{addresses:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_most_informative_error_is_returned() {
        let run = |addresses: &'static [&str]| first_success(addresses.iter().copied().map(attempt));
        assert!(matches!(run(&[]).await, Err(ConnectionError::NoAddress)));
        assert!(matches!(run(&["refuses", "inactive", "refuses"]).await, Err(ConnectionError::NotActive)));
        assert!(matches!(run(&["hangs", "rejects"]).await, Err(ConnectionError::SecretRequired)));
    }
}
