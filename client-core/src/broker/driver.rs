//! The task that owns a socket. It feeds bytes, commands and the time to a [`Session`], which makes all
//! protocol decisions.
//!
//! Callers push to one queue and wake the task once per burst, and everything queued by then is sent in
//! one write. Reads come before writes, because a notice that the server is not the leader or is
//! shutting down lets unsent requests be rerouted.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ticketing_protocol::Extensions;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{mpsc, watch};
use tokio::time::Sleep;

use super::directory::Phase;
use super::shared::Shared;
use crate::connection::{Caller, Command, Readiness, SessionHandle, TcpSocket};
use crate::session::{Session, Urgency};
use crate::system::environment::ByteStream;
use crate::system::poller::Poller;
use crate::system::threads::WakeBatch;
use crate::types::connection_error::{At, ConnectionError};

/// Size of the read buffer.
const READ_BYTES: usize = 32 * 1024;

/// Maximum number of commands to process before checking the clock and the socket again.
const BATCH: usize = 512;

/// Deadlines use a clock that runs during system suspend, but the runtime's timer does not. This bounds
/// how late the timer fires after a resume.
const MAX_SLEEP: Duration = Duration::from_secs(15);

/// A socket whose bytes count as sent once it accepts them.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Whether a failed write may have sent some bytes.
    const FAILED_WRITE_MAY_LEAK: bool;

    /// Registers the socket with the current runtime.
    fn move_here(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Registers the socket with an event loop's poller instead of its runtime.
    fn lend(&mut self, _: &Arc<Poller>, _: &Arc<Readiness>) -> io::Result<()> {
        Ok(())
    }

    /// Whether input has arrived, even if the runtime has not noticed it yet.
    fn has_input(&self) -> bool {
        false
    }
}

impl Socket for TcpSocket {
    const FAILED_WRITE_MAY_LEAK: bool = false;

    fn move_here(&mut self) -> io::Result<()> {
        Self::move_here(self)
    }

    fn lend(&mut self, poller: &Arc<Poller>, readiness: &Arc<Readiness>) -> io::Result<()> {
        Self::lend(self, poller, readiness)
    }

    fn has_input(&self) -> bool {
        Self::has_input(self)
    }
}

impl Socket for Box<dyn ByteStream> {
    const FAILED_WRITE_MAY_LEAK: bool = false;
}

impl Socket for tokio_rustls::client::TlsStream<TcpSocket> {
    // It encrypts and sends within one call, and reports only the failure.
    const FAILED_WRITE_MAY_LEAK: bool = true;

    fn move_here(&mut self) -> io::Result<()> {
        self.get_mut().0.move_here()
    }

    fn lend(&mut self, poller: &Arc<Poller>, readiness: &Arc<Readiness>) -> io::Result<()> {
        self.get_mut().0.lend(poller, readiness)
    }

    fn has_input(&self) -> bool {
        self.get_ref().0.has_input()
    }
}

/// Drives one session until it closes, completes every pending request, and resolves to the reason.
/// Requests are also completed on drop, as happens at runtime shutdown.
pub(crate) struct Driver<S> {
    socket: S,
    session: Session<Caller>,
    queue: mpsc::UnboundedReceiver<Command>,
    /// Commands that have left the queue, but have not been applied.
    batch: Vec<Command>,
    incoming: Box<[u8]>,
    handle: Arc<SessionHandle>,
    shared: Arc<Shared>,
    /// Close the session once it is idle.
    retiring: bool,
    /// Encrypted bytes may still be buffered in the stream.
    unflushed: bool,
    timer: Pin<Box<Sleep>>,
    /// The deadline that `timer` is set to.
    timer_at: u64,
    multi_threaded: bool,
    /// An event loop polls the session in its turns.
    is_lent: bool,
    /// Several requests were pending at the last read, so it may have woken several callers.
    had_concurrent_requests: bool,
    /// The pending write has been deferred once.
    write_deferred: bool,
    is_stalled: bool,
    is_silent: bool,
    is_in_outage: bool,
    /// The directory considers the session suspect.
    is_suspect: bool,
    silence: watch::Sender<bool>,
    finished: bool,
}

impl<S: Socket> Driver<S> {
    /// Takes over a socket after its handshake, processes the bytes already received, and registers the
    /// session. Returns `None` if the client has stopped.
    ///
    /// # Errors
    /// The server's first frames are fatal.
    pub(crate) fn open(
        socket: S,
        first: &[u8],
        handle: Arc<SessionHandle>,
        queue: mpsc::UnboundedReceiver<Command>,
        shared: Arc<Shared>,
    ) -> Result<Option<Self>, ConnectionError> {
        let now = shared.now();
        let mut session = Session::new(now, handle.server_info.extensions);
        if handle.server_info.wants_acks {
            session.acknowledge_notices();
        }
        session.read(now, first)?;
        let Some(leadership) = shared.directory.opened(&handle, session.take_notice()) else {
            return Ok(None);
        };
        session.set_leadership(now, leadership);
        if shared.directory.route().phase > Phase::Open {
            session.drain();
        }
        apply_announcements(&mut session, &handle, &shared);
        Ok(Some(Self {
            socket,
            session,
            queue,
            batch: Vec::new(),
            incoming: vec![0; READ_BYTES].into_boxed_slice(),
            handle,
            shared,
            retiring: false,
            unflushed: false,
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            timer_at: 0,
            multi_threaded: is_multi_threaded(),
            is_lent: false,
            had_concurrent_requests: false,
            write_deferred: false,
            is_stalled: false,
            is_silent: false,
            is_in_outage: false,
            is_suspect: false,
            silence: watch::Sender::new(false),
            finished: false,
        }))
    }

    /// Prepares to be polled on the current runtime. The timer stays on the client's.
    pub(super) fn move_here(&mut self) -> io::Result<()> {
        (self.multi_threaded, self.is_lent) = (is_multi_threaded(), false);
        self.socket.move_here()
    }

    /// Prepares to be polled in the turns of an event loop. The timer stays on the client's runtime.
    pub(super) fn lend(&mut self, poller: &Arc<Poller>, readiness: &Arc<Readiness>) -> io::Result<()> {
        self.socket.lend(poller, readiness).inspect(|()| self.is_lent = true)
    }

    /// Runs until no more progress is possible.
    fn drive(&mut self, cx: &mut Context<'_>) -> Result<(), ConnectionError> {
        loop {
            // Before the clock is read, so that no request gets a time from before its call, even if this thread stalls.
            let _ = self.queue.poll_recv_many(cx, &mut self.batch, BATCH);
            let now = self.shared.now();
            let mut progress = self.read(cx, now)?;
            // After the runtime was blocked, the timer can fire before the socket is reported as readable. That
            // report wakes this task again, and the input prevents a false timeout.
            if !progress && now >= self.timer_at && self.socket.has_input() {
                return Ok(());
            }
            progress |= self.apply_commands(now)?;
            if self.defer_write(cx) {
                return Ok(());
            }
            self.session.handle_timeout(now)?;
            self.report_health(now);
            progress |= self.write(cx, now)?;
            if self.retiring && self.session.is_idle() {
                return Err(ConnectionError::Retired);
            }
            if !progress && !self.poll_timer(cx) {
                return Ok(());
            }
        }
    }

    /// Whether no request is pending.
    pub(super) fn is_idle(&self) -> bool {
        self.session.is_idle()
    }

    /// Whether closing the session would make an acquire indeterminate.
    pub(super) fn is_irreplaceable(&self) -> bool {
        !self.handle.server_info.extensions.has(Extensions::PLACES) && self.session.awaits_acquire()
    }

    pub(super) const fn handle(&self) -> &Arc<SessionHandle> {
        &self.handle
    }

    /// Collects the rejections that arrive after the session has closed. Completes when the socket closes.
    pub(super) fn poll_late(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut buffer = ReadBuf::new(&mut self.incoming);
        let read = std::task::ready!(Pin::new(&mut self.socket).poll_read(cx, &mut buffer));
        let add = |owner, outcome| self.handle.late.add(owner, outcome, self.shared.quotas.max_pending());
        if read.is_err() || buffer.filled().is_empty() || !self.session.read_late(buffer.filled(), add) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Follows whether the session has left a probe unanswered.
    pub(super) fn watch_silence(&self) -> watch::Receiver<bool> {
        self.silence.subscribe()
    }

    fn report_health(&mut self, now: u64) {
        let (is_stalled, is_silent) = (self.session.is_stalled(now), self.session.is_silent());
        self.handle.set_stalled(is_stalled || is_silent);
        let outage_start = self.session.outage_start(now);
        match (std::mem::replace(&mut self.is_in_outage, outage_start.is_some()), outage_start) {
            (false, Some(start)) => self.handle.availability.lock().start_outage(start),
            (true, None) => self.handle.availability.lock().end_outage(now),
            (false, None) | (true, Some(_)) => {}
        }
        // The cause may affect the other connections too.
        if self.session.take_overdue() {
            self.shared.directory.probe(Urgency::Urgent);
        } else if is_stalled && !self.is_stalled {
            self.shared.directory.probe(Urgency::Routine);
        }
        if is_silent != self.is_silent {
            self.silence.send_replace(is_silent);
        }
        if is_silent && !std::mem::replace(&mut self.is_suspect, true) {
            self.shared.directory.set_suspect(&self.handle, true);
        }
        (self.is_stalled, self.is_silent) = (is_stalled, is_silent);
    }

    /// Defers a write once, so that tasks woken by the last read can add their requests to it. On a
    /// single-threaded runtime they have already run. On a multi-threaded one, each request would
    /// otherwise find this task asleep and be written alone, at the cost of two wake-ups.
    ///
    /// Deferring wakes an idle worker thread, so the request of a single caller is written at once.
    fn defer_write(&mut self, cx: &mut Context<'_>) -> bool {
        let has_other_callers = self.had_concurrent_requests || self.session.has_concurrent_requests();
        self.write_deferred =
            self.multi_threaded && has_other_callers && !self.write_deferred && self.session.has_unsent();
        if self.write_deferred {
            cx.waker().wake_by_ref();
        }
        self.write_deferred
    }

    /// Closes the stream gracefully.
    pub(super) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // The stream is finished whether or not this succeeds.
        Pin::new(&mut self.socket).poll_shutdown(cx).map(drop)
    }

    fn read(&mut self, cx: &mut Context<'_>, now: u64) -> Result<bool, ConnectionError> {
        let mut buffer = ReadBuf::new(&mut self.incoming);
        match Pin::new(&mut self.socket).poll_read(cx, &mut buffer) {
            Poll::Pending => return Ok(false),
            // EOF without TLS `close_notify`, which is normal when the server was killed.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(ConnectionError::Closed);
            }
            Poll::Ready(Err(error)) => return Err(ConnectionError::Io(error)),
            Poll::Ready(Ok(())) if buffer.filled().is_empty() => return Err(ConnectionError::Closed),
            Poll::Ready(Ok(())) => {}
        }
        self.had_concurrent_requests = self.session.has_concurrent_requests();
        let wake_batch = WakeBatch::begin();
        let read = self.session.read(now, buffer.filled());
        drop(wake_batch);
        if let Some(notice) = self.session.take_notice() {
            // Update the route before unsent requests are returned for rerouting.
            self.session.set_leadership(now, self.shared.directory.on_notice(&self.handle, notice));
        }
        if std::mem::take(&mut self.is_suspect) {
            self.handle.set_stalled(false);
            self.shared.directory.set_suspect(&self.handle, false);
        }
        apply_announcements(&mut self.session, &self.handle, &self.shared);
        read.map(|()| true)
    }

    fn apply_commands(&mut self, now: u64) -> Result<bool, ConnectionError> {
        if self.batch.is_empty() {
            return Ok(false);
        }
        // A single busy caller is faster on the connection that is still in the CPU's cache.
        if !self.is_lent || self.batch.len() > 1 {
            self.shared.rotation.end_batch();
        }
        let mut stop = false;
        for command in self.batch.drain(..) {
            match command {
                Command::Submit(request, caller) => self.session.submit(now, request, caller),
                Command::SubmitAll(requests) => {
                    requests
                        .into_iter()
                        .for_each(|(request, caller)| self.session.submit(now, request, caller));
                }
                Command::Abandon { owner, key } => self.session.abandon(owner, &key),
                Command::Withdraw { owner, key } => self.session.withdraw(owner, &key),
                Command::LeaderStatus(sent) => {
                    // The command may be stale if this session has since received a notice itself.
                    let latest = self.shared.directory.leadership_of(&self.handle).unwrap_or(sent);
                    self.session.set_leadership(now, latest);
                }
                Command::Probe(urgency) => self.session.probe(now, urgency),
                Command::Suspect => {
                    self.is_suspect = true;
                    self.session.probe(now, Urgency::Urgent);
                }
                Command::Retire => self.retiring = true,
                Command::Drain => self.session.drain(),
                Command::Stop => stop = true,
            }
        }
        if stop { Err(ConnectionError::Stopped) } else { Ok(true) }
    }

    fn write(&mut self, cx: &mut Context<'_>, now: u64) -> Result<bool, ConnectionError> {
        let mut progress = false;
        loop {
            let bytes = self.session.transmit(now);
            if bytes.is_empty() {
                break;
            }
            match Pin::new(&mut self.socket).poll_write(cx, bytes) {
                Poll::Pending => {
                    self.session.write_blocked(now);
                    return Ok(progress);
                }
                Poll::Ready(Ok(0)) => return Err(ConnectionError::Io(io::ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(taken)) => self.session.wrote(taken),
                Poll::Ready(Err(error)) => {
                    if S::FAILED_WRITE_MAY_LEAK {
                        self.session.maybe_wrote();
                    }
                    return Err(ConnectionError::Io(error));
                }
            }
            self.unflushed = true;
            progress = true;
        }
        if self.unflushed {
            match Pin::new(&mut self.socket).poll_flush(cx) {
                Poll::Pending => {
                    self.session.write_blocked(now);
                    return Ok(progress);
                }
                Poll::Ready(flushed) => flushed.map_err(ConnectionError::Io)?,
            }
            self.unflushed = false;
        }
        self.session.write_idle();
        Ok(progress)
    }

    /// Arms the timer for the session's next deadline and returns whether it has fired.
    ///
    /// Every request pushes the deadline back. An early timer costs an occasional spurious wake-up,
    /// whereas resetting it each time would add to the cost of every request.
    fn poll_timer(&mut self, cx: &mut Context<'_>) -> bool {
        let next = self.session.next_deadline();
        if next < self.timer_at || self.timer.is_elapsed() {
            let pause = Duration::from_nanos(next.saturating_sub(self.shared.now())).min(MAX_SLEEP);
            self.timer.as_mut().reset(self.shared.timers.after(pause));
            self.timer_at = next;
        }
        self.timer.as_mut().poll(cx).is_ready()
    }
}

fn is_multi_threaded() -> bool {
    Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread
}

/// Publishes a new member list, and ends the leases of the client's locks that were revoked.
fn apply_announcements(session: &mut Session<Caller>, handle: &SessionHandle, shared: &Shared) {
    if let Some(members) = session.take_members() {
        shared.directory.on_members(handle, members);
    }
    let revoked = session.take_revoked();
    // Another cluster's tokens can equal those of this client's tickets.
    if !revoked.is_empty() && !shared.directory.is_foreign(handle) {
        shared.held.revoke(revoked);
    }
}

impl<S> Driver<S> {
    /// Closes the session: removes it from the route first, then completes its requests.
    pub(super) fn finish(&mut self, what: ConnectionError) -> Arc<At<ConnectionError>> {
        self.finished = true;
        let why = Arc::new(At { address: Arc::clone(&self.handle.address), what });
        self.shared.directory.failed(self.handle.connection, &why);
        self.session.end(&why);
        self.queue.close();
        for command in self.batch.drain(..).chain(std::iter::from_fn(|| self.queue.try_recv().ok())) {
            command.return_unsent();
        }
        why
    }
}

impl<S: Socket> Future for Driver<S> {
    type Output = Arc<At<ConnectionError>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match self.drive(cx) {
            Ok(()) => Poll::Pending,
            Err(error) => Poll::Ready(self.finish(error)),
        }
    }
}

impl<S> Drop for Driver<S> {
    fn drop(&mut self) {
        if !self.finished {
            self.finish(ConnectionError::RuntimeShutdown);
        }
    }
}
