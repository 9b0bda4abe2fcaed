//! The leader notices (`L` frames) of one session, and their part in a leadership transfer.
//!
//! A client with extension 2 is notified of the successor before the transfer starts, and holds
//! back new requests. Its acknowledgement follows every request that it sent earlier, so once that
//! arrives, no acquire can reach this server too late. Other clients are notified only after the
//! transfer.

use std::time::Duration;

use ticketing_engine::Request;
use ticketing_protocol::Extensions;
use ticketing_protocol::frame::Response;
use ticketing_protocol::handshake::{ACK_KEY, Domain};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::client::requests::Requests;
use crate::handover::Sender;
use crate::shared::Shared;
use crate::status::{Leader, Status};

/// How long a transfer waits for an acknowledgement. Acquires that do not wait give up after one second
/// without a leader, so one stalled client must not hold up the transfer for that long.
const ACK_TIMEOUT: Duration = Duration::from_millis(600);

/// How long a transfer waits for requests in flight from a client that does not acknowledge.
const SILENT_TIMEOUT: Duration = Duration::from_millis(200);

/// The leader notices that a client has received.
pub(super) struct Notices {
    pub(super) changes: watch::Receiver<Status>,
    /// The fencing domain of the greeting.
    domain: Option<Domain>,
    leader: Leader,
    /// The address at which the client knows this server.
    own_address: Box<str>,
    has_places: bool,
    /// Whether the client acknowledges notices; its first request shows that.
    acknowledges: Option<bool>,
    unacknowledged: u32,
    /// Held from naming this server as the leader until the client has stopped sending to it.
    sender: Option<Sender>,
    /// When the client counts as having stopped, if it has been notified of a successor.
    deadline: Option<Instant>,
}

impl Notices {
    pub(super) fn new(shared: &Shared, extensions: Extensions, own_address: String) -> Self {
        let has_places = extensions.has(Extensions::PLACES);
        // Counted before the status is read, or a transfer could begin in between and miss this session.
        let sender = has_places.then(|| shared.senders.add());
        let mut changes = shared.status.subscribe();
        let Status { domain, leader, .. } = changes.borrow_and_update().clone();
        let leader = visible(leader, has_places);
        Self {
            changes,
            domain,
            sender: sender.filter(|_| leader == Leader::Local),
            leader,
            own_address: own_address.into(),
            has_places,
            acknowledges: (!has_places).then_some(false),
            unacknowledged: 1,
            deadline: None,
        }
    }

    /// The latest notice.
    pub(super) fn frame(&self) -> Response<'_> {
        Response::Leader { address: self.leader.address(&self.own_address) }
    }

    /// Reads the server's status and returns what the session must do about it.
    pub(super) fn update(&mut self, shared: &Shared, now: Instant) -> Change {
        let sender = self.has_places.then(|| shared.senders.add());
        let Status { domain, leader, .. } = self.changes.borrow_and_update().clone();
        if domain != self.domain {
            return Change::Domain;
        }
        let leader = visible(leader, self.has_places);
        let acknowledges = self.acknowledges == Some(true);
        // Clients that do not acknowledge send acquires to any node that names no leader, only to get
        // `Busy`. While they still know the previous leader, they wait for the election instead.
        let hides_election = self.has_places
            && !acknowledges
            && matches!((&self.leader, &leader), (Leader::Remote(_), Leader::Unknown));
        if leader == self.leader || hides_election {
            return Change::None;
        }
        if leader == Leader::Local {
            (self.sender, self.deadline) = (sender, None);
        } else if self.sender.is_some() {
            self.deadline.get_or_insert(now + if acknowledges { ACK_TIMEOUT } else { SILENT_TIMEOUT });
        }
        self.leader = leader;
        self.unacknowledged = self.unacknowledged.saturating_add(1);
        Change::Leader
    }

    /// Counts the acknowledgements among these requests. Returns whether they hold nothing else.
    pub(super) fn take_acks(&mut self, requests: &Requests) -> bool {
        if self.acknowledges == Some(false) || self.unacknowledged == 0 {
            return false;
        }
        let is_ack = |request: &Request<'_>| matches!(request, Request::Cancel { owner: 0, key } if *key == ACK_KEY.as_bytes());
        let acks = requests.iter(true).filter(is_ack).count();
        self.acknowledges.get_or_insert(acks > 0);
        self.unacknowledged = self.unacknowledged.saturating_sub(u32::try_from(acks).unwrap_or(u32::MAX));
        acks == requests.len()
    }

    /// Lets a transfer proceed if the client has stopped sending. Call this only when the driver has handled
    /// every request read so far. Returns when to call again, unless the client sends something first.
    pub(super) fn release_sender(&mut self, now: Instant) -> Option<Instant> {
        if self.deadline? <= now || self.unacknowledged == 0 {
            self.stop_sending();
        }
        self.deadline
    }

    /// No further request of this client will be read.
    pub(super) fn stop_sending(&mut self) {
        (self.sender, self.deadline) = (None, None);
    }
}

/// What has changed for a client.
pub(super) enum Change {
    None,
    /// A new [notice](Notices::frame) must be sent.
    Leader,
    /// The fencing domain: the session must end.
    Domain,
}

/// The leader as a client sees it: only one that can keep its queue positions moves ahead of a transfer.
fn visible(leader: Leader, has_places: bool) -> Leader {
    match leader {
        Leader::Leaving(successor) if has_places => Leader::Remote(successor),
        Leader::Leaving(_) => Leader::Local,
        Leader::Local | Leader::Remote(_) | Leader::Unknown => leader,
    }
}
