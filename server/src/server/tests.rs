use std::path::Path;

use ticketing_test_support::free_addr;
use tokio::time::timeout;

use super::*;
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
