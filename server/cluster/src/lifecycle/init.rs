//! Cluster initialization. It runs once, on an explicit command, and requires a running process for
//! every member.
//!
//! 1. Each process is queried for its state. All must be uninitialized, or belong to the lost
//!    cluster that is being replaced. No running cluster may be waiting for one of them to rejoin.
//! 2. Each process receives the new cluster ID and the list of founders. Founders are identified by
//!    incarnation, so a process that has restarted since step 1 rejects the request.
//! 3. When all have accepted, the first founder initializes Raft.
//!
//! A forced initialization also accepts survivors: nodes of a cluster whose majority is unreachable. Each
//! of them must confirm that it sees no quorum before any node is changed.

pub(crate) mod error;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use ticketing_peer::{ClusterId, Peer, PeerIdentity};
use tokio::time::{Instant, sleep};

use crate::lifecycle::init::error::InitError;
use crate::storage::identity::random;
use crate::transport::hello::hello;
use crate::types::calls::{Form, Founder, Hello, decode, encode, kind};
use crate::types::raft::Member;
use crate::types::slots::{Slot, Slots};
use crate::types::timing::Timing;
use crate::types::tokens::{MAX_TOKEN_FLOOR, wall_clock_token};

/// Timeout of one initialization call. It exceeds the timeouts on the receiving side.
const TIMEOUT: Duration = Duration::from_secs(20);

/// When unreachable members are first reported, and how often from then on. Members that start together need no report.
const REPORT_DELAY: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

/// Parameters of a cluster initialization.
#[derive(Clone, Debug)]
pub struct Init {
    /// All members.
    pub slots: Slots,
    /// The peer transport configuration.
    pub peer: ticketing_peer::Config,
    /// Tokens start above this value or at the wall clock, whichever is higher.
    pub token_floor: u64,
    /// Whether to replace a cluster that is permanently lost.
    pub new_identity: bool,
    /// Seconds for which the new cluster grants no locks. Use the longest lease that a client of
    /// the previous cluster may still hold, or 0 if there is none.
    /// [`RESTART_GRACE_SECS`](crate::RESTART_GRACE_SECS) is always sufficient.
    pub restart_grace_secs: u8,
    /// How long to wait for every member to become reachable.
    pub wait: Duration,
}

/// The process that responded at a member's address.
struct Candidate {
    name: String,
    peer: Peer,
    member: Member,
    hello: Hello,
    /// It has confirmed that it can abandon its cluster.
    is_survivor: bool,
}

impl Init {
    /// Initializes the cluster and returns its ID.
    ///
    /// # Errors
    /// [`InitError`]. Processes that had already accepted abort after 30 seconds.
    pub async fn run(&self) -> Result<ClusterId, InitError> {
        let candidates = self.find().await?;
        if !self.new_identity {
            self.validate(&candidates)?;
            try_join_all(candidates.iter().map(Candidate::confirm_unused)).await?;
        }
        self.initialize(&candidates).await
    }

    /// Runs `operation`, and meanwhile calls `report` at intervals for every member that is unreachable.
    pub async fn reporting_unreachable<T>(
        &self,
        operation: impl Future<Output = T>,
        report: impl Fn(InitError),
    ) -> T {
        let reports = async {
            sleep(REPORT_DELAY).await;
            loop {
                let probes =
                    self.slots.iter().map(|(_, slot)| self.reach(slot, Instant::now())).collect::<Vec<_>>();
                join_all(probes).await.into_iter().filter_map(Result::err).for_each(&report);
                sleep(REPORT_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            outcome = operation => outcome,
            never = reports => never,
        }
    }

    /// As [`Self::run`] with `new_identity`, for a cluster whose majority is lost for good. `slots` names
    /// the survivors and the empty replacements, which may have new addresses. Survivors set their data
    /// aside, and tokens start above the highest one that they know.
    ///
    /// The caller must ensure that the lost nodes stay off, or they can form the old cluster again.
    ///
    /// # Errors
    /// [`InitError::Refused`], with nothing changed, if a survivor sees a quorum of its cluster.
    /// Otherwise as [`Self::run`].
    pub async fn force(&self) -> Result<ClusterId, InitError> {
        let mut candidates = self.find().await?;
        let members = candidates.iter_mut().filter(|candidate| candidate.hello.cluster != 0);
        try_join_all(members.map(Candidate::confirm_force)).await?;
        Self { new_identity: true, ..self.clone() }.initialize(&candidates).await
    }

    /// Whether `token_floor` or a member bounds the tokens of the previous cluster. Otherwise only the wall
    /// clock does. Changes nothing.
    ///
    /// # Errors
    /// [`InitError::Unreachable`] if a member does not respond.
    pub async fn has_token_floor(&self) -> Result<bool, InitError> {
        let has_record = |Candidate { hello, .. }: &Candidate| hello.token_floor > 0 || hello.cluster != 0;
        Ok(self.token_floor > 0 || self.find().await?.iter().any(has_record))
    }

    async fn initialize(&self, candidates: &[Candidate]) -> Result<ClusterId, InitError> {
        let identity = self.prepare(candidates).await?;
        if let Some(first) = candidates.first() {
            first.call(kind::BEGIN, Vec::new()).await?;
        }
        Ok(identity)
    }

    /// Queries the state of every member.
    async fn find(&self) -> Result<Vec<Candidate>, InitError> {
        let mut candidates = Vec::new();
        let deadline = Instant::now() + self.wait;
        for (slot, addresses @ Slot { name, peer: address, client }) in self.slots.iter() {
            let (peer, hello) = self.reach(addresses, deadline).await?;
            let member = Member::with_addresses(slot, address.clone(), client.clone());
            candidates.push(Candidate { name: name.clone(), peer, member, hello, is_survivor: false });
        }
        Ok(candidates)
    }

    /// Queries the state of one member, and retries until `deadline`.
    async fn reach(&self, slot: &Slot, deadline: Instant) -> Result<(Peer, Hello), InitError> {
        let config = Timing::widest().peer(self.peer.clone());
        let peer = Peer::new(slot.peer.as_str(), PeerIdentity::ANONYMOUS, PeerIdentity::ANONYMOUS, config);
        loop {
            match hello(&peer).await {
                Ok(hello) => return Ok((peer, hello)),
                Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(100)).await,
                Err(problem) => {
                    let (name, address, problem) =
                        (slot.name.clone(), slot.peer.clone(), problem.to_string());
                    return Err(InitError::Unreachable { name, address, problem });
                }
            }
        }
    }

    /// Makes the candidates founders of a new cluster, without starting it.
    async fn prepare(&self, candidates: &[Candidate]) -> Result<ClusterId, InitError> {
        let predecessor = self.validate(candidates)?;
        let form = self.form(candidates, predecessor)?;
        let mut candidates = candidates.iter();
        // The first process arbitrates between concurrent initializations: only the winner continues.
        if let Some(first) = candidates.next() {
            first.found(&form, self.restart_grace_secs).await?;
        }
        // In parallel, because each must write to disk and founders wait for a limited time.
        try_join_all(candidates.map(|candidate| candidate.found(&form, self.restart_grace_secs))).await?;
        Ok(ClusterId(form.cluster.to_be_bytes()))
    }

    /// Checks that the candidates can form a cluster. Returns the ID of the cluster that it replaces, or 0.
    fn validate(&self, candidates: &[Candidate]) -> Result<u128, InitError> {
        let names = self.slots.names();
        let mut predecessor = 0;
        for Candidate { name, hello, member, is_survivor, .. } in candidates {
            let name = name.clone();
            let identity = ClusterId(hello.cluster.to_be_bytes());
            if hello.slots != names {
                return Err(InitError::MemberListMismatch { name, theirs: hello.slots.join(", ") });
            }
            let Some(theirs) = hello.member.as_ref().filter(|theirs| theirs.slot == member.slot) else {
                return Err(InitError::WrongMember { name, address: member.peer.clone() });
            };
            if theirs != member {
                let (peer, client) = (theirs.peer.clone(), theirs.client.clone());
                return Err(InitError::OtherAddresses { name, peer, client });
            }
            match (hello.cluster, hello.quorum_lost || *is_survivor) {
                (0, _) if hello.previous_cluster != 0 && !self.new_identity => {
                    return Err(InitError::StateLost {
                        name,
                        identity: ClusterId(hello.previous_cluster.to_be_bytes()),
                    });
                }
                (0, _) => {}
                (_, false) => return Err(InitError::Exists { name, identity }),
                (_, true) if !self.new_identity => return Err(InitError::ClusterLost { identity }),
                (ended, true) if predecessor != 0 && predecessor != ended => {
                    let problem =
                        format!("it is in cluster {identity}, unlike the other nodes: check --cluster");
                    return Err(InitError::Refused { name, problem });
                }
                (ended, true) => predecessor = ended,
            }
        }
        Ok(predecessor)
    }

    fn form(&self, candidates: &[Candidate], predecessor: u128) -> Result<Form, InitError> {
        let cluster = random().map_err(InitError::Random)?.max(1);
        let founders = candidates.iter().map(|candidate| Founder {
            incarnation: candidate.hello.incarnation,
            member: candidate.member.clone(),
        });
        let floors = candidates.iter().map(|candidate| candidate.hello.token_floor);
        let floor = floors.chain([self.token_floor]).max().unwrap_or(0);
        if floor > MAX_TOKEN_FLOOR {
            return Err(InitError::TokenFloor(floor));
        }
        let first_token = wall_clock_token()?.max(floor.saturating_add(1));
        Ok(Form {
            cluster,
            first_token: if fault!(NewClusterReusesTokens) { 1 } else { first_token },
            founders: founders.collect(),
            predecessor,
            new_identity: self.new_identity,
            restart_grace_secs: None,
            is_forced: false,
        })
    }
}

impl Candidate {
    /// Checks that the process is not a member that has restarted and is about to rejoin its cluster.
    async fn confirm_unused(&self) -> Result<(), InitError> {
        let name = self.name.clone();
        // The flag is reserved, but part of the call's encoding.
        match decode::<Option<u128>>(&self.call(kind::EXPECTED_BY, encode(&false)).await?) {
            Ok(None) => Ok(()),
            Ok(Some(cluster)) => Err(InitError::Exists { name, identity: ClusterId(cluster.to_be_bytes()) }),
            Err(problem) => Err(InitError::Refused { name, problem }),
        }
    }

    async fn confirm_force(&mut self) -> Result<(), InitError> {
        let refused = |problem| InitError::Refused { name: self.name.clone(), problem };
        let token_floor: u64 = decode(&self.call(kind::CHECK_FORCE, Vec::new()).await?).map_err(refused)?;
        self.hello.token_floor = self.hello.token_floor.max(token_floor);
        self.is_survivor = true;
        Ok(())
    }

    /// Makes this candidate a founder.
    async fn found(&self, form: &Form, restart_grace_secs: u8) -> Result<(), InitError> {
        let kind = if self.is_survivor { kind::FORCE_FORM } else { kind::FORM_IN_GRACE };
        self.call(kind, encode(&(form, restart_grace_secs))).await.map(drop)
    }

    async fn call(&self, kind: u8, message: Vec<u8>) -> Result<Bytes, InitError> {
        let response = self.peer.call(kind, message, Instant::now() + TIMEOUT).await;
        response.map_err(|error| InitError::Refused { name: self.name.clone(), problem: error.to_string() })
    }
}
