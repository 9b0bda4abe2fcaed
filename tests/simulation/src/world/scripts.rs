//! Interleavings that random faults rarely produce, or that have a stricter expected outcome. Each run starts
//! with one of them, on a key of its own, and the seed still chooses all delays.

mod addresses;
mod chains;
mod degraded;
mod elections;
mod membership;
mod nodes;
mod partitions;
mod quorum;
mod secrets;
mod settings;
mod waiters;

use clap::ValueEnum;
use ticketing_kernel as kernel;

use self::elections::Stall;
use super::faults::Crash;
use super::{Endpoint, Step, World, between, fail};
use crate::client::{self, ScriptedAcquire};
use crate::context;
use crate::mix::Mix;
use crate::plan::Plan;
use crate::time::{MILLISECOND, SECOND, Time};

/// The opening of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Script {
    /// A client dies before its grant is sent, with another waiter in the queue.
    UnsentGrant,
    /// An extension crosses the grant on the network.
    CrossingExtension,
    /// A client learns of its grant from a verify, and the leader changes.
    VerifiedGrant,
    /// Requests reach the leader, but no response reaches a client until its `hold` has failed.
    LostResponses,
    /// Requests on closed connections arrive late, for all clients.
    FailingProxies,
    /// A connection closes while it has a writer and readers in the queue.
    ClosingConnection,
    /// A waiter lowers its limit, and the leader changes.
    LoweredLimit,
    /// A dead waiter is granted the key, and the leader changes.
    DeadWaiter,
    /// A lease expires during a quorum outage, with waiters behind it.
    QuorumOutage,
    /// The leader logs a grant during a quorum outage, restarts, and is elected again.
    RestartedLeader,
    /// Leadership moves to a node whose idle peer connections are dead.
    SilentPeers,
    /// The holders' connections die, and the leader is reachable only early in their leases.
    BriefAvailability,
    /// The target of a leadership transfer crashes.
    TransferTargetCrash,
    /// A leadership transfer starts while a follower's disk is stalled.
    StalledFollower,
    /// All servers refuse connections for several seconds.
    ServerOutage,
    /// The leader is partitioned from its peers, while a waiter's connection to the next one is dead.
    SilentSuccessor,
    /// A client can reach only a deposed leader, for longer than a proposal may take. One grant is lost, and one commits.
    IsolatedLeader,
    /// A standalone server starts slowly, grants a lock and restarts.
    SlowStart,
    /// A member moves to another machine after a failover, and a third process then tries to evict it.
    Replacement,
    /// Transfers and a rolling restart, which must cause no client error.
    Maintenance,
    /// A deposed leader acknowledges an extension after its successor has granted the key.
    StaleExtension,
    /// The leader changes after a waiter's first deadline.
    LongWait,
    /// Three resizes and a move of every member, which must cause no client error.
    Migration,
    /// The leader crashes as a plan commits, and the operator retries.
    LostPlanResponse,
    /// A new member crashes after its admission, or while it catches up.
    LearnerCrash,
    /// The leader crashes after appending the joint entry of a resize.
    UncommittedJoint,
    /// The leader crashes as the joint entry commits, and the operator tries to abort.
    CommittedJoint,
    /// The leader crashes as the uniform entry commits, before the plan ends.
    CommittedUniform,
    /// A resize stalls, a voter is repaired meanwhile, and the operator aborts.
    AbortedResize,
    /// Two members are removed while they are down, and then restart.
    OfflineRemoval,
    /// A majority of only one of the joint configurations loses its state.
    JointMajorityLost,
    /// A converting standalone server crashes after rewriting its identity, and during joint consensus.
    InterruptedConversion,
    /// A readdressed leader crashes as the addresses commit, and restarts without the flag.
    StaleIdentity,
    /// A forced `init` is interrupted and repeated, with all wall clocks set back.
    InterruptedForce,
    /// A client receives part of a member list, and then loses its only configured node.
    PartialMemberList,
    /// The permission to replace a member is never used.
    ExpiredReplacement,
    /// A converted server is restored from a copy in which it is the only voter.
    RestoredConversion,
    /// A new machine fails during a conversion, and the operator chooses other members.
    ReplannedConversion,
    /// A node restarts with a `--cluster` that has no other current address, and a leftover `--readdress`.
    OutdatedFlags,
    /// A replacement fails after its admission, and a third process tries to evict the old node.
    AbandonedReplacement,
    /// Random faults during two resizes, of which the second may be aborted.
    FaultyResizes,
    /// Random faults while a standalone server becomes a cluster.
    FaultyConversion,
    /// Random faults while a cluster restarts at new addresses.
    FaultyReaddress,
    /// Random faults while a member moves to another machine.
    FaultyReplacement,
    /// The leader crashes and rejoins while all lookups are slow or fail.
    SlowDns,
    /// The lookups of a dead member's name hang, while the others reconnect.
    DeadName,
    /// A follower's link is slower than the write rate.
    SlowLink,
    /// A follower loses packets, and a client loses all of them for up to two seconds.
    PacketLoss,
    /// A node with a long log restarts on a volume that has little free space.
    SmallVolume,
    /// A node's disk is full while it runs, stops and starts.
    FullDisk,
    /// Members restart at each other's IP addresses.
    SwappedAddresses,
    /// A follower's name leads to another node or cluster.
    RepointedName,
    /// A client's only address is switched to another cluster.
    RepointedBalancer,
    /// A node restarts with a wrong setting, and is asked to become the leader.
    WrongSettings,
    /// The replacement of a member has a wrong setting, which the operator then corrects.
    UnfitReplacement,
    /// After two founders were removed, all three restart with their first flags, and `init` runs again.
    LeftoverInit,
    /// The leader fails while all disks and links are slow. The seed selects their speeds and the cluster size.
    SlowFailover,
    /// The same, and the engine of every new leader blocks its thread.
    BusySuccessor,
    /// The same, and the process of every new leader is paused.
    PausedSuccessor,
    /// The leader's engine blocks its thread forever.
    HungEngine,
    /// A new member is down or behind when the other one has caught up.
    UnreadyLearner,
    /// The leader's links lose large packets. It then becomes a follower that cannot catch up.
    NarrowLeader,
    /// The same, and the election of its successor fails at first.
    FailedSuccession,
    /// The same, but no other node can be elected.
    NoSuccessor,
    /// An append takes many seconds to cross the leader's links, and then to be persisted.
    SlowQuorum,
    /// The leader reaches only one follower, which the others need for their quorum.
    OneReachableFollower,
    /// The leader has no quorum. The only node that has one lacks its last entries.
    LaggingNeighbour,
    /// A node that the quorum needs moves, and DNS keeps its previous address.
    StaleDns,
    /// The leader is partitioned from its peers, while a client reaches it through a load balancer.
    IsolatedBehindBalancer,
    /// The quorum is lost for seconds, while such a client holds a lock and waits for it.
    OutageBehindBalancer,
    /// A grant is in flight during a quorum stall and a transfer, and expires before its client can reattach.
    ExpiredInFlight,
    /// The cluster is idle for a minute, and then every disk stalls while entries are pending.
    StalledDisks,
    /// A minimum hold of 25 minutes outlasts its client, a failover, a restart and a late reboot of all nodes.
    LongMinimum,
    /// Two transfers and a failover on slow disks, during which no node may report a lost quorum.
    SlowTransfer,
    /// Nodes are cut off from their quorum, also during an election, and must report that promptly.
    LostQuorum,
    /// The time limits of `hold` calls end while the leader has no quorum, and none may report a held key.
    HoldsWithoutQuorum,
    /// The leader's large packets reach one follower of four, which is no quorum.
    NarrowMajority,
    /// A follower that the quorum needs moves while DNS is stale, and its log is too short for it to be elected.
    MovedFollower,
    /// A new leader restores its table for twice as long as a hung one is tolerated. The next restore hangs.
    LongRestore,
    /// A tenant's secret is rotated and revoked node by node, and a follower reloads a stale file.
    TenantSecrets,
    /// The leader needs a follower with a lossy or limited link, while another node has a healthy quorum.
    DegradedQuorum,
    /// Chained acquires are interrupted by lost connections, failovers and cancellations, and must leak no lock.
    BrokenChains,
    /// The operator forces the release of a token that an adoption has replaced.
    ForcedAfterAdoption,
    /// The election timeouts are at their maximum, and a node that the quorum needs learns late of a failed election.
    MissedElection,
    /// The quorum is lost for longer than a client with only the leader's address keeps its queue position.
    OutageWithOneAddress,
    /// The leader pauses for longer than a joining node waits for it.
    LeaderlessJoin,
    /// A try-lock of a held key reaches a leader that has just been isolated, and so cannot confirm a rejection.
    IsolatedTryLock,
    /// A client tries to adopt a grant whose release is deferred.
    DeferredAdoption,
    /// The leader crashes during a minimum hold that outlasts a lease, while older and newer grants exist.
    MinimumAmongGrants,
    /// The wait of a `hold` elapses during a leadership transfer, before its client has reattached.
    WaitEndsInTransfer,
}

const READER: ScriptedAcquire = ScriptedAcquire {
    key: "script",
    limit: 5,
    wait_secs: 30,
    lease_secs: 30,
    hold: 20 * SECOND,
    later_limits: &[],
    granted_by: None,
};
const WRITER: ScriptedAcquire = ScriptedAcquire { limit: 1, ..READER };
const LONG: ScriptedAcquire =
    ScriptedAcquire { wait_secs: 600, lease_secs: 250, hold: 140 * SECOND, ..WRITER };

impl Script {
    /// The scripts that last minutes, end the cluster or need an idle one, and therefore run only on request.
    pub const LONG: [Self; 29] = [
        Self::WaitEndsInTransfer,
        Self::MinimumAmongGrants,
        Self::DeferredAdoption,
        Self::IsolatedTryLock,
        Self::LeaderlessJoin,
        Self::OutageWithOneAddress,
        Self::MissedElection,
        Self::ForcedAfterAdoption,
        Self::BrokenChains,
        Self::DegradedQuorum,
        Self::TenantSecrets,
        Self::HoldsWithoutQuorum,
        Self::LongRestore,
        Self::SlowTransfer,
        Self::LostQuorum,
        Self::StalledDisks,
        Self::LongMinimum,
        Self::FailedSuccession,
        Self::SlowQuorum,
        Self::ExpiredInFlight,
        Self::SlowFailover,
        Self::BusySuccessor,
        Self::PausedSuccessor,
        Self::HungEngine,
        Self::StaleExtension,
        Self::LongWait,
        Self::JointMajorityLost,
        Self::InterruptedForce,
        Self::ExpiredReplacement,
    ];

    /// The script of a seed. Consecutive seeds take turns.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let all: Vec<_> =
            Self::value_variants().iter().filter(|script| !Self::LONG.contains(script)).collect();
        *all[usize::try_from(seed % all.len() as u64).unwrap_or(0)]
    }

    /// Changes the parameters that the script depends on.
    pub(crate) fn adjust(self, plan: &mut Plan, seed: u64) {
        if matches!(self, Self::SlowFailover | Self::BusySuccessor | Self::PausedSuccessor) {
            elections::sweep(plan, seed);
        }
        if self == Self::TenantSecrets {
            (plan.mix, plan.has_tenants_per_node) = (Mix::Tenants, true);
        }
        if self == Self::SlowTransfer {
            plan.slow_sync_time = quorum::SYNC_MILLIS[usize::try_from(seed % 4).unwrap_or(0)] * MILLISECOND;
            plan.log_memory = None;
        }
        let is_standalone = matches!(
            self,
            Self::SlowStart
                | Self::InterruptedConversion
                | Self::FaultyConversion
                | Self::RestoredConversion
                | Self::ReplannedConversion
        ) || self == Self::LongMinimum && seed.is_multiple_of(2);
        if is_standalone
            || matches!(
                self,
                Self::StalledFollower
                    | Self::BrokenChains
                    | Self::ServerOutage
                    | Self::RestartedLeader
                    | Self::Replacement
                    | Self::StaleIdentity
                    | Self::FaultyReaddress
                    | Self::InterruptedForce
                    | Self::SmallVolume
                    | Self::FullDisk
                    | Self::SwappedAddresses
                    | Self::WrongSettings
                    | Self::TenantSecrets
                    | Self::UnfitReplacement
                    | Self::UnreadyLearner
                    | Self::FailedSuccession
                    | Self::SlowQuorum
                    | Self::StaleDns
                    | Self::MovedFollower
                    | Self::ExpiredInFlight
                    | Self::StalledDisks
                    | Self::SlowTransfer
                    | Self::LostQuorum
                    | Self::LongMinimum
            )
        {
            (plan.durable, plan.loses_quorum, plan.has_state_dir) = (true, false, false);
        }
        if Self::LONG.contains(&self) {
            (plan.clients, plan.workers) = (2, 0);
        }
        plan.durable &= !matches!(self, Self::JointMajorityLost | Self::LeftoverInit | Self::LeaderlessJoin);
        plan.uses_names |= matches!(
            self,
            Self::SlowDns | Self::DeadName | Self::RepointedName | Self::StaleDns | Self::MovedFollower
        );
        if matches!(self, Self::SlowLink | Self::FullDisk) {
            plan.log_memory = Some(degraded::LOG_MEMORY);
        } else if self == Self::SmallVolume {
            plan.log_memory = None;
        }
        plan.has_one_address =
            matches!(self, Self::Migration | Self::PartialMemberList | Self::OutageWithOneAddress);
        if is_standalone {
            plan.nodes = 1;
        } else if matches!(
            self,
            Self::LearnerCrash
                | Self::UnreadyLearner
                | Self::AbortedResize
                | Self::PartialMemberList
                | Self::LeftoverInit
                | Self::FailedSuccession
                | Self::MissedElection
                | Self::LeaderlessJoin
                | Self::LongMinimum
        ) {
            plan.nodes = 3;
        } else if matches!(
            self,
            Self::OfflineRemoval
                | Self::OneReachableFollower
                | Self::LaggingNeighbour
                | Self::NarrowMajority
                | Self::DegradedQuorum
        ) {
            plan.nodes = 5;
        } else if matches!(
            self,
            Self::NarrowLeader
                | Self::NoSuccessor
                | Self::StaleDns
                | Self::MovedFollower
                | Self::LostQuorum
                | Self::TenantSecrets
                | Self::HoldsWithoutQuorum
        ) {
            plan.nodes = if seed.is_multiple_of(2) { 5 } else { 3 };
        }
    }
}

impl World {
    pub(crate) fn perform(&mut self, script: Script) -> Step {
        let delay = self.random.between(4 * SECOND, 8 * SECOND);
        self.pass(delay)?;
        let leader = self.leader().unwrap_or(0);
        match script {
            Script::StaleExtension => self.stale_extension(leader),
            Script::LongWait => self.long_wait(leader),
            Script::UnsentGrant => self.unsent_grant(),
            Script::CrossingExtension => self.crossing_extension(),
            Script::VerifiedGrant => self.verified_grant(leader),
            Script::LostResponses => self.lost_responses(),
            Script::FailingProxies => self.failing_proxies(),
            Script::ClosingConnection => self.closing_connection(),
            Script::LoweredLimit => self.lowered_limit(leader),
            Script::DeadWaiter => self.dead_waiter(leader),
            Script::QuorumOutage => self.quorum_outage(leader),
            Script::TransferTargetCrash => self.without_loss(|world| world.transfer_target_crash(leader)),
            Script::StalledFollower => self.without_loss(|world| world.stalled_follower(leader)),
            Script::RestartedLeader => self.restarted_leader(leader),
            Script::SilentPeers => self.without_loss(|world| world.silent_peers(leader)),
            Script::BriefAvailability => self.brief_availability(),
            Script::ServerOutage => self.server_outage(),
            Script::SilentSuccessor => self.silent_successor(leader),
            Script::IsolatedLeader => self.isolated_leader(leader),
            Script::SlowStart => self.slow_start(),
            Script::Replacement => self.replacement(),
            Script::Maintenance => self.without_loss(Self::maintenance),
            Script::Migration => self.without_loss(Self::migration),
            Script::LostPlanResponse => self.lost_plan_response(),
            Script::LearnerCrash => self.learner_crash(),
            Script::UncommittedJoint => self.uncommitted_joint(),
            Script::CommittedJoint => self.committed_joint(),
            Script::CommittedUniform => self.committed_uniform(),
            Script::AbortedResize => self.aborted_resize(),
            Script::OfflineRemoval => self.offline_removal(),
            Script::JointMajorityLost => self.joint_majority_lost(),
            Script::InterruptedConversion => self.interrupted_conversion(),
            Script::StaleIdentity => self.stale_identity(),
            Script::InterruptedForce => self.interrupted_force(),
            Script::PartialMemberList => self.partial_member_list(),
            Script::ExpiredReplacement => self.expired_replacement(),
            Script::RestoredConversion => self.restored_conversion(),
            Script::ReplannedConversion => self.replanned_conversion(),
            Script::OutdatedFlags => self.outdated_flags(),
            Script::AbandonedReplacement => self.abandoned_replacement(),
            Script::FaultyResizes => self.faulty_resizes(),
            Script::FaultyConversion => self.faulty_conversion(),
            Script::FaultyReaddress => self.faulty_readdress(),
            Script::FaultyReplacement => self.faulty_replacement(),
            Script::SlowDns => self.without_loss(|world| world.slow_dns(leader)),
            Script::DeadName => self.without_loss(|world| world.dead_name(leader)),
            Script::SlowLink => self.without_loss(|world| world.slow_link(leader)),
            Script::PacketLoss => self.packet_loss(leader),
            Script::SmallVolume => self.without_loss(Self::small_volume),
            Script::FullDisk => self.without_loss(Self::full_disk),
            Script::SwappedAddresses => self.swapped_addresses(),
            Script::RepointedName => self.without_loss(|world| world.repointed_name(leader)),
            Script::RepointedBalancer => self.repointed_balancer(),
            Script::WrongSettings => self.without_loss(Self::wrong_settings),
            Script::UnfitReplacement => self.without_loss(Self::unfit_replacement),
            Script::LeftoverInit => self.without_loss(Self::leftover_init),
            Script::SlowFailover => self.with_quorum(|world| world.slow_failover(leader, Stall::None)),
            Script::BusySuccessor => self.with_quorum(|world| world.slow_failover(leader, Stall::Engine)),
            Script::PausedSuccessor => self.with_quorum(|world| world.slow_failover(leader, Stall::Process)),
            Script::HungEngine => self.hung_engine(leader),
            Script::UnreadyLearner => self.unready_learner(),
            Script::NarrowLeader => self.narrow_leader(leader),
            Script::FailedSuccession => self.failed_succession(leader),
            Script::NoSuccessor => self.no_successor(leader),
            Script::SlowQuorum => self.slow_quorum(leader),
            Script::OneReachableFollower => self.one_reachable_follower(leader),
            Script::LaggingNeighbour => self.lagging_neighbour(leader),
            Script::StaleDns => self.stale_dns(leader),
            Script::IsolatedBehindBalancer => self.behind_balancer(leader, Self::isolated_behind_balancer),
            Script::OutageBehindBalancer => self.behind_balancer(leader, Self::outage_behind_balancer),
            Script::ExpiredInFlight => self.expired_in_flight(leader),
            Script::StalledDisks => self.stalled_disks(),
            Script::SlowTransfer => self.with_quorum(|world| world.slow_transfer(leader)),
            Script::LostQuorum => self.lost_quorum(),
            Script::HoldsWithoutQuorum => self.holds_without_quorum(leader),
            Script::LongMinimum => self.long_minimum(leader),
            Script::NarrowMajority => self.narrow_majority(leader),
            Script::MovedFollower => self.moved_follower(leader),
            Script::LongRestore => self.long_restore(leader),
            Script::TenantSecrets => self.without_loss(|world| world.tenant_secrets(leader)),
            Script::DegradedQuorum => self.degraded_quorum(leader),
            Script::BrokenChains => self.broken_chains(),
            Script::ForcedAfterAdoption => self.forced_after_adoption(leader),
            Script::LeaderlessJoin => self.leaderless_join(leader),
            Script::MissedElection => self.missed_election(),
            Script::OutageWithOneAddress => self.outage_with_one_address(leader),
            Script::IsolatedTryLock => self.isolated_try_lock(leader),
            Script::DeferredAdoption => self.deferred_adoption(),
            Script::MinimumAmongGrants => self.minimum_among_grants(leader),
            Script::WaitEndsInTransfer => self.wait_ends_in_transfer(),
        }
    }

    fn forced_after_adoption(&mut self, leader: u8) -> Step {
        [WRITER.limit, READER.limit].into_iter().try_for_each(|limit| {
            client::with(0, |ctx, client| client.start_forced_adoption(ctx, limit, leader));
            self.expect("the adopter releases the lock", 5 * SECOND, |_| partitions::have_holds_returned())
        })
    }

    /// The ledger requires that the minimum still ends on time.
    fn deferred_adoption(&mut self) -> Step {
        [WRITER.limit, READER.limit].into_iter().try_for_each(|limit| {
            client::with(0, |ctx, client| client.start_deferred_adoption(ctx, limit));
            self.expect("the adoption returns", 2 * SECOND, |_| partitions::have_holds_returned())?;
            self.expect("the minimum ends", 7 * SECOND, |_| {
                context::with(|ctx| ctx.ledger.pending_deferrals() == 0)
            })
        })
    }

    /// Starts an acquire, and lets it reach the log.
    fn acquire(&mut self, number: u8, acquire: ScriptedAcquire) -> Step {
        client::with(number, |_, client| client.start_scripted(acquire));
        self.pass(SECOND / 2)
    }

    /// Requires that a free key is granted within `limit`.
    fn expect_service(&mut self, limit: Time) -> Step {
        self.pass(100 * MILLISECOND)?;
        self.acquire(0, ScriptedAcquire { granted_by: Some(kernel::now() + limit), ..WRITER })
    }

    /// Kills all clients, which leaves the cluster idle.
    fn kill_clients(&mut self, lasts: Time) {
        (0..self.plan.clients).for_each(|number| self.crash(Endpoint::Client(number), Crash::Process, lasts));
    }

    /// Resets a client's connections, and keeps it from opening new ones.
    fn isolate(&mut self, number: u8, lasts: Time) {
        self.disconnect(number);
        self.cut(between(&[Endpoint::Client(number)], &self.nodes()), lasts);
    }

    /// Requires that no auto-renewed lock is lost.
    fn without_loss(&mut self, script: impl FnOnce(&mut Self) -> Step) -> Step {
        let lost = || context::with(|ctx| ctx.ledger.count.lost);
        script(self)?;
        if self.wait(6 * SECOND, |_| lost() > 0)? {
            fail("Healthy holder", format!("{} auto-renewed locks were lost", lost()));
        }
        Ok(())
    }
}
