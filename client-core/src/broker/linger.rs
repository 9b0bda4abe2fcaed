//! Keeps the socket of a silent session open, because TCP may still deliver its acquires.
//!
//! After packet loss, a new connection works at once, while the old one waits for its next retransmission. Its
//! acquires reattach at once too, in case it is dead. Until it closes, a server that does not know one may still
//! receive it, so the attach is repeated. Only rejections are taken from the old socket: an attach invalidates the
//! token of a grant.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::directory::Phase;
use super::driver::Socket;
use super::loan::Loan;
use super::shared::Shared;

/// A session is silent for about 3 s before it is replaced, and the kernel gives up after 10 s.
const MAX_LINGER: Duration = Duration::from_secs(7);

/// The interval between checks whether an acquire still depends on the session.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Takes over the socket of a session that has closed.
pub(super) fn linger<S: Socket>(shared: &Arc<Shared>, loan: Loan<S>) {
    let client = Arc::clone(shared);
    shared.spawn(async move {
        let until = Instant::now() + MAX_LINGER;
        // An acquire holds the handle of the session that it was sent on.
        let is_needed = || Arc::strong_count(loan.lock().driver.handle()) > 1;
        let unneeded = async {
            while is_needed() && Instant::now() < until {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let here = loan.next_move();
        tokio::select! {
            biased;
            () = client.reached(Phase::Stopping) => {}
            () = unneeded => {}
            () = poll_fn(|cx| loan.poll_late(here, cx)) => {}
        }
        loan.lock().driver.handle().late.close();
    });
}
