//! Who is connected, who leads, and where the next request goes.
//!
//! Changes are rare and take a lock; what every request needs is worked out at
//! the change and published as one [`Route`], which requests only read.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ticketing_protocol::Extensions;
use tokio::sync::{Notify, watch};

use super::cluster_matcher::{ClusterMatcher, settle};
use super::connection::{Connection, ConnectionStatus};
use super::diagnosis::{explanation, refusal};
use super::hints::{Hint, is_wanted, unknown_leader};
use super::leader::{candidates, has_address, leadership, leads};
use crate::connection::{Command, SessionHandle};
use crate::connection_error::{At, ConnectionError, chain};
use crate::session::{LeaderNotice, Leadership};

/// How far the life of a broker has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// It serves.
    Open,
    /// No acquire begins any more; releases still go out.
    Draining,
    /// Sessions end.
    Stopping,
    /// No task is left.
    Done,
}

/// Where requests go now.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) phase: Phase,
    /// Sessions that may be asked, by turns.
    handles: Vec<Arc<SessionHandle>>,
    /// Whether those are known to lead.
    pub(crate) leads: bool,
    /// Every connection fails for an error of configuration; this is one.
    pub(crate) refusal: Option<Arc<At<ConnectionError>>>,
    /// The best explanation of why there is no session to ask.
    pub(crate) error: Option<Arc<At<ConnectionError>>>,
}

impl Route {
    /// A session to ask.
    pub(crate) fn pick(&self, turn: usize) -> Option<&Arc<SessionHandle>> {
        self.pick_except(turn, None)
    }

    /// A session to ask, but not this one.
    pub(crate) fn pick_except(
        &self,
        turn: usize,
        not: Option<&Arc<SessionHandle>>,
    ) -> Option<&Arc<SessionHandle>> {
        let handles = self.handles.len();
        let mut turns = (0..handles).filter_map(|step| self.handles.get((turn % handles + step) % handles));
        turns.find(|handle| not.is_none_or(|not| !Arc::ptr_eq(handle, not)))
    }
}

#[derive(Debug)]
struct State {
    phase: Phase,
    /// Those that were configured, in their order, then those that servers named.
    connections: Vec<Connection>,
    next_id: usize,
    matcher: ClusterMatcher,
    only_configured: bool,
    /// Nobody dials them yet.
    hints: Vec<Hint>,
    notices: u64,
    /// The leader that was named last, whoever said so.
    leader: Option<Box<str>>,
    error: Option<Arc<At<ConnectionError>>>,
}

#[derive(Debug)]
pub(crate) struct Directory {
    state: Mutex<State>,
    route: watch::Sender<Route>,
    hinted: Notify,
}

impl Directory {
    /// With `only_configured` no other address is ever dialled.
    pub(crate) fn new(addresses: impl IntoIterator<Item = Arc<str>>, only_configured: bool) -> Self {
        let connections = addresses.into_iter().enumerate();
        let connections = connections.map(|(id, address)| Connection::new(id, address, false));
        let connections = connections.collect::<Vec<_>>();
        let state = State {
            phase: Phase::Open,
            next_id: connections.len(),
            connections,
            matcher: ClusterMatcher::default(),
            only_configured,
            hints: Vec::new(),
            notices: 0,
            leader: None,
            error: None,
        };
        let route = watch::Sender::new(state.route());
        Self { state: Mutex::new(state), route, hinted: Notify::new() }
    }

    /// Where requests go now. Held for a moment only.
    pub(crate) fn route(&self) -> watch::Ref<'_, Route> {
        self.route.borrow()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Route> {
        self.route.subscribe()
    }

    /// A session is open. Gives back who leads, as far as it concerns that session;
    /// `None`: the broker has stopped, and the session must end.
    pub(crate) fn opened(
        &self,
        handle: &Arc<SessionHandle>,
        notice: Option<LeaderNotice>,
    ) -> Option<Leadership> {
        let mut state = self.lock();
        if state.phase >= Phase::Stopping {
            return None;
        }
        let connection = state.connection(handle.connection)?;
        let is_known =
            connection.server_info.replace(handle.server_info.clone()).as_ref() == Some(&handle.server_info);
        connection.handle = Some(Arc::clone(handle));
        connection.error = None;
        let said_before = connection.notice.take().filter(|_| is_known);
        match (notice, said_before) {
            // To say the same again is no news: an old leader that was left would
            // come back as the latest one.
            (Some(notice), Some(before)) if notice == before.0 => connection.notice = Some(before),
            (Some(notice), _) => self.hear(&mut state, handle.connection, notice),
            (None, _) => {}
        }
        self.publish(&mut state, Some(handle.connection))
    }

    /// A server said who leads. Gives back what that is for its own session, once all
    /// know of it.
    pub(crate) fn heard(&self, handle: &SessionHandle, notice: LeaderNotice) -> Leadership {
        let mut state = self.lock();
        self.hear(&mut state, handle.connection, notice);
        self.publish(&mut state, Some(handle.connection)).unwrap_or_default()
    }

    /// What a session is to know now about who leads.
    pub(crate) fn told(&self, handle: &SessionHandle) -> Option<Leadership> {
        self.lock().connection(handle.connection).map(|connection| connection.told)
    }

    /// A session is over.
    pub(crate) fn lost(&self, handle: &SessionHandle, why: &Arc<At<ConnectionError>>) {
        self.failed(handle.connection, why);
    }

    /// A session is over, or could not be opened.
    pub(crate) fn failed(&self, connection: usize, why: &Arc<At<ConnectionError>>) {
        let mut state = self.lock();
        if let Some(connection) = state.connection(connection) {
            connection.handle = None;
            connection.error = Some(Arc::clone(why));
        }
        if !matches!(why.what, ConnectionError::Retired) {
            state.error = Some(Arc::clone(why));
        }
        self.publish(&mut state, None);
    }

    /// It takes long to open a session. Only where nothing else explains that there
    /// is none: what went wrong before says more.
    pub(crate) fn slow(&self, connection: usize, why: &Arc<At<ConnectionError>>) {
        let mut state = self.lock();
        if let Some(connection) = state.connection(connection) {
            connection.error.get_or_insert_with(|| Arc::clone(why));
        }
        state.error.get_or_insert_with(|| Arc::clone(why));
        self.publish(&mut state, None);
    }

    /// Goes on to a later phase, and tells every session what that means for it.
    pub(crate) fn advance(&self, phase: Phase) {
        let mut state = self.lock();
        if state.phase >= phase {
            return;
        }
        state.phase = phase;
        self.publish(&mut state, None);
        for handle in state.connections.iter().filter_map(|connection| connection.handle.as_ref()) {
            // A session that is just ending needs no notice.
            let _ = match phase {
                Phase::Open | Phase::Done => Ok(()),
                Phase::Draining => handle.send(Command::Drain),
                Phase::Stopping => handle.send(Command::Stop),
            };
        }
    }

    pub(crate) fn statuses(&self) -> Vec<ConnectionStatus> {
        let state = self.lock();
        let status = |connection: &Connection| {
            let server_info = connection.handle.as_ref().map(|handle| &handle.server_info);
            ConnectionStatus {
                address: connection.address.as_ref().to_owned(),
                open: server_info.is_some(),
                domain: server_info.and_then(|server_info| server_info.domain),
                node: server_info.and_then(|server_info| server_info.node),
                leads: leads(&state.connections, connection),
                extension: server_info
                    .is_some_and(|server_info| server_info.extensions.has(Extensions::FIRST)),
                last_error: connection.error.as_ref().map(|error| chain(error.as_ref())),
            }
        };
        state.connections.iter().map(status).collect()
    }

    /// Notified when a server names the one behind this connection as the new leader, while
    /// there is no session with it: it lives, so there is no reason to wait any longer.
    pub(crate) fn redial(&self, connection: usize) -> Option<Arc<Notify>> {
        self.lock().connection(connection).map(|connection| Arc::clone(&connection.redial))
    }

    /// Waits until a server names one that is not known, and must be dialled.
    pub(crate) async fn hint(&self) -> Hint {
        loop {
            let hint = self.lock().hints.pop();
            match hint {
                Some(hint) => return hint,
                None => self.hinted.notified().await,
            }
        }
    }

    /// Lets go of a connection that is closed, if it is of no use any more. Gives back
    /// whether it was let go of.
    pub(crate) fn forget(&self, connection: usize) -> bool {
        let mut state = self.lock();
        let State { connections, .. } = &mut *state;
        let of_no_use = |one: &Connection| one.id == connection && !is_wanted(connections, one);
        let Some(index) = connections.iter().position(of_no_use) else { return false };
        connections.remove(index);
        // There is room for another one.
        self.publish(&mut state, None);
        true
    }

    fn hear(&self, state: &mut State, connection: usize, notice: LeaderNotice) {
        if state.heard(connection, notice)
            && let Some(leader) = &state.leader
        {
            let named = state.connections.iter().filter(|connection| has_address(connection, leader));
            named.filter(|one| one.handle.is_none()).for_each(|one| one.redial.notify_waiters());
        }
    }

    /// Lets everybody know what has changed: callers by the new route, then the sessions.
    /// One of them is not told, but given what it is to know.
    fn publish(&self, state: &mut State, but: Option<usize>) -> Option<Leadership> {
        state.matcher = settle(&mut state.connections);
        while state.follow() {
            self.hinted.notify_one();
        }
        self.route.send_replace(state.route());
        let all = &state.connections;
        let news = all.iter().map(|one| (leadership(all, one), is_wanted(all, one))).collect::<Vec<_>>();
        let mut own = None;
        for (connection, (leadership, is_wanted)) in state.connections.iter_mut().zip(news) {
            let is_unreported = std::mem::replace(&mut connection.told, leadership) != leadership;
            let Some(handle) = &connection.handle else { continue };
            // A session that is just ending needs no notice.
            if but == Some(connection.id) {
                own = Some(leadership);
            } else if is_unreported {
                let _ = handle.send(Command::Leadership(leadership));
            }
            if !is_wanted {
                let _ = handle.send(Command::Retire);
            }
        }
        own
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // Nothing in here panics half way through a change.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn connection(&mut self, id: usize) -> Option<&mut Connection> {
        self.connections.iter_mut().find(|connection| connection.id == id)
    }

    /// Takes in a server that was named and is not known; tells whether there was one.
    fn follow(&mut self) -> bool {
        if self.only_configured || self.phase > Phase::Open {
            return false;
        }
        let Some((address, domain)) = unknown_leader(&self.connections) else { return false };
        let connection = self.next_id;
        self.next_id += 1;
        self.connections.push(Connection::new(connection, Arc::clone(&address.text), true));
        self.hints.push(Hint { connection, address, domain });
        true
    }

    /// Whether it names another leader than was named before.
    fn heard(&mut self, connection: usize, notice: LeaderNotice) -> bool {
        self.notices += 1;
        let (LeaderNotice::Leader(named) | LeaderNotice::Moved(named)) = &notice;
        let is_unreported = !named.is_empty() && self.leader.as_ref() != Some(named);
        if is_unreported {
            self.leader = Some(named.clone());
        }
        let at = self.notices;
        if let Some(connection) = self.connection(connection) {
            connection.notice = Some((notice, at));
        }
        is_unreported
    }

    fn route(&self) -> Route {
        let Self { phase, connections, only_configured, .. } = self;
        let (handles, leads) = match self.matcher {
            ClusterMatcher::Settled => candidates(connections, self.leader.as_deref()),
            ClusterMatcher::Unsettled | ClusterMatcher::Disputed(_) => (Vec::new(), false),
        };
        let refusal = match &self.matcher {
            ClusterMatcher::Disputed(why) => Some(Arc::clone(why)),
            ClusterMatcher::Settled | ClusterMatcher::Unsettled => refusal(connections),
        };
        let error = explanation(connections, *only_configured, self.error.as_ref());
        Route { phase: *phase, handles, leads, refusal, error }
    }
}
