//! The candidates and observers of one election, and the history that they record.

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use ticketing::{CampaignOptions, ErrorKind, Leader, Leadership, TicketBroker};
use ticketing_chaos::{Cluster, Host, now};
use ticketing_history::{Call, Event, History, Nanos, Note, Op, Outcome, Returned};
use ticketing_test_support::wait_until;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::TIMEOUT;

const NAME: &str = "scheduler";

/// A leader is notified a fifth of this before its lease expires.
const LEASE_SECS: u8 = 4;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// What the participants have seen so far.
#[derive(Default)]
pub(super) struct State {
    history: History,
    /// The host and token of the candidate that considers itself the leader.
    pub(super) leader: Option<(Host, u64)>,
    /// The token of each term, in the order of the campaigns' returns.
    pub(super) tokens: Vec<u64>,
    /// The token of the latest term whose candidate knows that it has ended.
    pub(super) ended: u64,
    /// The number of terms that ended with a loss notice.
    pub(super) losses: usize,
    /// The latest result of each watch: a token, or 0.
    pub(super) watched: Vec<u64>,
}

/// A handle to the shared state.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<State>>);

pub(super) struct Participants {
    recorder: Recorder,
    stop: watch::Sender<bool>,
    /// The token of the leader that must pause.
    pause: watch::Sender<u64>,
    threads: Vec<JoinHandle<()>>,
}

impl Participants {
    /// Starts a client on each host. Each is a candidate, and also watches and polls the leader.
    pub(super) fn start(cluster: &Cluster, hosts: &[Host]) -> Self {
        let (recorder, stop, pause) = (Recorder::default(), watch::Sender::new(false), watch::Sender::new(0));
        recorder.state().watched = vec![0; hosts.len()];
        let start = |(index, &host): (usize, &Host)| {
            let (location, addresses) = (cluster.network().location(host), cluster.addresses());
            let (recorder, mut stop, pause) = (recorder.clone(), stop.subscribe(), pause.subscribe());
            std::thread::spawn(move || {
                location.enter();
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(async {
                    // A background thread would go on renewing while this one simulates a pause of the process.
                    let builder = TicketBroker::builder().threadless();
                    let broker =
                        builder.addresses(addresses.iter().map(ToString::to_string)).build().unwrap();
                    let observes = async {
                        tokio::join!(recorder.watch(&broker, host, index), recorder.poll(&broker, host))
                    };
                    let candidate = recorder.campaign(&broker, host, stop.clone(), pause);
                    tokio::join!(candidate, until_stopped(&mut stop, observes));
                    broker.close().await;
                });
            })
        };
        let threads = hosts.iter().enumerate().map(start).collect();
        Self { recorder, stop, pause, threads }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.recorder.state()
    }

    /// Blocks the thread that runs this leader and its client until a successor is elected.
    pub(super) fn pause(&self, token: u64) {
        self.pause.send_replace(token);
    }

    /// Adds a remark to the violation reports.
    pub(super) fn note(&self, text: String) {
        self.state().history.notes.push(Note { from: now(), to: now(), event: Event::Remark { text } });
    }

    /// Makes the leader resign, stops all participants, and returns their final state and history.
    pub(super) fn finish(self) -> (State, History) {
        self.stop.send_replace(true);
        for thread in self.threads {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
        let mut state = std::mem::take(&mut *self.recorder.state());
        let history = std::mem::take(&mut state.history);
        (state, history)
    }
}

/// Returns `None` if the test stops first.
async fn until_stopped<T>(stop: &mut watch::Receiver<bool>, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        _ = stop.wait_for(|&stop| stop) => None,
        result = work => Some(result),
    }
}

impl Recorder {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Records an invocation. `call` gets the request's ID, which is returned.
    fn invoke(&self, host: Host, call: impl FnOnce(u64) -> Call) -> usize {
        let ops = &mut self.state().history.ops;
        let (id, process, key) = (ops.len() as u64, host.0 as u64, NAME.to_owned());
        ops.push(Op { id, process, sent: None, key, call: call(id), invoked: now(), returned: None });
        ops.len() - 1
    }

    fn end(&self, op: usize, at: Nanos, outcome: Outcome) {
        self.state().history.ops[op].returned = Some(Returned { at, outcome });
    }

    /// Campaigns in a loop. A term lasts in the history until the candidate receives the loss notice or
    /// pauses, so the checker reports a successor that is elected before that.
    async fn campaign(
        &self,
        broker: &TicketBroker,
        host: Host,
        mut stop: watch::Receiver<bool>,
        mut pause: watch::Receiver<u64>,
    ) {
        let options = CampaignOptions::default().with_lease(Duration::from_secs(LEASE_SECS.into()));
        loop {
            let op = self.invoke(host, |id| Call::campaign(u32::MAX, LEASE_SECS, id));
            let value = op.to_string();
            let leadership = match until_stopped(&mut stop, broker.campaign_with(NAME, &value, options)).await
            {
                Some(Ok(leadership)) => leadership,
                // A server that is not the leader responds with `busy`, which only the caller may retry.
                Some(Err(error)) if error.kind() == ErrorKind::Busy => {
                    self.end(op, now(), Outcome::Abandoned);
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                Some(Err(error)) => panic!("the campaign on {host:?} failed: {error}"),
                None => return,
            };
            let (elected, token) = (now(), leadership.token());
            self.state().leader = Some((host, token));
            self.state().tokens.push(token);

            let lost_at = until_stopped(&mut stop, self.lead(&leadership, &mut pause)).await;
            self.end(op, elected, Outcome::grant(token, lost_at.unwrap_or_else(now), None));
            self.state().leader.take_if(|(_, leader)| *leader == token);
            self.state().ended = token;
            if lost_at.is_some() {
                self.state().losses += 1;
                // It reports the loss again if the lease has expired.
                let _ = leadership.resign().await;
                continue;
            }
            let op = self.invoke(host, |_| Call::Release { token });
            let outcome = leadership
                .into_ticket()
                .release()
                .await
                .map_or(Outcome::Indeterminate, |()| Outcome::Released);
            return self.end(op, now(), outcome);
        }
    }

    /// Returns the time of the loss notice, or the start of a pause that outlasted the term.
    async fn lead(&self, leadership: &Leadership, pause: &mut watch::Receiver<u64>) -> Nanos {
        let token = leadership.token();
        tokio::select! {
            _ = leadership.lost() => return now(),
            _ = pause.wait_for(|&paused| paused == token) => {}
        }
        let paused_at = now();
        wait_until("a successor to the paused leader", TIMEOUT, || self.state().tokens.last() > Some(&token));
        // The client's tasks have not run since the pause.
        assert!(leadership.monitor().is_lost(), "a resumed leader considers itself elected");
        leadership.lost().await;
        paused_at
    }

    async fn watch(&self, broker: &TicketBroker, host: Host, index: usize) {
        let mut watch = broker.watch(NAME);
        loop {
            let op = self.invoke(host, |_| Call::Observe);
            let leader =
                watch.next().await.unwrap_or_else(|error| panic!("the watch on {host:?} failed: {error}"));
            self.state().watched[index] = leader.as_ref().map_or(0, |leader| leader.token);
            self.end(op, now(), observed(leader));
        }
    }

    async fn poll(&self, broker: &TicketBroker, host: Host) {
        loop {
            let op = self.invoke(host, |_| Call::Observe);
            let outcome = match broker.leader(NAME).await {
                Ok(leader) => observed(leader),
                Err(error) if error.kind() == ErrorKind::NotConnected => Outcome::Indeterminate,
                Err(error) => panic!("the query on {host:?} failed: {error}"),
            };
            self.end(op, now(), outcome);
            sleep(RETRY_DELAY).await;
        }
    }
}

fn observed(leader: Option<Leader>) -> Outcome {
    let (token, value) = leader.map_or((0, 0), |leader| (leader.token, leader.value.parse().unwrap()));
    Outcome::Observed { token, value }
}
