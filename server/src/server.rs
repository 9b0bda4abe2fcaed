//! A server as a whole: what there is, and how it starts and stops.

mod runtime;

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ticketing_cluster::{Cluster, Init, InitError, Stage};
use ticketing_protocol::handshake::Domain;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{error, info, warn};

use crate::admin::forced_releases::ForcedReleases;
use crate::admin::lateness::Lateness;
use crate::admin::pages;
use crate::admin::state::Admin;
use crate::client::listener::{self, bind};
use crate::client::mailbox::Message;
use crate::clock::Clock;
use crate::config::{Config, Membership, SecretSource};
use crate::credentials::{Credentials, expiry};
use crate::driver::{Driver, PlaceWriter, Published};
use crate::engine::{engine, random};
use crate::expired_leases;
use crate::mode::Mode;
use crate::phase::Phase;
use crate::server::runtime::ServerRuntime;
use crate::shared::Shared;
use crate::start_error::StartError;
use crate::status::Leader;

/// Clients that were on their way when the server began to drain still get their answer.
const LEAST_DRAIN: Duration = Duration::from_millis(500);

/// How long a server alone may take to find out who holds what.
const LONGEST_RECOVERY: Duration = Duration::from_secs(60);

/// How long a leader tries to hand its leadership over before it drains.
const LONGEST_HAND_OVER: Duration = Duration::from_secs(2);

/// How long holders may go on releasing. A lease can be far longer than an operator waits for a server
/// to stop.
const LONGEST_DRAIN: Duration = Duration::from_secs(2);

/// Limit for the hand-over, the drain and the wait for rejoining nodes together.
const LONGEST_STAY: Duration = Duration::from_millis(2500);

/// How long connections may take to hear that this is the end.
const LONGEST_DISCONNECT: Duration = Duration::from_secs(1);

/// How long the log may take to become what an earlier release can open; it could end at any moment. One
/// of the usual size needs half a second.
const LONGEST_LOG_CLOSE: Duration = Duration::from_millis(1500);

/// Limit for all steps of a graceful shutdown together.
const LONGEST_SHUTDOWN: Duration = Duration::from_millis(4500);

/// Limit for a graceful shutdown and the release of all resources after it.
const LONGEST_EXIT: Duration = Duration::from_millis(4750);

/// Why a server has stopped by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// A defect, or a disk; the log tells.
    Failed,
    /// Another process has taken its place in the cluster, as an operator wanted.
    Replaced,
}

/// A running server. It runs on threads of its own until [`Server::shutdown`], or until it is dropped.
///
/// Dropping it closes all connections without a drain, and blocks for up to a second. Afterwards no task
/// of the server runs, its ports are free and its data directory is unlocked. Only a write that a slow disk
/// has not completed keeps the directory locked, until that write returns.
#[derive(Debug)]
#[must_use = "a server stops when it is dropped"]
pub struct Server {
    instance: Instance,
    runtime: ServerRuntime,
}

impl Server {
    /// Starts a server on [`Config::threads`] new threads.
    ///
    /// # Errors
    /// [`StartError`] names the cause. A failed or cancelled start leaves nothing running or locked.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        let mut runtime = ServerRuntime::start(config.threads).await.map_err(|error| no_thread(&error))?;
        let instance = runtime.spawn(Instance::start(config)).await.map_err(|error| no_thread(&error))??;
        runtime.cluster.clone_from(&instance.cluster);
        Ok(Self { instance, runtime })
    }

    /// Where clients are served.
    #[must_use]
    pub const fn client_addr(&self) -> SocketAddr {
        self.instance.client_addr
    }

    /// Where the admin pages are served.
    #[must_use]
    pub const fn admin_addr(&self) -> Option<SocketAddr> {
        self.instance.admin_addr
    }

    /// Reloads secrets and certificates in the background and logs the result. If one of them is invalid,
    /// all stay as they are.
    pub fn reload(&self) {
        self.instance.reload.notify_one();
    }

    /// Completes if the server fails or is replaced, and returns the reason.
    pub async fn failed(&mut self) -> StopReason {
        self.instance.failed().await
    }

    /// Stops gracefully: transfers leadership, rejects new acquires, serves releases for up to 2 seconds or
    /// until `hurry` completes, then closes every connection. Takes less than 5 seconds, even with a hung
    /// disk, and releases everything that [dropping the server](Self) releases.
    pub async fn shutdown(self, hurry: impl Future<Output = ()>) {
        let (Self { instance, runtime }, start) = (self, Instant::now());
        let (is_patient, hurried) = oneshot::channel::<()>();
        let stopped = runtime.spawn(instance.shutdown(async { hurried.await.unwrap_or_default() }));
        let relay_hurry = async {
            hurry.await;
            drop(is_patient);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            _ = timeout_at(start + LONGEST_SHUTDOWN, stopped) => {}
            () = relay_hurry => {}
        }
        runtime.close(start + LONGEST_EXIT).await;
        info!("stopped");
    }
}

/// [`StartError`] is exhaustive, so this uses its variant for unexpected failures.
fn no_thread(error: &impl std::fmt::Display) -> StartError {
    ticketing_cluster::StartError::Failed(format!("cannot run the server's thread: {error}")).into()
}

/// The parts of a running server. Its tasks live as long as the runtime that it was started on.
#[derive(Debug)]
struct Instance {
    client_addr: SocketAddr,
    admin_addr: Option<SocketAddr>,
    shared: Arc<Shared>,
    published: Published,
    driver: JoinHandle<()>,
    listener: JoinHandle<()>,
    admin: Option<JoinHandle<()>>,
    reload: Arc<Notify>,
    /// The log that it commits through, if it has one.
    cluster: Option<Cluster>,
    has_peers: bool,
}

impl Instance {
    async fn start(config: Config) -> Result<Self, StartError> {
        let credentials = Credentials::load(&config).await?;
        let member = config.cluster.as_ref().zip(credentials.peer().cloned());
        let engine = engine(&config)?;

        let mode = match (member, &config.data_dir) {
            (Some((membership, peer)), _) => Mode::member(membership, peer, &config, engine).await?,
            (None, Some(folder)) => Mode::durable(folder, &config, engine).await?,
            (None, None) => Mode::in_memory(engine),
        };

        let (clients, client_addr) = bind("listen", config.listen)?;
        let admin = config.admin.map(|address| bind("admin", address)).transpose()?;
        let admin_addr = admin.as_ref().map(|(_, address)| *address);

        let run = if config.cluster.is_none() { Some(u32::from_ne_bytes(random()?)) } else { None };
        let (shared, inbox) = Shared::new(&config, credentials, Clock::SYSTEM, mode.status.clone(), run);
        let (shared, grace) = (Arc::new(shared), config.restart_grace);

        let published = Published::default();
        let (expired, to_tell) = expired_leases::channel();
        tell_start(&config, mode.status.domain);
        let cluster = mode.cluster();
        if let Some((cluster, address)) = cluster.as_ref().zip(admin_addr) {
            cluster.announce_admin(dialable(address));
        }
        let has_peers = config.cluster.is_some();
        let driver = Driver {
            decider: mode.decider,
            engine,
            commit: mode.commit,
            clock: shared.clock,
            inbox,
            published: published.clone(),
            status: shared.status.clone(),
            last_epoch: None,
            places: PlaceWriter::default(),
            handover: shared.handover(),
            expired,
            interceptor: (),
        };
        tokio::spawn(expired_leases::tell(to_tell, Arc::clone(&shared), published.clone()));
        let driver = tokio::spawn(driver.run());
        if let Some(cluster) = cluster.as_ref().filter(|_| !has_peers) {
            // It has only itself to wait for: nobody is turned away meanwhile.
            let mut statuses = shared.status.subscribe();
            let serving = statuses.wait_for(|status| status.leader == Leader::Local);
            let is_serving = tokio::select! {
                serving = timeout(LONGEST_RECOVERY, serving) => serving.is_ok(),
                () = cluster.ended() => false,
            };
            if !is_serving {
                return Err(StartError::NoRecovery);
            }
        }

        let listener = tokio::spawn(listener::run(clients, Arc::clone(&shared)));
        let admin = admin.map(|(socket, _)| {
            let admin = Admin {
                shared: Arc::clone(&shared),
                published: published.clone(),
                cluster: cluster.clone(),
                has_peers,
                listener: listener.abort_handle(),
                started: Instant::now(),
                restart_grace: grace,
                surveys: Arc::new(Semaphore::new(1)),
                lateness: Lateness::default(),
                forced: ForcedReleases::default(),
            };
            tokio::spawn(pages::serve(socket, admin))
        });

        let reload = Arc::new(Notify::new());
        tokio::spawn(tell_certificates_daily(Arc::clone(&shared)));
        tokio::spawn(reload_on_request(Arc::clone(&shared), Arc::clone(&reload)));
        if !grace.is_zero() {
            tokio::spawn(end_grace(Arc::clone(&shared), grace));
        }

        let tls = config.tls.is_some();
        match admin_addr {
            Some(admin) => info!(client = %client_addr, %admin, tls, "listening"),
            None => info!(client = %client_addr, tls, "listening"),
        }
        if let Some(membership) = config.cluster.filter(|membership| membership.init) {
            tokio::spawn(initialise(membership));
        }

        Ok(Self {
            client_addr,
            admin_addr,
            shared,
            published,
            driver,
            listener,
            admin,
            reload,
            cluster,
            has_peers,
        })
    }

    async fn failed(&mut self) -> StopReason {
        let superseded = async {
            match &self.cluster {
                Some(cluster) => cluster.ended().await,
                None => std::future::pending().await,
            }
        };
        let admin = async {
            match &mut self.admin {
                Some(admin) => admin.await,
                None => std::future::pending().await,
            }
        };
        let (what, ended) = tokio::select! {
            ended = &mut self.driver => ("the task that owns the locks", ended),
            ended = &mut self.listener => ("the task that accepts connections", ended),
            ended = admin => ("the task that serves the admin pages", ended),
            () = superseded => {
                let stage = self.cluster.as_ref().map(|cluster| cluster.state().borrow().stage);
                return if stage == Some(Stage::Superseded) { StopReason::Replaced } else { StopReason::Failed };
            }
        };
        match ended {
            Ok(()) => error!("{what} ended"),
            Err(error) => error!(%error, "{what} ended"),
        }
        StopReason::Failed
    }

    async fn shutdown(self, hurry: impl Future<Output = ()>) {
        let (shared, start) = (&self.shared, Instant::now());
        // Before the drain, so that no client is rejected during the transfer.
        if let Some(cluster) = self.cluster.as_ref().filter(|_| self.has_peers) {
            cluster.hand_over(LONGEST_HAND_OVER).await;
        }

        shared.phase.send_replace(Phase::Draining);
        let _ = shared.driver.send(Message::Drain).await;
        let draining = Instant::now();
        let drained = async {
            while shared.counters.connections.get() > 0
                && (self.published.read().engine.held > 0 || draining.elapsed() < LEAST_DRAIN)
                && draining.elapsed() < LONGEST_DRAIN
                && start.elapsed() < LONGEST_STAY
            {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let others_are_back = async {
            if let Some(cluster) = self.cluster.as_ref().filter(|_| self.has_peers) {
                cluster.let_others_return(LONGEST_STAY.saturating_sub(start.elapsed())).await;
            }
        };
        tokio::select! {
            ((), ()) = async { tokio::join!(drained, others_are_back) } => {}
            () = hurry => {}
        }

        shared.phase.send_replace(Phase::Ending);
        let ending = Instant::now();
        while shared.counters.connections.get() > 0 && ending.elapsed() < LONGEST_DISCONNECT {
            sleep(Duration::from_millis(5)).await;
        }
        if let Some(cluster) = &self.cluster {
            // Whatever it has told is on disk.
            let _ = timeout(LONGEST_LOG_CLOSE, cluster.shutdown()).await;
        }
    }
}

/// Initialises the cluster as soon as a process runs for every node, unless that
/// was done before.
async fn initialise(membership: Membership) {
    let peer = match membership.peer.load().await {
        Ok(peer) => peer,
        Err(error) => return error!(%error, "the cluster is not initialised"),
    };
    let init = Init {
        slots: membership.slots,
        peer,
        token_floor: membership.token_floor,
        new_identity: false,
        restart_grace_secs: membership.restart_grace_secs,
        wait: Duration::from_secs(3600),
    };
    match init.run().await {
        Ok(identity) => info!(%identity, "initialised the cluster"),
        Err(InitError::Exists { identity, .. }) => {
            info!(%identity, "nothing to initialise: there is a cluster");
        }
        Err(error) => warn!(%error, "the cluster is not initialised"),
    }
}

/// Tells of certificates that end soon, or that other nodes refuse, now and once a day.
async fn tell_certificates_daily(shared: Arc<Shared>) {
    loop {
        shared.credentials.tell_certificates();
        sleep(expiry::DAY).await;
    }
}

async fn reload_on_request(shared: Arc<Shared>, requested: Arc<Notify>) {
    loop {
        requested.notified().await;
        match shared.credentials.reload().await {
            Ok(()) => {
                info!("reloaded all secrets and certificates");
                shared.credentials.tell_certificates();
            }
            Err(error) => error!(%error, "reload failed, all secrets and certificates stay as they were"),
        }
    }
}

fn tell_start(config: &Config, domain: Option<Domain>) {
    let version = env!("CARGO_PKG_VERSION");
    match domain {
        Some(domain) => info!(version, %domain, "starting"),
        None => info!(version, "starting"),
    }
    match &config.data_dir {
        None if config.cluster.is_some() => {}
        None => warn!(
            "a restart forgets who holds what, and fencing tokens then go on from the wall clock: \
             --data-dir keeps both, --restart-grace lets old leases run out first"
        ),
        Some(folder) => {
            info!(data_dir = %folder.display(), "every grant and release is on disk before it is told");
        }
    }
    if matches!(config.client_token, SecretSource::None) && !config.listen.ip().is_loopback() {
        warn!(listen = %config.listen, "other machines are served without a client secret");
    }
}

async fn end_grace(shared: Arc<Shared>, grace: Duration) {
    info!(seconds = grace.as_secs(), "clients are told to wait until old leases have run out");
    sleep(grace).await;
    let ended = shared.phase.send_if_modified(|phase| {
        let ends = *phase == Phase::Grace;
        if ends {
            *phase = Phase::Serving;
        }
        ends
    });
    if ended {
        info!("old leases have run out: serving");
    }
}

/// Where a program on this machine reaches what listens at this address.
fn dialable(address: SocketAddr) -> SocketAddr {
    match address {
        _ if !address.ip().is_unspecified() => address,
        SocketAddr::V4(_) => (Ipv4Addr::LOCALHOST, address.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::LOCALHOST, address.port()).into(),
    }
}

#[cfg(test)]
mod tests;
