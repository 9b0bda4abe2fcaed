//! One client connection, from its first frame to its end.
//!
//! A session owns the socket. It reads frames and hands them to the driver,
//! batch by batch, and writes what the driver puts into the connection's
//! [`Mailbox`]: everything of a turn in one write. It is one future that is polled
//! when bytes come, when the socket takes more, when the driver has something,
//! or when a deadline is over; an idle session holds no buffer.

use std::future::poll_fn;
use std::mem;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ticketing_protocol::Reason;
use ticketing_protocol::limits::PENDING_KEEP_ALIVE;
use tokio::io::ReadBuf;
use tokio::time::{Instant, Sleep, sleep_until, timeout_at};

use crate::client::backlog::Backlog;
use crate::client::closing::{Ending, LINGER, lingering_close};
use crate::client::input::Input;
use crate::client::liveness::Liveness;
use crate::client::mailbox::{Mailbox, Message, State};
use crate::client::notices::{Change, Notices};
use crate::client::output::{Output, Transport};
use crate::client::requests::Owed;
use crate::client::scratch::SCRATCH;
use crate::shared::Shared;

/// How long a client may leave too much output unread before it is given up.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a connection that ends waits for what was decided to be committed: most of
/// [`LINGER`], of which the rest is for the reason.
const SETTLING: Duration = Duration::from_millis(1_500);

/// One client connection.
pub(crate) struct Session<S> {
    stream: S,
    mailbox: Arc<Mailbox>,
    shared: Arc<Shared>,
    notices: Notices,
    input: Input,
    output: Output,
    backlog: Backlog,
    paused: Paused,
    /// When a byte last left, or the first request in flight came.
    quiet_since: Instant,
    /// Whether the client lives, while it waits.
    liveness: Liveness,
    stage: Stage,
    alarm: Option<Pin<Box<Sleep>>>,
}

/// Why the client is not read on for now.
#[derive(Default)]
struct Paused {
    /// Since when it has left too much output unread.
    output_since: Option<Instant>,
    /// It has too many requests in flight.
    in_flight: bool,
}

/// How far a session is. It only goes forward, each time from what it knows to be done:
///
/// ```text
/// Open ─▶ Draining ─▶ HalfClosed ─▶ finish()
///   └────────┴── nothing is left to wait for, or the time for it is over
/// ```
#[derive(Clone, Copy)]
enum Stage {
    /// The client is read and answered.
    Open,
    /// Nothing more is read since then. The driver has what came before.
    Draining(Ending, Instant),
    /// The driver knows that nothing more comes, and tells when all that it has decided is committed.
    HalfClosed(Ending, Instant),
}

impl Stage {
    const fn ending(self) -> Option<(Ending, Instant)> {
        match self {
            Self::Open => None,
            Self::Draining(ending, since) | Self::HalfClosed(ending, since) => Some((ending, since)),
        }
    }
}

/// What a session cannot do while it is polled.
enum Step {
    HandOver,
    HalfClose,
    /// Tell the client what this server is now.
    Announce,
    Finish(Ending),
}

impl<S: Transport> Session<S> {
    /// A session that begins now, of a client that knows this server as
    /// `own_address`: its first frame tells who leads.
    pub(crate) fn new(stream: S, mailbox: Arc<Mailbox>, shared: Arc<Shared>, own_address: String) -> Self {
        let notices = Notices::new(&shared, mailbox.extensions(), own_address);
        let mut output = Output::default();
        output.say(notices.frame());
        Self {
            stream,
            input: Input::new(mailbox.extensions()),
            backlog: Backlog::new(Arc::clone(&shared.counters)),
            mailbox,
            shared,
            notices,
            output,
            paused: Paused::default(),
            quiet_since: Instant::now(),
            liveness: Liveness::default(),
            stage: Stage::Open,
            alarm: None,
        }
    }

    /// Serves the connection until it ends. `pipelined` was read before;
    /// `stopping` completes when the server ends all connections.
    #[allow(clippy::manual_async_fn, reason = "an async fn would store the session twice")]
    pub(crate) fn run(
        mut self,
        pipelined: Vec<u8>,
        stopping: impl Future<Output = ()>,
    ) -> impl Future<Output = ()> {
        async move {
            self.take_in(&pipelined, false, Instant::now());
            drop(pipelined);
            let mut stopping = pin!(stopping);
            let ending = loop {
                let step = {
                    let mut changes = self.notices.changes.clone();
                    let mut changed = pin!(changes.changed());
                    poll_fn(|cx| match self.poll(cx, stopping.as_mut()) {
                        Poll::Pending => changed.as_mut().poll(cx).map(|_| Step::Announce),
                        step => step,
                    })
                    .await
                };
                match step {
                    Step::Announce => self.announce(),
                    Step::HandOver if self.hand_over().await => {}
                    Step::HalfClose if self.half_close().await => {}
                    Step::HandOver | Step::HalfClose => break Ending::Broken,
                    Step::Finish(ending) => break ending,
                }
            };
            self.finish(ending).await;
        }
    }

    /// Tells the client what has changed.
    fn announce(&mut self) {
        match self.notices.update(&self.shared, Instant::now()) {
            Change::None => {}
            Change::Leader => self.output.say(self.notices.frame()),
            Change::Domain => self.drain(Ending::Because(Reason::NotActive)),
        }
    }

    /// Gives what was read to the driver; false: there is no driver any more.
    async fn hand_over(&mut self) -> bool {
        let requests = mem::take(&mut self.input.requests);
        if self.notices.take_acks(&requests) {
            return true;
        }
        self.shared.counters.requests.add(requests.len() as u64);
        let before = self.mailbox.hand_over(requests.owed());
        if before == Owed::default() {
            self.quiet_since = Instant::now();
        }
        self.shared.driver.send(Message::Requests(Arc::clone(&self.mailbox), requests)).await.is_ok()
    }

    /// From now on nothing is read.
    fn drain(&mut self, ending: Ending) {
        self.input.end();
        if matches!(self.stage, Stage::Open) {
            self.stage = Stage::Draining(ending, Instant::now());
        }
    }

    /// Lets the driver know that nothing more will come; false: there is no driver any more.
    async fn half_close(&mut self) -> bool {
        if let Some((ending, since)) = self.stage.ending() {
            self.stage = Stage::HalfClosed(ending, since);
        }
        self.shared.driver.send(Message::HalfClosed(Arc::clone(&self.mailbox))).await.is_ok()
    }

    fn poll(&mut self, cx: &mut Context<'_>, stopping: Pin<&mut impl Future<Output = ()>>) -> Poll<Step> {
        if matches!(self.stage, Stage::Open) && stopping.poll(cx).is_ready() {
            self.drain(Ending::Because(Reason::ShuttingDown));
        }
        if !self.input.requests.is_empty() {
            return Poll::Ready(Step::HandOver);
        }

        let Ok(state) = self.write(cx) else {
            return Poll::Ready(Step::Finish(Ending::Broken));
        };
        if let Some(ending) = state.ending {
            return Poll::Ready(Step::Finish(ending));
        }
        if let (Some((ending, _)), false) = (self.stage.ending(), state.busy) {
            if state.settled || state.owed == Owed::default() || ending == Ending::Broken {
                return Poll::Ready(Step::Finish(ending));
            }
            if matches!(self.stage, Stage::Draining(..)) {
                return Poll::Ready(Step::HalfClose);
            }
        }

        let now = Instant::now();
        let reading = self.may_read(&state, now);
        if reading && self.read(cx, state.owed != Owed::default(), now).is_ready() {
            if !self.input.requests.is_empty() {
                return Poll::Ready(Step::HandOver);
            }
            // There may be more, after the others have had their turn.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.poll_deadlines(cx, &state, reading, now)
    }

    /// Takes answers and writes them, as much as the socket takes.
    fn write(&mut self, cx: &mut Context<'_>) -> std::io::Result<State> {
        loop {
            let state = self.mailbox.take(self.output.frames(), cx.waker());
            while !self.output.is_empty() {
                if self.output.poll_write(&mut self.stream, cx)?.is_pending() {
                    return Ok(state);
                }
                self.quiet_since = Instant::now();
            }
            if state.queued == 0 {
                self.output.flush(&mut self.stream, cx)?;
                return Ok(state);
            }
        }
    }

    /// Whether more may be read now; keeps count of why not.
    fn may_read(&mut self, state: &State, now: Instant) -> bool {
        let (limits, counters) = (&self.shared.limits, &self.shared.counters);
        let has_room = self.backlog.update(limits, state.owed, self.output.frames().len() + state.queued);
        let unread = self.output.rest().len() + state.queued;
        let full = unread > if has_room { limits.unread_output } else { 0 };
        if !full {
            self.paused.output_since = None;
        } else if self.paused.output_since.is_none() {
            self.paused.output_since = Some(now);
            counters.output_pauses.add(1);
        }
        let crowded = !has_room || state.owed.others >= limits.engine.in_flight_per_connection;
        if crowded && !self.paused.in_flight {
            counters.in_flight_pauses.add(1);
        }
        self.paused.in_flight = crowded;

        let muted = self.input.muted_until().is_some_and(|until| now < until);
        let reading = matches!(self.stage, Stage::Open) && !state.busy && !full && !crowded && !muted;
        self.input.set_reading(reading, now);
        reading
    }

    /// `pending`: an answer is owed to the client.
    fn read(&mut self, cx: &mut Context<'_>, pending: bool, now: Instant) -> Poll<()> {
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buffer = ReadBuf::new(&mut scratch[..self.backlog.read_bytes()]);
            match ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer)) {
                Ok(()) if buffer.filled().is_empty() => self.drain(Ending::Quiet),
                Ok(()) => self.take_in(buffer.filled(), pending, now),
                Err(_) => self.drain(Ending::Broken),
            }
            Poll::Ready(())
        })
    }

    fn take_in(&mut self, bytes: &[u8], pending: bool, now: Instant) {
        match self.input.take(bytes, self.shared.clock.now(), now) {
            Ok(signs) => {
                let is_asked = pending || self.input.requests.owed() != Owed::default();
                self.liveness.heard(signs.in_front && pending || signs.behind && is_asked);
            }
            Err(malformed) => self.drain(Ending::Because(malformed.reason())),
        }
    }

    /// Does what is due, and sees to it that the session is polled when the next thing is.
    fn poll_deadlines(
        &mut self,
        cx: &mut Context<'_>,
        state: &State,
        reading: bool,
        mut now: Instant,
    ) -> Poll<Step> {
        let pending = state.owed != Owed::default();
        loop {
            let mut next: Option<Instant> = None;
            let mut due = |deadline: Instant| {
                next = Some(next.map_or(deadline, |next| next.min(deadline)));
                deadline <= now
            };

            // The driver and the log have had their time.
            if let Some((ending, since)) = self.stage.ending()
                && due(since + SETTLING)
            {
                return Poll::Ready(Step::Finish(ending));
            }
            if !state.busy
                && let Some(deadline) = self.notices.release_sender(now)
            {
                due(deadline);
            }
            if let Some(since) = self.paused.output_since
                && due(since.max(self.quiet_since) + STALL_TIMEOUT)
            {
                return Poll::Ready(Step::Finish(Ending::Unread));
            }
            if let Some(deadline) = self.input.frame_deadline()
                && reading
                && due(deadline)
            {
                return Poll::Ready(Step::Finish(Ending::Because(Reason::FrameTimeout)));
            }
            if let Some(until) = self.input.muted_until()
                && due(until)
            {
                self.input.unmute();
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            if let Some(next_look) = self.liveness.look(now, pending && reading) {
                if self.liveness.is_gone() {
                    self.shared.counters.silent.add(1);
                    return Poll::Ready(Step::Finish(Ending::Broken));
                }
                due(next_look);
            }
            if pending && self.output.is_empty() && due(self.quiet_since + PENDING_KEEP_ALIVE) {
                self.quiet_since = now;
                if self.output.keep_alive(&mut self.stream, cx).is_err() {
                    return Poll::Ready(Step::Finish(Ending::Broken));
                }
                continue;
            }

            let Some(next) = next else { return Poll::Pending };
            let alarm = self.alarm.get_or_insert_with(|| Box::pin(sleep_until(next)));
            // An alarm that is set too early costs one look; setting it anew each time costs more.
            if next < alarm.deadline() || alarm.is_elapsed() {
                alarm.as_mut().reset(next);
            }
            ready!(alarm.as_mut().poll(cx));
            now = Instant::now();
        }
    }

    /// Tells the driver, lets the last bytes leave, and gives back what never left.
    async fn finish(&mut self, ending: Ending) {
        self.notices.stop_sending();
        self.mailbox.close(self.output.frames());
        if self.mailbox.keeper().is_none() {
            // Without a driver the server itself is ending.
            let _ = self.shared.driver.send(Message::Closed(self.mailbox.id)).await;
        }

        let reason = match ending {
            Ending::Quiet | Ending::Broken => None,
            Ending::Because(reason) => Some(reason),
            Ending::Unread => {
                self.give_back(false).await;
                Some(Reason::Overloaded)
            }
        };
        if let Some(reason) = reason {
            self.shared.counters.errors(reason).add(1);
            self.output.say_why(reason);
        }

        if ending != Ending::Broken {
            let since = self.stage.ending().map_or_else(Instant::now, |(_, since)| since);
            let closing = async {
                self.write_all().await?;
                lingering_close(&mut self.stream).await
            };
            // Who does not read in this time goes without.
            let _ = timeout_at(since + LINGER, closing).await;
        }
        self.give_back(true).await;
    }

    async fn write_all(&mut self) -> std::io::Result<()> {
        while !self.output.is_empty() {
            poll_fn(|cx| self.output.poll_write(&mut self.stream, cx)).await?;
        }
        Ok(())
    }

    /// Throws away what never left. A grant of which a byte may have left stays: the client may
    /// hold it. With the `last` of it, a connection whose places outlive it has ended.
    async fn give_back(&mut self, last: bool) {
        let undelivered = self.output.cut(self.mailbox.extensions());
        let message = match self.mailbox.keeper() {
            Some(id) if last => Message::Parted(id, undelivered),
            _ if undelivered.is_empty() => return,
            Some(id) => Message::Unclaimed(id, undelivered),
            None => Message::Undelivered(undelivered),
        };
        let _ = self.shared.driver.send(message).await;
    }
}

#[cfg(test)]
mod tests;
