//! A session's part in a leadership transfer.

use super::*;

const ACK: &[u8] = b"C\0\0\0\0\0\0\0\0L\n";

impl Fixture {
    async fn connected(extensions: Extensions) -> Self {
        let mut fixture = Self::with(AMPLE_CAPACITY, extensions, |_| {});
        fixture.expect(b"Lme:1\n").await;
        fixture
    }

    async fn set_leader(&self, leader: Leader) {
        self.shared.status.send_modify(|status| status.leader = leader);
        settle().await;
    }

    fn is_drained(&self) -> bool {
        self.shared.senders.is_empty()
    }
}

fn leaving() -> Leader {
    Leader::Leaving("next:1".into())
}

#[tokio::test(start_paused = true)]
async fn a_transfer_waits_until_the_driver_has_every_request_before_the_acknowledgement() {
    let mut fixture = Fixture::connected(Extensions::PLACES).await;
    fixture.set_leader(leaving()).await;
    fixture.expect(b"Lnext:1\n").await;
    fixture.send(ACK).await;
    assert!(!fixture.is_drained(), "that acknowledges the first notice");
    assert!(fixture.driver.try_recv().is_err(), "an acknowledgement is not a request");

    fixture.send(&[&acquire(1, 30, "k")[..], ACK].concat()).await;
    assert!(matches!(fixture.driver.try_recv(), Ok(Message::Requests(..))));
    assert!(!fixture.is_drained(), "the driver has not handled the acquire");
    fixture.mailbox.served().into_iter().for_each(std::task::Waker::wake);
    settle().await;
    assert!(fixture.is_drained());

    fixture.set_leader(Leader::Local).await;
    fixture.expect(b"Lme:1\n").await;
    assert!(!fixture.is_drained(), "the transfer was aborted");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_respond_delays_a_transfer_for_a_bounded_time() {
    for (first, millis) in [(ACK, 600), (&b"\n"[..], 200)] {
        let mut fixture = Fixture::connected(Extensions::PLACES).await;
        fixture.send(first).await;
        fixture.set_leader(leaving()).await;
        advance(Duration::from_millis(millis - 1)).await;
        settle().await;
        assert!(!fixture.is_drained());
        advance(Duration::from_millis(2)).await;
        settle().await;
        assert!(fixture.is_drained());
    }
}

#[tokio::test(start_paused = true)]
async fn notices_depend_on_what_the_client_supports() {
    let cases: [(_, &[u8], &[u8]); 3] = [
        (Extensions::FIRST, b"\n", b"L\nLother:1\n"),
        (Extensions::PLACES, b"\n", b"Lnext:1\nLother:1\n"),
        (Extensions::PLACES, ACK, b"Lnext:1\nL\nLother:1\n"),
    ];
    for (extensions, first, expected) in cases {
        let mut fixture = Fixture::connected(extensions).await;
        fixture.send(first).await;
        assert_eq!(fixture.is_drained(), extensions == Extensions::FIRST);
        for leader in [leaving(), Leader::Unknown, Leader::Remote("other:1".into())] {
            fixture.set_leader(leader).await;
        }
        fixture.expect(expected).await;
    }
}
