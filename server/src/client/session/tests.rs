mod breaking;
mod primitives;
mod transfers;

use ticketing_engine::{Answer, ConnId, Request};
use ticketing_protocol::{Extensions, frame};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{advance, timeout};

use super::*;
use crate::client::input::FLOOD_PAUSE;
use crate::client::mailbox::UndeliveredGrant;
use crate::client::requests::Requests;
use crate::client::scratch::READ_BYTES;
use crate::config::ServerLimits;
use crate::status::Leader;
use crate::testing::{acquire, config, key, release, request, response, shared_with};

/// A session for which the test acts as both the client and the driver.
struct Fixture {
    client: DuplexStream,
    driver: mpsc::Receiver<Message>,
    mailbox: Arc<Mailbox>,
    shared: Arc<Shared>,
    stop: Option<oneshot::Sender<()>>,
    session: JoinHandle<()>,
}

const AMPLE_CAPACITY: usize = 1 << 20;

impl Fixture {
    fn start() -> Self {
        Self::with(AMPLE_CAPACITY, Extensions::NONE, |_| {})
    }

    /// `room` is the capacity of the stream between the session and the client.
    fn with(room: usize, extension: Extensions, change: impl Fn(&mut ServerLimits)) -> Self {
        let config = config();
        let mut limits = config.limits;
        change(&mut limits);
        let (shared, driver) = shared_with(&config, limits);
        let (client, server) = duplex(room);
        let mailbox = Arc::new(Mailbox::new(ConnId(1), extension));
        let session = Session::new(server, Arc::clone(&mailbox), Arc::clone(&shared), "me:1".to_owned());
        let (stop, stopped) = oneshot::channel();
        let stopping = async {
            if stopped.await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        let session = tokio::spawn(session.run(Vec::new(), stopping));
        Self { client, driver, mailbox, shared, stop: Some(stop), session }
    }

    async fn send(&mut self, bytes: &[u8]) {
        self.client.write_all(bytes).await.unwrap();
        settle().await;
    }

    /// Reads exactly these bytes.
    #[track_caller]
    fn expect<'a>(&'a mut self, bytes: &'a [u8]) -> impl Future<Output = ()> + 'a {
        let caller = std::panic::Location::caller();
        async move {
            let mut got = vec![0; bytes.len()];
            self.client.read_exact(&mut got).await.unwrap();
            let (got, bytes) = (String::from_utf8_lossy(&got), String::from_utf8_lossy(bytes));
            assert_eq!(got, bytes, "{caller}");
        }
    }

    /// Expects exactly these bytes, followed by EOF.
    async fn expect_end(mut self, bytes: &[u8]) -> mpsc::Receiver<Message> {
        let mut got = Vec::new();
        self.client.read_to_end(&mut got).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&got), String::from_utf8_lossy(bytes));
        drop(self.client);
        self.session.await.unwrap();
        self.driver
    }

    async fn requests(&mut self) -> Requests {
        let message = self.driver.recv().await.unwrap();
        let Message::Requests(mailbox, requests) = message else { panic!("{message:?}") };
        assert!(Arc::ptr_eq(&mailbox, &self.mailbox));
        requests
    }

    /// Acts as the driver: receives the half-close and marks the connection as settled.
    async fn settle_half_closed(&mut self) {
        let message = self.driver.recv().await.unwrap();
        let Message::HalfClosed(mailbox) = message else { panic!("{message:?}") };
        mailbox.settled().into_iter().for_each(std::task::Waker::wake);
    }

    /// Acts as the driver: adds the responses and finishes the batch.
    fn respond(&self, answers: &[Answer<'_>]) -> Vec<UndeliveredGrant> {
        let mut open = self.mailbox.writer(None);
        let lost = answers.iter().filter_map(|&answer| open.push(answer).err()).collect();
        let wakers = [open.done(), self.mailbox.served()];
        wakers.into_iter().flatten().for_each(std::task::Waker::wake);
        lost
    }
}

/// Lets the session run without advancing the clock.
async fn settle() {
    for _ in 0..8 {
        tokio::task::yield_now().await;
    }
}

fn granted(token: u64) -> Answer<'static> {
    Answer::Granted { token, owner: token, ends_ms: 10_000, share: None, key: b"k" }
}

fn granted_frame(token: u64) -> Vec<u8> {
    response(Response::Granted { token, owner: token, key: key("k") })
}

#[tokio::test(start_paused = true)]
async fn requests_from_one_read_are_batched() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    fixture.send(&[acquire(1, 0, "k"), b"\n\n".to_vec(), release(9, "k")].concat()).await;
    let requests = fixture.requests().await;
    let seen = requests.iter(false).collect::<Vec<_>>();
    assert!(matches!(seen[0], Request::Acquire { wait_secs: 0, lease_secs: 10, owner: 1, key: b"k", .. }));
    assert_eq!(seen[1], Request::Release { token: 9, key: b"k" });
    fixture.respond(&[granted(1), Answer::NotHeld { token: 9, key: b"k" }]);
    fixture.expect(&granted_frame(1)).await;
    fixture.expect(&response(Response::NotHeld { token: 9, key: key("k") })).await;
}

#[tokio::test(start_paused = true)]
async fn a_second_batch_waits_until_the_first_is_done() {
    let mut fixture = Fixture::start();
    fixture.send(&acquire(1, 0, "k")).await;
    fixture.requests().await;
    fixture.send(&acquire(2, 0, "k")).await;
    advance(Duration::from_secs(1)).await;
    assert!(fixture.driver.try_recv().is_err(), "the first batch is still at the driver");
    fixture.respond(&[granted(1)]);
    assert_eq!(fixture.requests().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn frame_times_out_five_seconds_after_its_first_byte() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    let start = Instant::now();
    for byte in &acquire(1, 0, "key")[..4] {
        fixture.send(&[*byte]).await;
        advance(Duration::from_millis(1_249)).await;
    }
    assert!(!fixture.session.is_finished());
    fixture.expect_end(b"Eframe_timeout\n").await;
    assert_eq!(start.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn frame_timeout_restarts_for_each_frame() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    let frame = release(1, "k");
    let (head, tail) = frame.split_at(3);
    fixture.send(head).await;
    advance(Duration::from_secs(4)).await;
    let start = Instant::now();
    fixture.send(&[tail, head].concat()).await;
    fixture.requests().await;
    fixture.respond(&[Answer::Released { token: 1, key: b"k" }]);
    fixture
        .expect_end(
            &[&response(Response::Released { token: 1, key: key("k") })[..], b"Eframe_timeout\n"].concat(),
        )
        .await;
    assert_eq!(start.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_quiet_connection_stays_open_and_keep_alives_are_ignored() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    for _ in 0..100 {
        fixture.send(b"\n\n\n").await;
        advance(Duration::from_secs(60)).await;
    }
    let mut nothing = [0];
    let read = timeout(Duration::from_secs(3600), fixture.client.read(&mut nothing)).await;
    assert!(read.is_err(), "an idle server sends nothing");
    assert!(fixture.driver.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn server_sends_keep_alives_while_a_request_is_pending() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    advance(Duration::from_secs(100)).await;
    let start = Instant::now();
    fixture.send(&acquire(1, 60, "k")).await;
    fixture.requests().await;
    fixture.respond(&[]);
    for seconds in [2, 4, 6] {
        fixture.expect(b"\n").await;
        assert_eq!(start.elapsed().as_secs(), seconds);
    }
    // Further requests do not reset the keep-alive timer.
    advance(Duration::from_secs(1)).await;
    fixture.send(&acquire(2, 60, "k")).await;
    fixture.requests().await;
    fixture.respond(&[]);
    fixture.expect(b"\n").await;
    assert_eq!(start.elapsed().as_secs(), 8);
    // A response resets it.
    advance(Duration::from_secs(1)).await;
    fixture.respond(&[granted(1)]);
    fixture.expect(&granted_frame(1)).await;
    fixture.expect(b"\n").await;
    assert_eq!(start.elapsed().as_secs(), 11);
    fixture.respond(&[granted(2)]);
    fixture.expect(&granted_frame(2)).await;
    let mut nothing = [0];
    assert!(timeout(Duration::from_secs(60), fixture.client.read(&mut nothing)).await.is_err());
}

/// As when a forked child holds the socket of a dead process open.
#[tokio::test(start_paused = true)]
async fn waiting_client_is_disconnected_when_its_keep_alives_stop() {
    let (one, keep_alive) = (|owner| acquire(owner, 250, "k"), || b"\n".to_vec());
    for reads in [
        vec![[one(1), keep_alive()].concat()],
        vec![one(1), keep_alive()],
        vec![one(1), [keep_alive(), one(2)].concat()],
        vec![[one(1), keep_alive(), one(2)].concat()],
    ] {
        let mut fixture = Fixture::start();
        fixture.expect(b"Lme:1\n").await;
        for read in reads {
            fixture.send(&read).await;
            if read.len() > 1 {
                fixture.requests().await;
                fixture.respond(&[]);
            }
        }
        let start = Instant::now();
        assert!(matches!(fixture.driver.recv().await, Some(Message::Closed(ConnId(1)))));
        assert_eq!(start.elapsed().as_secs(), 10);
        assert_eq!(fixture.shared.counters.silent.get(), 1);
        fixture.session.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_client_with_keep_alives_stays_connected() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    fixture.send(&[acquire(1, 250, "k"), b"\n".to_vec()].concat()).await;
    fixture.requests().await;
    fixture.respond(&[]);
    for _ in 0..30 {
        advance(Duration::from_millis(9_900)).await;
        fixture.send(b"\n").await;
        assert!(!fixture.session.is_finished());
    }
}

#[tokio::test(start_paused = true)]
async fn silence_is_allowed_without_prior_keep_alives_or_pending_requests() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    // Keep-alives without a pending request serve other purposes, and do not enable monitoring.
    fixture.send(b"\n").await;
    fixture.send(b"\n\n").await;
    fixture.send(&[b"\n".to_vec(), acquire(1, 250, "k")].concat()).await;
    fixture.requests().await;
    fixture.respond(&[]);
    advance(Duration::from_secs(250)).await;
    settle().await;
    assert!(!fixture.session.is_finished(), "the client never sent a keep-alive while waiting");

    fixture.send(b"\n").await;
    advance(Duration::from_secs(9)).await;
    fixture.respond(&[granted(1)]);
    advance(Duration::from_secs(3600)).await;
    settle().await;
    assert!(!fixture.session.is_finished(), "no request is pending");
    assert!(fixture.driver.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn silence_does_not_count_while_reading_is_paused() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    fixture.send(&[acquire(1, 250, "k"), b"\n".to_vec()].concat()).await;
    fixture.requests().await;
    // The batch is still at the driver.
    advance(Duration::from_secs(60)).await;
    settle().await;
    assert!(!fixture.session.is_finished());
    fixture.respond(&[]);
    let start = Instant::now();
    assert!(matches!(fixture.driver.recv().await, Some(Message::Closed(ConnId(1)))));
    assert_eq!(start.elapsed().as_secs(), 10);
}

#[tokio::test(start_paused = true)]
async fn responses_to_earlier_frames_precede_a_protocol_error() {
    for (bad, reason) in [
        (&b"x"[..], "bad_op"),
        (&request(frame::Request::Cancel { owner: 1, key: key("k") }), "bad_op"),
        (b"A\0\0\0\0\0\0\0\0\0\0k\n", "bad_lease"),
        (b"R\0\0\0\0\0\0\0\0two words\n", "bad_key"),
        (&[b'R'; 193], "line_too_long"),
    ] {
        let mut fixture = Fixture::start();
        fixture.expect(b"Lme:1\n").await;
        fixture.send(&[&acquire(1, 0, "k"), bad, &acquire(2, 0, "k")].concat()).await;
        assert_eq!(fixture.requests().await.len(), 1, "requests after the invalid frame are ignored");
        fixture.respond(&[granted(1)]);
        let end = [granted_frame(1), format!("E{reason}\n").into()].concat();
        let mut driver = fixture.expect_end(&end).await;
        assert!(matches!(driver.recv().await, Some(Message::Closed(ConnId(1)))));
        assert!(driver.recv().await.is_none(), "the grant may have arrived: it stays held");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_before_a_half_close_are_served() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    fixture.send(&[acquire(1, 0, "k"), acquire(2, 60, "k")].concat()).await;
    fixture.client.shutdown().await.unwrap();
    assert_eq!(fixture.requests().await.len(), 2);
    assert!(fixture.driver.try_recv().is_err(), "the close waits for earlier requests");
    fixture.respond(&[granted(1)]);
    let start = Instant::now();
    fixture.settle_half_closed().await;
    let mut driver = fixture.expect_end(&granted_frame(1)).await;
    assert!(start.elapsed() < Duration::from_secs(2));
    assert!(matches!(driver.recv().await, Some(Message::Closed(ConnId(1)))));
    assert!(driver.recv().await.is_none());
}

/// With a log, the driver finishes a batch long before its responses are ready.
#[tokio::test(start_paused = true)]
async fn closing_session_waits_for_decided_requests_to_commit() {
    let bad_frame: (&[u8], &[u8]) = (b"?", b"Ebad_op\n");
    for (last, reason) in [bad_frame, (b"", b"")] {
        let mut fixture = Fixture::start();
        fixture.expect(b"Lme:1\n").await;
        fixture.send(&[&acquire(1, 0, "k"), last].concat()).await;
        if last.is_empty() {
            fixture.client.shutdown().await.unwrap();
        }
        fixture.requests().await;
        fixture.respond(&[]);
        let message = fixture.driver.recv().await.unwrap();
        let Message::HalfClosed(mailbox) = message else { panic!("{message:?}") };
        advance(Duration::from_secs(1)).await;
        settle().await;
        assert!(fixture.driver.try_recv().is_err(), "the session waits for the commit");
        fixture.respond(&[granted(1)]);
        mailbox.settled().into_iter().for_each(std::task::Waker::wake);
        fixture.expect_end(&[&granted_frame(1), reason].concat()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_log_does_not_block_a_close() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    fixture.send(&[&acquire(1, 0, "k"), &b"?"[..]].concat()).await;
    fixture.requests().await;
    fixture.respond(&[]);
    let start = Instant::now();
    fixture.expect_end(b"Ebad_op\n").await;
    assert_eq!(start.elapsed(), SETTLE_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn stalled_driver_does_not_block_a_close() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    fixture.send(&[&acquire(1, 0, "k"), &b"?"[..]].concat()).await;
    fixture.requests().await;
    let (start, mailbox) = (Instant::now(), Arc::clone(&fixture.mailbox));
    fixture.expect_end(b"Ebad_op\n").await;
    assert_eq!(start.elapsed(), SETTLE_TIMEOUT);
    let late = mailbox.writer(None).push(granted(7));
    assert_eq!(
        late,
        Err(UndeliveredGrant { token: 7, key: b"k"[..].into() }),
        "a grant after the close is undelivered"
    );
}

#[tokio::test(start_paused = true)]
async fn unsent_grants_are_returned_on_disconnect() {
    // Room for two grants and one more byte.
    let room = b"Lme:1\n".len() + 2 * granted_frame(1).len() + 1;
    let mut fixture = Fixture::with(room, Extensions::NONE, |_| {});
    fixture.send(&acquire(1, 0, "k")).await;
    fixture.requests().await;
    fixture.respond(&[1, 2, 3, 4, 5].map(granted));
    settle().await;
    drop(fixture.client);
    let messages = [fixture.driver.recv().await, fixture.driver.recv().await];
    assert!(matches!(messages[0], Some(Message::Closed(ConnId(1)))));
    let Some(Message::Undelivered(lost)) = &messages[1] else { panic!("{messages:?}") };
    // One byte of the third grant was sent.
    assert_eq!(lost.iter().map(|grant| grant.token).collect::<Vec<_>>(), [4, 5]);
}

#[tokio::test(start_paused = true)]
async fn client_that_does_not_read_is_paused_and_then_disconnected() {
    let mut fixture = Fixture::with(40, Extensions::FIRST, |limits| limits.unread_output = 100);
    fixture.send(&acquire(1, 0, "k")).await;
    fixture.requests().await;
    // 27 bytes each: one frame and part of the next are sent, and the rest exceeds the limit.
    fixture.respond(&[1, 2, 3, 4, 5, 6].map(granted));
    fixture.send(&acquire(2, 0, "k")).await;
    let start = Instant::now();
    advance(Duration::from_millis(4_900)).await;
    assert!(fixture.driver.try_recv().is_err(), "reading is paused");
    assert_eq!(fixture.shared.counters.output_pauses.get(), 1);
    assert!(matches!(fixture.driver.recv().await, Some(Message::Closed(_))));
    assert_eq!(start.elapsed().as_secs(), 5);
    let Some(Message::Undelivered(lost)) = fixture.driver.recv().await else { panic!("grants were lost") };
    assert_eq!(lost.iter().map(|grant| grant.token).collect::<Vec<_>>(), [3, 4, 5, 6]);
    // A client that resumes reading gets complete frames, then the reason.
    let frames = [1, 2].map(|token| {
        response(Response::GrantedUntil { token, owner: token, ends_ms: 10_000, key: key("k") })
    });
    fixture.expect_end(&[b"Lme:1\n", &frames.concat()[..], b"Eoverloaded\n"].concat()).await;
}

#[tokio::test(start_paused = true)]
async fn slow_reader_stays_connected() {
    let mut fixture = Fixture::with(40, Extensions::NONE, |limits| limits.unread_output = 100);
    fixture.send(&acquire(1, 0, "k")).await;
    fixture.requests().await;
    fixture.respond(&(1..20).map(granted).collect::<Vec<_>>());
    fixture.expect(b"Lme:1\n").await;
    for token in 1..20 {
        advance(Duration::from_secs(3)).await;
        fixture.expect(&granted_frame(token)).await;
    }
    fixture.send(&release(1, "k")).await;
    assert_eq!(fixture.requests().await.len(), 1, "reading resumes below the limit");
}

#[tokio::test(start_paused = true)]
async fn back_pressure_is_not_a_stalled_frame() {
    for completes in [true, false] {
        let mut fixture = Fixture::with(40, Extensions::NONE, |limits| limits.unread_output = 100);
        fixture.expect(b"Lme:1\n").await;
        let frame = release(1, "k");
        let (head, tail) = frame.split_at(3);
        fixture.send(&[&acquire(1, 0, "k"), head].concat()).await;
        fixture.requests().await;
        fixture.respond(&(1..20).map(granted).collect::<Vec<_>>());
        for token in 1..20 {
            if token < 10 {
                advance(Duration::from_secs(3)).await;
            }
            fixture.expect(&granted_frame(token)).await;
        }
        settle().await;
        let start = Instant::now();
        if completes {
            advance(Duration::from_millis(4_900)).await;
            fixture.send(tail).await;
            assert_eq!(fixture.requests().await.len(), 1);
        } else {
            fixture.expect_end(b"Eframe_timeout\n").await;
            assert_eq!(start.elapsed().as_secs(), 5);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn keep_alive_flood_is_throttled() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    let flood = vec![b'\n'; 10 * READ_BYTES];
    fixture.send(&[&flood[..], &acquire(1, 0, "k")].concat()).await;
    let start = Instant::now();
    assert_eq!(fixture.requests().await.len(), 1);
    assert!(start.elapsed() >= 9 * FLOOD_PAUSE, "{:?}", start.elapsed());
    assert!(start.elapsed() <= Duration::from_millis(50), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn reading_pauses_at_the_in_flight_limit() {
    let mut fixture =
        Fixture::with(AMPLE_CAPACITY, Extensions::FIRST, |limits| limits.engine.in_flight_per_connection = 2);
    fixture.expect(b"Lme:1\n").await;
    let place = request(frame::Request::Place { owner: 1, key: key("k") });
    fixture.send(&[&place[..], &place].concat()).await;
    fixture.requests().await;
    // No responses yet, as in a cluster before the commit.
    fixture.respond(&[]);
    fixture.send(&place).await;
    advance(Duration::from_secs(1)).await;
    assert!(fixture.driver.try_recv().is_err());
    assert_eq!(fixture.shared.counters.in_flight_pauses.get(), 1);
    fixture.respond(&[Answer::Place { owner: 1, place: 0, waiters: 0, key: b"k" }]);
    assert_eq!(fixture.requests().await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn shutdown_notifies_the_client() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    fixture.stop.take().unwrap().send(()).unwrap();
    fixture.expect_end(b"Eshutting_down\n").await;
}

#[tokio::test(start_paused = true)]
async fn driver_can_close_a_connection() {
    let mut fixture = Fixture::start();
    fixture.send(&[acquire(1, 0, "k"), acquire(2, 0, "k")].concat()).await;
    fixture.requests().await;
    fixture.respond(&[granted(1), Answer::CloseUnknown]);
    fixture.expect_end(&[b"Lme:1\n", &granted_frame(1)[..]].concat()).await;

    let mut fixture = Fixture::start();
    fixture.send(&acquire(1, 0, "k")).await;
    fixture.requests().await;
    let (operation, reason) = (ticketing_engine::Operation::Verify, Rejection::QuotaExceeded);
    fixture.respond(&[Answer::Rejected { operation, reason, id: 1, key: b"k" }, granted(1)]);
    fixture.expect_end(&[b"Lme:1\n", &granted_frame(1)[..], b"Eoverloaded\n"].concat()).await;
}

#[tokio::test(start_paused = true)]
async fn input_after_an_error_is_discarded_for_a_bounded_time() {
    let mut fixture = Fixture::with(1 << 16, Extensions::NONE, |_| {});
    fixture.expect(b"Lme:1\n").await;
    // Without a line feed: one frame that is far too long.
    fixture.send(&vec![b'A'; 10 << 20]).await;
    fixture.expect(b"Eline_too_long\n").await;
    let start = Instant::now();
    fixture.session.await.unwrap();
    assert_eq!(start.elapsed(), LINGER, "the server closes after the linger timeout");
}

#[tokio::test(start_paused = true)]
async fn client_is_notified_of_leader_changes_and_cluster_loss() {
    let mut fixture = Fixture::start();
    fixture.expect(b"Lme:1\n").await;
    let lead = |leader| fixture.shared.status.send_modify(|status| status.leader = leader);
    lead(Leader::Remote("other:1".into()));
    settle().await;
    lead(Leader::Remote("other:1".into()));
    settle().await;
    lead(Leader::Unknown);
    settle().await;
    lead(Leader::Local);
    fixture.expect(b"Lother:1\nL\nLme:1\n").await;
    fixture.shared.status.send_modify(|status| status.domain = None);
    fixture.expect(b"Enot_active\n").await;
}
