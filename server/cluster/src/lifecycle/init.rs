//! How a cluster is initialised: once, by an explicit command, when a process waits
//! in every slot.
//!
//! Each process is asked who it is; all must be blank (or be nodes of a cluster that
//! has ended, if that is what is to be replaced). Then each is told the identity and
//! its fellow founders, by the incarnations that have just answered: a process that
//! has ended and begun again since is not meant, and refuses. When all have agreed,
//! the first one begins.
//!
//! A forced initialization also accepts survivors: nodes of a cluster whose majority is unreachable. Each
//! of them must confirm that it sees no quorum before any node is changed.

pub(crate) mod error;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use ticketing_peer::{ClusterId, Party, Peer};
use tokio::time::{Instant, sleep};

use crate::lifecycle::init::error::InitError;
use crate::storage::identity::random;
use crate::transport::hello::hello;
use crate::types::calls::{Form, Founder, Hello, NOT_KNOWN, decode, encode, kind};
use crate::types::raft::Member;
use crate::types::slots::{Slot, Slots};
use crate::types::timing::Timing;
use crate::types::tokens::{HIGHEST_FLOOR, wall_clock_token};

/// How long a process may take to do what it is told; it has an answer before that.
const PATIENCE: Duration = Duration::from_secs(20);

/// How a cluster is to begin.
#[derive(Clone, Debug)]
pub struct Init {
    /// All slots.
    pub slots: Slots,
    /// How to talk to them.
    pub peer: ticketing_peer::Config,
    /// Tokens begin above this one, or at the wall clock, whichever is more.
    pub token_floor: u64,
    /// Whether the nodes of a cluster that has ended are to begin a new one.
    pub new_identity: bool,
    /// How many seconds the new cluster grants nothing: as long as the longest lease that a client
    /// of a former one may still have, and 0 if there is none.
    /// [`RESTART_GRACE_SECS`](crate::RESTART_GRACE_SECS) is enough in any case.
    pub restart_grace_secs: u8,
    /// How long to wait until a process answers in every slot.
    pub wait: Duration,
}

/// A process that answered in a slot.
struct Candidate {
    name: String,
    peer: Peer,
    member: Member,
    hello: Hello,
    /// It has confirmed that it can abandon its cluster.
    is_survivor: bool,
}

impl Init {
    /// Initialises the cluster and returns its identity.
    ///
    /// # Errors
    /// [`InitError`]; processes that had agreed by then give up after half a minute.
    pub async fn run(&self) -> Result<ClusterId, InitError> {
        self.initialize(&self.find().await?).await
    }

    /// As [`Self::run`] with `new_identity`, for a cluster whose majority is lost for good. `slots` names
    /// the survivors and the empty replacements, which may have new addresses. Survivors set their data
    /// aside, and tokens start above the highest one that they know.
    ///
    /// The caller must ensure that the lost nodes stay off, or they can form the old cluster again.
    ///
    /// # Errors
    /// [`InitError::Refused`], with nothing changed, if a survivor sees a quorum of its cluster or runs an
    /// earlier release. Otherwise as [`Self::run`].
    pub async fn force(&self) -> Result<ClusterId, InitError> {
        let mut candidates = self.find().await?;
        let members = candidates.iter_mut().filter(|candidate| candidate.hello.cluster != 0);
        try_join_all(members.map(Candidate::confirm_force)).await?;
        Self { new_identity: true, ..self.clone() }.initialize(&candidates).await
    }

    async fn initialize(&self, candidates: &[Candidate]) -> Result<ClusterId, InitError> {
        let identity = self.agree(candidates).await?;
        if let Some(first) = candidates.first() {
            first.tell(kind::BEGIN, Vec::new()).await?;
        }
        Ok(identity)
    }

    /// Asks the process in every slot who it is.
    async fn find(&self) -> Result<Vec<Candidate>, InitError> {
        let mut candidates = Vec::new();
        let config = Timing::widest().peer(self.peer.clone());
        let deadline = Instant::now() + self.wait;
        for (slot, Slot { name, peer: address, client }) in self.slots.iter() {
            let peer = Peer::new(address.as_str(), Party::NOBODY, Party::NOBODY, config.clone());
            let hello = loop {
                match hello(&peer).await {
                    Ok(hello) => break hello,
                    Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(100)).await,
                    Err(problem) => {
                        let (name, address, problem) = (name.clone(), address.clone(), problem.to_string());
                        return Err(InitError::Unreachable { name, address, problem });
                    }
                }
            };
            let member = Member { slot, peer: address.clone(), client: client.clone() };
            candidates.push(Candidate { name: name.clone(), peer, member, hello, is_survivor: false });
        }
        Ok(candidates)
    }

    /// Makes all of them founders of a new cluster, which does not yet begin.
    async fn agree(&self, candidates: &[Candidate]) -> Result<ClusterId, InitError> {
        let instead_of = self.judge(candidates)?;
        let form = self.form(candidates, instead_of)?;
        let mut candidates = candidates.iter();
        // Of several who initialise at the same time, one wins the first process, and with it the others.
        if let Some(first) = candidates.next() {
            first.found(&form, self.restart_grace_secs).await?;
        }
        // All at once, as each has a disk to write to, and none waits for the others for ever.
        try_join_all(candidates.map(|candidate| candidate.found(&form, self.restart_grace_secs))).await?;
        Ok(ClusterId(form.cluster.to_be_bytes()))
    }

    /// Whether these processes can begin a cluster, and which one it follows.
    fn judge(&self, candidates: &[Candidate]) -> Result<u128, InitError> {
        let names = self.slots.names();
        let mut instead_of = 0;
        for Candidate { name, hello, member, is_survivor, .. } in candidates {
            let name = name.clone();
            let identity = ClusterId(hello.cluster.to_be_bytes());
            if hello.slots != names {
                return Err(InitError::OtherSlots { name, theirs: hello.slots.join(", ") });
            }
            let Some(theirs) = hello.member.as_ref().filter(|theirs| theirs.slot == member.slot) else {
                return Err(InitError::OtherSlot { name, address: member.peer.clone() });
            };
            if theirs != member {
                let Member { peer, client, .. } = theirs.clone();
                return Err(InitError::OtherAddresses { name, peer, client });
            }
            match (hello.cluster, hello.quorum_lost || *is_survivor) {
                (0, _) if hello.former != 0 && !self.new_identity => {
                    return Err(InitError::Used { name, identity: ClusterId(hello.former.to_be_bytes()) });
                }
                (0, _) => {}
                (_, false) => return Err(InitError::Exists { name, identity }),
                (_, true) if !self.new_identity => return Err(InitError::Ended { identity }),
                (ended, true) if instead_of != 0 && instead_of != ended => {
                    let problem =
                        format!("it is in cluster {identity}, unlike the other nodes: check --cluster");
                    return Err(InitError::Refused { name, problem });
                }
                (ended, true) => instead_of = ended,
            }
        }
        Ok(instead_of)
    }

    fn form(&self, candidates: &[Candidate], instead_of: u128) -> Result<Form, InitError> {
        let cluster = random().map_err(InitError::Random)?.max(1);
        let founders = candidates.iter().map(|candidate| Founder {
            incarnation: candidate.hello.incarnation,
            member: candidate.member.clone(),
        });
        let floors = candidates.iter().map(|candidate| candidate.hello.token_floor);
        let floor = floors.chain([self.token_floor]).max().unwrap_or(0);
        if floor > HIGHEST_FLOOR {
            return Err(InitError::TokenFloor(floor));
        }
        let first_token = wall_clock_token().max(floor.saturating_add(1));
        Ok(Form {
            cluster,
            first_token: if fault!(NewIdentityBeginsAtOne) { 1 } else { first_token },
            founders: founders.collect(),
            instead_of,
            new_identity: self.new_identity,
            restart_grace_secs: None,
            is_forced: false,
        })
    }
}

impl Candidate {
    async fn confirm_force(&mut self) -> Result<(), InitError> {
        let refused = |problem| InitError::Refused { name: self.name.clone(), problem };
        let token_floor: u64 = match self.tell(kind::CHECK_FORCE, Vec::new()).await {
            Err(InitError::Refused { problem, .. }) if problem.ends_with(NOT_KNOWN) => {
                return Err(refused("it runs a release without --force: upgrade it first".to_owned()));
            }
            response => decode(&response?).map_err(refused)?,
        };
        self.hello.token_floor = self.hello.token_floor.max(token_floor);
        self.is_survivor = true;
        Ok(())
    }

    /// Makes it a founder.
    async fn found(&self, form: &Form, restart_grace_secs: u8) -> Result<(), InitError> {
        let kind = if self.is_survivor { kind::FORCE_FORM } else { kind::FORM_IN_GRACE };
        match self.tell(kind, encode(&(form, restart_grace_secs))).await {
            Err(InitError::Refused { problem, name }) if problem.ends_with(NOT_KNOWN) => {
                if restart_grace_secs > 0 {
                    return Err(InitError::NoGrace { name });
                }
                self.tell(kind::FORM, encode(form)).await.map(drop)
            }
            told => told.map(drop),
        }
    }

    async fn tell(&self, kind: u8, message: Vec<u8>) -> Result<Bytes, InitError> {
        let answer = self.peer.call(kind, message, Instant::now() + PATIENCE).await;
        answer.map_err(|error| InitError::Refused { name: self.name.clone(), problem: error.to_string() })
    }
}
