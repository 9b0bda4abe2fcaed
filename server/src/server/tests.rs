use std::path::Path;

use ticketing_test_support::{Authority, Identity, Raw, free_addr, wait_until};
use tokio::time::timeout;

use super::*;
use crate::client::mailbox::Inspect;
use crate::config::{Secrets, Settings};

const TIMEOUT: Duration = Duration::from_secs(20);

async fn server() -> Server {
    let any_port = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    let settings = Settings { listen: any_port, admin: any_port, ..Settings::default() };
    Server::spawn(settings.validate(Secrets::default()).unwrap()).await.unwrap()
}

/// Whether `/readyz` succeeds.
async fn ready(server: &Server) -> bool {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    let mut admin = tokio::net::TcpStream::connect(server.admin_addr().unwrap()).await.unwrap();
    admin.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").await.unwrap();
    let mut page = String::new();
    admin.read_to_string(&mut page).await.unwrap();
    page.starts_with("HTTP/1.0 200")
}

#[tokio::test]
async fn exit_of_an_essential_task_is_detected() {
    let tasks: [fn(&Server) -> &JoinHandle<()>; 2] =
        [|server| &server.instance.driver, |server| &server.instance.listener];
    for task in tasks {
        let mut server = server().await;
        assert!(ready(&server).await);
        assert!(timeout(Duration::from_millis(50), server.failed()).await.is_err());
        task(&server).abort();
        timeout(TIMEOUT, server.failed()).await.unwrap();
        assert!(!ready(&server).await);
    }
    let mut server = server().await;
    server.instance.admin.as_ref().unwrap().abort();
    timeout(TIMEOUT, server.failed()).await.unwrap();
}

/// The settings of a server in memory, a standalone one on disk, and a cluster member with each kind of
/// directory. All addresses are fixed, so that a second start needs the same resources.
fn every_mode(directory: &Path) -> [Settings; 4] {
    let secret = directory.join("peer-secret");
    std::fs::write(&secret, "0123456789abcdef0123456789abcdef").unwrap();
    let standalone =
        || Settings { listen: Some(free_addr()), admin: Some(free_addr()), ..Settings::default() };
    let member = || Settings {
        cluster: Some(
            ["a", "b", "c"].map(|name| format!("{name}={}@{}", free_addr(), free_addr())).join(","),
        ),
        slot: Some("a".to_owned()),
        peer_secret_file: Some(secret.clone()),
        init: Some(true),
        ..standalone()
    };
    [
        standalone(),
        Settings { data_dir: Some(directory.join("standalone")), threads: Some(2), ..standalone() },
        Settings { data_dir: Some(directory.join("member")), ..member() },
        Settings { state_dir: Some(directory.join("state")), ..member() },
    ]
}

async fn start(settings: &Settings) -> Result<Server, StartError> {
    Server::spawn(settings.clone().validate(Secrets::default()).unwrap()).await
}

fn alive_tasks() -> usize {
    tokio::runtime::Handle::current().metrics().num_alive_tasks()
}

#[tokio::test]
async fn a_stopped_or_dropped_server_releases_everything() {
    let directory = tempfile::tempdir().unwrap();
    for settings in every_mode(directory.path()) {
        for is_graceful in [true, false, true] {
            let server = start(&settings).await.unwrap();
            let addresses = [server.client_addr(), server.admin_addr().unwrap()];
            let _idle = addresses.map(|address| std::net::TcpStream::connect(address).unwrap());
            ready(&server).await;
            let shared = Arc::downgrade(&server.instance.shared);
            let stopping = Instant::now();
            if is_graceful {
                server.shutdown(async {}).await;
            } else {
                drop(server);
            }
            // A stop waits for a slow disk only this long. One that returns sooner has released everything.
            if stopping.elapsed() >= runtime::CLOSE_TIMEOUT {
                while shared.strong_count() > 0 && stopping.elapsed() < TIMEOUT {
                    sleep(Duration::from_millis(10)).await;
                }
            }
            assert_eq!((alive_tasks(), shared.strong_count()), (0, 0), "{settings:?}");
        }
    }
}

#[tokio::test]
async fn a_stop_waits_for_every_thread_that_uses_the_server() {
    for is_graceful in [true, false] {
        let server = server().await;
        // Stands in for the thread of the history or of the event log, in a write that does not return.
        let _in_use = Arc::clone(&server.instance.shared);
        let stopping = Instant::now();
        if is_graceful {
            server.shutdown(async {}).await;
        } else {
            drop(server);
        }
        assert!(stopping.elapsed() >= runtime::CLOSE_TIMEOUT, "is_graceful: {is_graceful}");
    }
}

#[tokio::test]
async fn a_failed_start_releases_everything() {
    let directory = tempfile::tempdir().unwrap();
    for settings in every_mode(directory.path()) {
        let occupied = std::net::TcpListener::bind(settings.admin.unwrap()).unwrap();
        assert!(matches!(start(&settings).await, Err(StartError::Listen { setting: "admin", .. })));
        assert_eq!(alive_tasks(), 0);
        drop(occupied);
        drop(start(&settings).await.unwrap());
    }
}

#[tokio::test]
async fn a_blocked_write_delays_neither_shutdown_nor_the_ports() {
    let server = server().await;
    let address = server.client_addr();
    let (_unblock, blocked) = std::sync::mpsc::channel::<()>();
    let hang = async { drop(tokio::task::spawn_blocking(move || blocked.recv())) };
    server.runtime.spawn(hang).await.unwrap();
    timeout(TIMEOUT, server.shutdown(std::future::pending())).await.unwrap();
    bind("listen", address).unwrap();
}

#[tokio::test]
async fn sessions_are_served_while_tls_handshakes_wait_for_their_thread() {
    let authority = Authority::new();
    let Identity { certificate, key } = authority.issue("server", &["localhost"]);
    let settings = Settings {
        listen: Some(free_addr()),
        tls_cert: Some(certificate),
        tls_key: Some(key),
        ..Settings::default()
    };
    let server = start(&settings).await.unwrap();
    let (address, config) = (server.client_addr(), authority.client_config());
    let open = move || {
        let mut session = Raw::connect_tls(address, "localhost", Arc::clone(&config));
        session.handshake(b"", false);
        session
    };
    let mut established = open();
    let (unblock, blocked) = std::sync::mpsc::channel::<()>();
    server.instance._tls_runtime.as_ref().unwrap().spawn(async move { blocked.recv() });

    let connecting = std::thread::spawn(open);
    while server.instance.shared.counters.accepted.get() < 2 {
        established.acquire_and_release("key");
    }
    for _ in 0..200 {
        established.acquire_and_release("key");
    }
    assert!(!connecting.is_finished(), "the handshake ran on the thread of the sessions");
    drop(unblock);
    connecting.join().unwrap().acquire_and_release("key");
}

/// The simulation covers a server with one thread.
#[tokio::test]
#[ignore = "slow: an engine counts as hung after five seconds"]
async fn a_leader_with_several_threads_is_replaced_if_its_engine_hangs() {
    let members = ["a", "b", "c"].map(|name| format!("{name}={}@{}", free_addr(), free_addr())).join(",");
    let mut servers = Vec::new();
    for name in ["a", "b", "c"] {
        let settings = Settings {
            cluster: Some(members.clone()),
            slot: Some(name.to_owned()),
            init: Some(name == "a"),
            restart_grace: (name == "a").then_some(0),
            threads: Some(3),
            ..Settings::default()
        };
        let secrets = Secrets { peer_secret: Some(vec![b'x'; 32]), ..Secrets::default() };
        servers.push(Server::spawn(settings.validate(secrets).unwrap()).await.unwrap());
    }
    let is_leader = |server: &Server| server.instance.shared.status.borrow().leader == Leader::Local;
    wait_until("a leader is elected", TIMEOUT, || servers.iter().any(is_leader));
    let hung = servers.iter().find(|server| is_leader(server)).unwrap();
    let (_unblock, blocked) = std::sync::mpsc::channel::<()>();
    // Lets the other workers take over the thread's tasks, which is the case in which Raft continues.
    let hang = Inspect(Box::new(move |_, _| _ = tokio::task::block_in_place(|| blocked.recv())));
    hung.instance.shared.driver.send(Message::Inspect(hang)).await.unwrap();
    wait_until("only another node is the leader", TIMEOUT, || {
        !is_leader(hung) && servers.iter().any(is_leader)
    });
}
