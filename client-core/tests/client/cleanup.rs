//! The cleanup after an indeterminate `hold`. It takes minutes, so these tests use virtual time.

use ticketing::{HoldOptions, TicketBroker, TicketError, Verdict};
use tokio::time::sleep;

use crate::common::scripted::{Intro, Peer, Request, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, connect, timed};
use crate::common::{millis, secs};

const KEY: &str = "report";

/// A client whose server disappeared during the acquire of [`KEY`].
struct Outage {
    address: String,
    broker: TicketBroker,
    error: TicketError,
    owner: u64,
}

impl Outage {
    /// The minimum hold raises the lease to 250 s. An `earlier` key of the call is granted with token 6.
    async fn start(earlier: Option<&str>) -> Self {
        let server = Scripted::listen();
        let (address, broker) = (server.address.clone(), connect([&server.address, UNREACHABLE]));
        let mut peer = server.accept(&Intro::with_deferrals(&address)).await;
        let options = HoldOptions::default().with_wait(secs(0)).with_hold_at_least(secs(3600));
        let hold = async {
            match earlier {
                Some(earlier) => broker.hold_guard_all([earlier, KEY], options).await.unwrap_err(),
                None => broker.hold_guard_with(KEY, options).await.unwrap_err(),
            }
        };
        let crash = async move {
            drop(server);
            if let Some(earlier) = earlier {
                let owner = peer.next_acquire().await;
                peer.grant(owner, 6, 250_000, earlier).await;
            }
            peer.next_acquire().await
        };
        let (error, owner) = tokio::join!(hold, crash);
        assert!(error.is_indeterminate() && !error.to_string().contains("verify"), "{error:?}");
        Self { address, broker, error, owner }
    }

    async fn end(&self) -> Peer {
        Scripted::listen_on(self.address.clone()).accept(&Intro::with_deferrals(&self.address)).await
    }

    async fn expect_verify(&self, peer: &mut Peer) {
        assert_eq!(peer.next().await, Request::Verify { owner: self.owner, key: KEY.into() });
    }

    /// Ends the outage, reports a grant, and expects a release that is not deferred.
    async fn end_with_grant(&self) -> Peer {
        let mut peer = self.end().await;
        self.expect_verify(&mut peer).await;
        peer.grant(self.owner, 7, 0, KEY).await;
        assert_eq!(peer.next_release().await, 7);
        peer
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_is_released_without_its_minimum_within_one_lease() {
    for duration in [0, 20, 248] {
        let outage = Outage::start(None).await;
        sleep(secs(duration)).await;
        let mut peer = outage.end_with_grant().await;
        peer.released(7, KEY).await;
        peer.quiet_for(secs(2)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_cleanup_ends_after_one_lease() {
    let outage = Outage::start(None).await;
    sleep(secs(251)).await;
    outage.end().await.quiet_for(secs(2)).await;
}

#[tokio::test(start_paused = true)]
async fn a_release_that_misses_its_deadline_is_followed_by_another_verify() {
    let outage = Outage::start(None).await;
    drop(outage.end_with_grant().await);
    sleep(secs(6)).await;
    outage.end_with_grant().await;
}

#[tokio::test(start_paused = true)]
async fn every_key_of_a_set_is_released() {
    let outage = Outage::start(Some("archive")).await;
    sleep(secs(20)).await;
    let (mut peer, mut released) = (outage.end().await, Vec::new());
    while released.len() < 2 {
        match peer.next().await {
            Request::Verify { owner, key } => peer.grant(owner, 6 + u64::from(key == KEY), 0, &key).await,
            Request::Release { token, .. } => released.push(token),
            other => panic!("{other:?}"),
        }
    }
    assert!(released.contains(&6) && released.contains(&7), "{released:?}");
}

#[tokio::test(start_paused = true)]
async fn a_verify_cancels_the_cleanup_even_if_it_times_out() {
    let outage = Outage::start(None).await;
    assert!(outage.error.verify(secs(1)).await.unwrap_err().is_indeterminate());
    outage.end().await.quiet_for(secs(2)).await;
}

#[tokio::test(start_paused = true)]
async fn a_response_to_the_cleanup_does_not_release_a_verified_grant() {
    let outage = Outage::start(None).await;
    let mut peer = outage.end().await;
    outage.expect_verify(&mut peer).await;
    let (verdict, ()) = tokio::join!(outage.error.verify(secs(5)), async {
        outage.expect_verify(&mut peer).await;
        peer.grant(outage.owner, 7, 0, KEY).await;
        peer.grant(outage.owner, 7, 0, KEY).await;
    });
    assert!(matches!(verdict, Ok(Verdict::Held(_))), "{verdict:?}");
    peer.quiet_for(secs(2)).await;
}

#[tokio::test(start_paused = true)]
async fn a_verify_does_not_return_a_grant_that_is_being_released() {
    let outage = Outage::start(None).await;
    let mut peer = outage.end_with_grant().await;
    let (verdict, ()) = tokio::join!(outage.error.verify(secs(5)), async {
        outage.expect_verify(&mut peer).await;
        peer.grant(outage.owner, 7, 0, KEY).await;
    });
    assert!(matches!(verdict, Ok(Verdict::NotAcquired)), "{verdict:?}");
}

#[tokio::test(start_paused = true)]
async fn no_step_of_the_cleanup_delays_a_close() {
    for step in ["connect", "verify", "release"] {
        let outage = Outage::start(None).await;
        let _peer = match step {
            "connect" => None,
            "verify" => Some(outage.end().await),
            _ => Some(outage.end_with_grant().await),
        };
        sleep(millis(1500)).await;
        assert_took(timed(outage.broker.close()).await.1, secs(0));
    }
}
