//! One run of a subject, with its server and its rival.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use ticketing::blocking::TicketBroker;
use ticketing_chaos::{Location, Proxy};
use ticketing_test_support::{Server, free_addr};

use crate::report::{self, Report};
use crate::subject::{self, Subject};

/// The subjects have their own process groups, so Ctrl-C must unwind to stop them.
pub(crate) static IS_INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// The liveness deadline of every wait.
const TIMEOUT: Duration = Duration::from_secs(60);

const KEY: &str = "lifecycle";
const SECRET: &str = "client-secret-of-the-test";

/// Thread pools are sized by the number of processors, and small pools hide concurrency bugs.
const EIGHT_PROCESSORS: [(&str, &str); 3] =
    [("GOMAXPROCS", "8"), ("TOKIO_WORKER_THREADS", "8"), ("JDK_JAVA_OPTIONS", "-XX:ActiveProcessorCount=8")];

pub(crate) struct Cell<'a> {
    pub(crate) subject: &'a Subject,
    /// The subject's path to the server.
    pub(crate) link: Proxy,
    directory: PathBuf,
    process: Child,
    rival: TicketBroker,
    /// The time at which the rival received the lock.
    granted: Arc<OnceLock<u64>>,
    server: Server,
}

impl<'a> Cell<'a> {
    /// Returns once the subject holds the lock and the rival waits for it.
    pub(crate) fn start(subject: &'a Subject, directory: &Path, case: &str, lease: u64) -> Self {
        let server = Server::builder().secret(SECRET).start();
        let link = Proxy::start(free_addr(), server.addr(), &Location::default());
        let secret_file = directory.join("secret");
        fs::write(&secret_file, SECRET).unwrap();
        fs::set_permissions(&secret_file, Permissions::from_mode(0o600)).unwrap();
        fs::set_permissions(directory, Permissions::from_mode(0o755)).unwrap();
        let log = File::create(directory.join("subject.log")).unwrap();
        let mut command = subject.command();
        command
            .envs([("CASE", case), ("KEY", KEY), ("LEASE", &lease.to_string())])
            .env("REPORT", directory.join("report"))
            .env("TICKETING_SERVERS", format!("localhost:{}", link.addr().port()))
            .env("TICKETING_CLIENT_SECRET_FILE", secret_file)
            .envs(["fork", "threads"].contains(&case).then(|| ("LD_PRELOAD", shim())))
            // Meant for the test itself. The CLI warns about variables that it does not know.
            .env_remove("TICKETING_SERVER_BIN")
            .envs(EIGHT_PROCESSORS)
            .process_group(0)
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        let rival =
            TicketBroker::builder().address(server.addr().to_string()).secret(SECRET).build().unwrap();
        let (directory, process) = (directory.to_owned(), command.spawn().unwrap());
        let mut cell = Self { subject, link, directory, process, rival, granted: Arc::default(), server };
        cell.queue_rival();
        cell
    }

    fn queue_rival(&mut self) {
        self.wait("the first step", |cell| {
            assert!(cell.exit_status().is_none(), "the subject exited before its first step");
            cell.report().has("step")
        });
        let (rival, granted) = (self.rival.clone(), Arc::clone(&self.granted));
        thread::spawn(move || {
            if let Ok(ticket) = rival.acquire(KEY, Duration::from_secs(250), Duration::from_secs(250)) {
                granted.set(report::now()).unwrap();
                drop(ticket.into_grant());
            }
        });
        self.wait("the rival to queue", |cell| {
            assert!(cell.granted().is_none(), "the subject did not hold the lock");
            cell.rival.status(KEY).is_ok_and(|status| status.waiters > 0)
        });
    }

    pub(crate) fn report(&self) -> Report {
        Report::read(&self.directory.join("report"))
    }

    pub(crate) fn granted(&self) -> Option<u64> {
        self.granted.get().copied()
    }

    /// Creates or removes the file `$REPORT.NAME`.
    pub(crate) fn set_flag(&self, name: &str, is_set: bool) {
        let path = self.directory.join(format!("report.{name}"));
        if is_set { fs::write(path, "") } else { fs::remove_file(path) }.unwrap();
    }

    /// The main process, which leads the subject's process group.
    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.process)
    }

    /// The process that contains the client.
    pub(crate) fn client_pid(&self) -> Pid {
        let declared = fs::read_to_string(self.directory.join("report.pid"));
        declared.map_or_else(|_| self.pid(), |text| Pid::from_raw(text.trim().parse().unwrap()).unwrap())
    }

    fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.try_wait().unwrap()
    }

    /// Polls for a condition, and fails as soon as a check reports the rival's lock as held.
    pub(crate) fn wait(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        let start = Instant::now();
        loop {
            let is_met = condition(self);
            assert!(!IS_INTERRUPTED.load(Ordering::Relaxed), "interrupted");
            self.assert_none_after_grant("step held");
            if is_met {
                return;
            }
            assert!(start.elapsed() < TIMEOUT, "timed out waiting for {what}");
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits for an event that starts with `prefix`, and returns it.
    pub(crate) fn wait_event(&mut self, prefix: &'static str) -> String {
        self.wait(&format!("{prefix:?}"), |cell| cell.report().has(prefix));
        self.report().events(prefix).next().unwrap().1.clone()
    }

    pub(crate) fn wait_grant(&mut self) {
        self.wait("the rival's grant", |cell| cell.granted().is_some());
    }

    pub(crate) fn wait_exit(&mut self) -> ExitStatus {
        self.wait("the process to exit", |cell| cell.exit_status().is_some());
        self.exit_status().unwrap()
    }

    pub(crate) fn assert_none_after_grant(&self, prefix: &'static str) {
        if let (Some(granted), Some(last)) = (self.granted(), self.report().last(prefix)) {
            assert!(last <= granted, "{prefix:?} {} ms after the rival's grant", last - granted);
        }
    }
}

impl Drop for Cell<'_> {
    fn drop(&mut self) {
        let _ = kill_process_group(self.pid(), Signal::KILL);
        let _ = self.process.wait();
        let _ = fs::write(self.directory.join("server.log"), self.server.log());
        self.rival.close();
    }
}

fn shim() -> PathBuf {
    subject::target().join("lifecycle/shim.so")
}

/// The rename keeps a concurrent run from loading half a library.
pub(crate) fn build_shim() {
    let command = r#"cc -shared -fPIC -Wall -Wextra -Werror -o "$TARGET/lifecycle/shim.$$" src/shim.c -ldl &&
        mv "$TARGET/lifecycle/shim.$$" "$TARGET/lifecycle/shim.so""#;
    subject::build(Path::new(env!("CARGO_MANIFEST_DIR")), command);
}
