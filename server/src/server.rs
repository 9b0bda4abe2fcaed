//! Server startup and shutdown.

mod client_port;
mod grace;
mod reload;
mod restart;
mod runtime;
mod watchdog;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ticketing_cluster::{Cluster, Stage};
use ticketing_protocol::handshake::Domain;
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{error, info, warn};

use crate::admin::forced_releases::ForcedReleases;
use crate::admin::listings::Listings;
use crate::admin::member_health::HealthTracker;
use crate::admin::state::Admin;
use crate::admin::symptoms::Symptoms;
use crate::admin::{disk_space, history_parts, pages};
use crate::client::key_exchange::KeyExchangePool;
use crate::client::listener::{self, bind, bind_low_latency};
use crate::client::mailbox::Message;
use crate::clock::Clock;
use crate::config::command::dialable;
use crate::config::{SecretSource, ValidSettings};
use crate::credentials::Credentials;
use crate::driver::interceptor::Interceptor;
use crate::driver::recorder::Recorder;
use crate::driver::{Driver, Published, QueueWriter};
use crate::engine::{engine, random};
use crate::expired_leases;
use crate::history::archiver::Archiver;
use crate::history::sweep;
use crate::history::writer::Writer;
use crate::mode::Mode;
use crate::phase::Phase;
use crate::server::runtime::ServerRuntime;
use crate::shared::{Shared, StopGuard};
use crate::start_error::StartError;
use crate::status::Leader;

/// The minimum drain time, so that requests that were in flight when the drain started get a response.
const MIN_DRAIN: Duration = Duration::from_millis(500);

/// How long a standalone server may take to recover its locks.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a leader tries to transfer leadership before it drains.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the server keeps serving releases. A lease can be far longer than an operator would
/// wait for a shutdown.
const MAX_DRAIN: Duration = Duration::from_secs(2);

/// Limit for the leadership transfer, the drain and the wait for rejoining nodes together.
const SERVING_TIMEOUT: Duration = Duration::from_millis(2500);

/// How long sessions may take to notify their clients and close.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the log may take to complete its pending writes. Interrupting this is safe.
const LOG_CLOSE_TIMEOUT: Duration = Duration::from_millis(1500);

/// Limit for all steps of a graceful shutdown together.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(4500);

/// Limit for a graceful shutdown and the release of all resources after it.
const EXIT_TIMEOUT: Duration = Duration::from_millis(4750);

/// How long a removed node keeps serving its status, so that `resize` can distinguish the removal from a crash.
const REMOVAL_LINGER: Duration = Duration::from_secs(3);

/// The reason why a server stopped without a shutdown request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// An internal error or a disk failure; the log has the details.
    Failed,
    /// An operator replaced this member with another process, or removed it.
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
    /// Starts a server on as many new threads as the `threads` setting specifies.
    ///
    /// # Errors
    /// [`StartError`] names the cause. A failed or cancelled start leaves nothing running or locked.
    pub async fn spawn(settings: ValidSettings) -> Result<Self, StartError> {
        Self::start_with(settings, ()).await
    }

    pub(crate) async fn start_with(
        config: ValidSettings,
        interceptor: impl Interceptor,
    ) -> Result<Self, StartError> {
        let mut runtime =
            ServerRuntime::start("server", config.threads).await.map_err(|error| no_thread(&error))?;
        let (tls, (open, is_open)) = (config.tls.is_some(), watch::channel(false));
        let instance = runtime
            .spawn(Instance::start(config, interceptor, runtime.guard.upgrade(), is_open))
            .await
            .map_err(|error| no_thread(&error))??;
        runtime.cluster.clone_from(&instance.cluster);

        // A cancelled start skips the drain. The server therefore announces itself and serves its first connection only
        // after the last `await`, when the caller is certain to receive it and can stop it gracefully.
        let client = instance.client_addr;
        match instance.admin_addr {
            Some(admin) => info!(%client, %admin, tls, "listening"),
            None => info!(%client, tls, "listening"),
        }
        open.send_replace(true);
        Ok(Self { instance, runtime })
    }

    pub(crate) fn cluster(&self) -> Option<Cluster> {
        self.instance.cluster.clone()
    }

    /// The bound client address.
    #[must_use]
    pub const fn client_addr(&self) -> SocketAddr {
        self.instance.client_addr
    }

    /// The bound address of the admin API, if it is enabled.
    #[must_use]
    pub const fn admin_addr(&self) -> Option<SocketAddr> {
        self.instance.admin_addr
    }

    /// Reloads secrets, certificates and the tenants file in the background and logs the result. If a file is
    /// invalid, its previous version stays in use, and the others are reloaded.
    pub fn reload(&self) {
        self.instance.reload.notify_one();
    }

    /// Completes if the server fails or is replaced, and returns the reason.
    pub async fn failed(&mut self) -> StopReason {
        self.instance.failed().await
    }

    /// Stops gracefully: transfers leadership, rejects new acquires, serves releases for up to 2 seconds or
    /// until `hurry` completes, then closes every connection. A standalone server with a data directory rejects
    /// only clients that cannot reattach after a restart. Takes less than 5 seconds, even with a hung
    /// disk, and releases everything that [dropping the server](Self) releases.
    pub async fn shutdown(self, hurry: impl Future<Output = ()>) {
        let (Self { instance, runtime }, start) = (self, Instant::now());
        let (keep_draining, hurried) = oneshot::channel::<()>();
        let stopped = runtime.spawn(instance.shutdown(async { hurried.await.unwrap_or_default() }));
        let relay_hurry = async {
            hurry.await;
            drop(keep_draining);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            stopped = timeout_at(start + SHUTDOWN_TIMEOUT, stopped) => {
                if stopped.is_err() {
                    warn!("graceful shutdown timed out");
                }
            }
            () = relay_hurry => {}
        }
        runtime.close(start + EXIT_TIMEOUT).await;
        info!("stopped");
    }
}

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
    event_log: Option<Writer>,
    archiver: Archiver,
    /// The replicated log; `None` for an in-memory standalone server.
    cluster: Option<Cluster>,
    has_peers: bool,
    _tls_runtime: Option<ServerRuntime>,
}

impl Instance {
    async fn start(
        config: ValidSettings,
        interceptor: impl Interceptor,
        stop_guard: Option<Arc<StopGuard>>,
        is_open: watch::Receiver<bool>,
    ) -> Result<Self, StartError> {
        let credentials = Credentials::load(&config).await?;
        let member = config.cluster.as_ref().zip(credentials.peer().cloned());
        let engine = engine(&config)?;

        let mode = match (member, &config.data_dir) {
            (Some((membership, peer)), _) => Mode::member(membership, peer, &config, engine).await?,
            (None, Some(directory)) => Mode::durable(directory, &config, engine).await?,
            (None, None) => Mode::in_memory(engine)?,
        };

        let (clients, client_addr) = bind_low_latency("listen", config.listen)?;
        let admin = config.admin.map(|address| bind("admin", address)).transpose()?;
        let admin_addr = admin.as_ref().map(|(_, address)| *address);

        let run = if config.cluster.is_none() { Some(u32::from_ne_bytes(random()?)) } else { None };
        let (shared, inbox) = Shared::new(&config, credentials, Clock::SYSTEM, mode.status.clone(), run);
        let shared = Arc::new(Shared { _stop_guard: stop_guard, ..shared });

        let mut tls_runtime = None;
        if config.tls.is_some() {
            let runtime =
                ServerRuntime::start("tls", config.threads).await.map_err(|error| no_thread(&error))?;
            shared.key_exchanges.get_or_init(|| KeyExchangePool::new(runtime.handle.clone()));
            tls_runtime = Some(runtime);
        }

        let published = Published::new(Arc::clone(&shared.counters.busy));
        let event_log = start_history(&config, &shared, &published)?;
        let archiver = Archiver::start(&shared, &published);
        let (expired, expired_receiver) = expired_leases::channel();
        log_start(&config, mode.status.domain);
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
            places: QueueWriter::default(),
            handover: shared.handover(),
            expired,
            recorder: Recorder::new(shared.history.clone()),
            addresses: Arc::clone(&shared.addresses),
            interceptor,
        };
        tokio::spawn(expired_leases::log(expired_receiver, Arc::clone(&shared), published.clone()));
        if let Some(cluster) = cluster.as_ref().filter(|_| has_peers) {
            tokio::spawn(Arc::clone(&shared).announce_voters(cluster.voters()));
            tokio::spawn(client_port::announce(Arc::clone(&shared), cluster.clone(), client_addr));
            tokio::spawn(watchdog::run(Arc::clone(&shared), cluster.clone()));
        }
        let driver = tokio::spawn(driver.run());
        if let Some(cluster) = cluster.as_ref().filter(|_| !has_peers) {
            // A standalone server depends on no peer, so it finishes recovery before it accepts clients.
            let mut statuses = shared.status.subscribe();
            let serving = statuses.wait_for(|status| status.leader == Leader::Local);
            let is_serving = tokio::select! {
                serving = timeout(RECOVERY_TIMEOUT, serving) => serving.is_ok(),
                () = cluster.ended() => false,
            };
            if !is_serving {
                return Err(StartError::NoRecovery);
            }
        }

        grace::start(&shared, config.restart_grace, cluster.as_ref());
        let listener = tokio::spawn(once_open(is_open.clone(), listener::run(clients, Arc::clone(&shared))));
        let disk_space = disk_space::watch(config.data_dir.clone());
        let admin = admin.map(|(socket, _)| {
            let admin = Admin {
                shared: Arc::clone(&shared),
                published: published.clone(),
                cluster: cluster.clone(),
                has_peers,
                listener: listener.abort_handle(),
                started: Instant::now(),
                restart_grace: config.restart_grace,
                scan_permit: Arc::new(Semaphore::new(1)),
                listings: Listings::default(),
                history_permit: Arc::new(Semaphore::new(1)),
                member_health: HealthTracker::default(),
                symptoms: Symptoms::default(),
                forced: ForcedReleases::default(),
                disk_space,
            };
            tokio::spawn(history_parts::serve_members(admin.clone()));
            tokio::spawn(once_open(is_open, pages::serve(socket, admin)))
        });

        let reload = Arc::new(Notify::new());
        tokio::spawn(reload::run(Arc::clone(&shared), cluster.clone(), Arc::clone(&reload)));

        Ok(Self {
            client_addr,
            admin_addr,
            shared,
            published,
            driver,
            listener,
            admin,
            reload,
            event_log,
            archiver,
            cluster,
            has_peers,
            _tls_runtime: tls_runtime,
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
            ended = &mut self.driver => ("driver task", ended),
            ended = &mut self.listener => ("client listener task", ended),
            ended = admin => ("admin API task", ended),
            () = superseded => {
                return self.stop_reason().await;
            }
        };
        match ended {
            Ok(()) => error!("{what} exited unexpectedly"),
            Err(error) => error!(%error, "{what} exited unexpectedly"),
        }
        StopReason::Failed
    }

    /// Why the cluster node has ended.
    async fn stop_reason(&self) -> StopReason {
        let Some(cluster) = self.cluster.as_ref().filter(|it| it.state().borrow().stage == Stage::Superseded)
        else {
            return StopReason::Failed;
        };
        if self.admin.is_some() && cluster.status().plan.is_some_and(|plan| plan.kind == "resize") {
            sleep(REMOVAL_LINGER).await;
        }
        StopReason::Replaced
    }

    async fn shutdown(self, hurry: impl Future<Output = ()>) {
        let (shared, start) = (&self.shared, Instant::now());
        self.archiver.save_holders().await;
        // Before the drain, so that no client is rejected during the transfer.
        if let Some(cluster) = self.cluster.as_ref().filter(|_| self.has_peers) {
            cluster.hand_over(TRANSFER_TIMEOUT).await;
        }

        shared.phase.send_replace(Phase::Draining);
        let _ = shared.driver.send(Message::Drain).await;
        let draining = Instant::now();
        let restarts = self.cluster.is_some() && !self.has_peers;
        // The clients that can reattach need no drain: they release their locks after the restart.
        let spared = || if restarts { shared.senders.len() as u64 } else { 0 };
        let drained = async {
            while shared.counters.connections.get() > spared()
                && (self.published.read().engine.held > 0 || draining.elapsed() < MIN_DRAIN)
                && draining.elapsed() < MAX_DRAIN
                && start.elapsed() < SERVING_TIMEOUT
            {
                sleep(Duration::from_millis(10)).await;
            }
            if restarts {
                restart::pause_clients(shared, &self.published, start + SERVING_TIMEOUT).await;
            }
        };
        let peers_rejoined = async {
            if let Some(cluster) = self.cluster.as_ref().filter(|_| self.has_peers) {
                cluster.let_others_return(SERVING_TIMEOUT.saturating_sub(start.elapsed())).await;
            }
        };
        tokio::select! {
            ((), ()) = async { tokio::join!(drained, peers_rejoined) } => {}
            () = hurry => info!("drain skipped on request"),
        }

        shared.phase.send_replace(Phase::Ending);
        let ending = Instant::now();
        while shared.counters.connections.get() > 0 && ending.elapsed() < DISCONNECT_TIMEOUT {
            sleep(Duration::from_millis(5)).await;
        }
        if let Some(cluster) = &self.cluster
            && timeout(LOG_CLOSE_TIMEOUT, cluster.shutdown()).await.is_err()
        {
            warn!("closing the log timed out: no data is lost, and the next start replays the WAL");
        }
        let event_log = async {
            if let Some(event_log) = &self.event_log {
                event_log.flush().await;
            }
        };
        tokio::join!(event_log, self.archiver.flush());
    }
}

/// Runs `serve` once the start has completed, and never if it is cancelled.
async fn once_open(mut is_open: watch::Receiver<bool>, serve: impl Future<Output = ()>) {
    if is_open.wait_for(|is_open| *is_open).await.is_ok() {
        serve.await;
    }
}

/// Starts the tasks of the history. Returns the writer of the event log, if there is one.
fn start_history(
    config: &ValidSettings,
    shared: &Arc<Shared>,
    published: &Published,
) -> Result<Option<Writer>, StartError> {
    shared.addresses.enable_sweeps();
    tokio::spawn(sweep::run(Arc::clone(shared)));
    let Some((path, queue)) = config.event_log.as_ref().zip(shared.history.event_log.clone()) else {
        return Ok(None);
    };
    let writer = Writer::start(path, config.data_dir.clone(), queue, Arc::clone(shared), published.clone());
    writer.map(Some).map_err(|error| {
        let advice = "Use a file in an existing, writable directory, or a named pipe";
        let message = format!("--event-log {}: cannot open: {error}. {advice}", path.display());
        ticketing_cluster::StartError::Failed(message).into()
    })
}

fn log_start(config: &ValidSettings, domain: Option<Domain>) {
    let version = env!("CARGO_PKG_VERSION");
    match domain {
        Some(domain) => info!(version, %domain, "starting"),
        None => info!(version, "starting"),
    }
    match &config.data_dir {
        None => info!("locks are in memory only"),
        Some(directory) => {
            info!(data_dir = %directory.display(), "grants and releases are fsynced before they are acknowledged");
        }
    }
    if matches!(config.client_secret, SecretSource::None)
        && config.tenants_file.is_none()
        && !config.listen.ip().is_loopback()
    {
        warn!(listen = %config.listen, "accepting remote clients without a client secret");
    }
}

#[cfg(test)]
mod tests;
