//! The processes of one service, and its links to the cluster.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use ticketing_chaos::{Location, Proxy};

use crate::servers::Servers;

/// Thread pools are sized by the number of processors, and small pools hide concurrency bugs.
const EIGHT_PROCESSORS: [(&str, &str); 3] =
    [("GOMAXPROCS", "8"), ("TOKIO_WORKER_THREADS", "8"), ("JDK_JAVA_OPTIONS", "-XX:ActiveProcessorCount=8")];

/// The recipients of a signal.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    Process,
    Group,
    /// The process and all its descendants, as with systemd.
    Tree,
}

pub(crate) struct Service {
    pub(crate) name: String,
    /// One proxy per node.
    pub(crate) links: Vec<Proxy>,
    /// Whether the test has asked the process to exit.
    pub(crate) may_exit: bool,
    command: Command,
    process: Child,
}

impl Service {
    pub(crate) fn start(
        name: &str,
        shell_command: &str,
        servers: &Servers,
        store: SocketAddr,
        logs: &Path,
    ) -> Self {
        let link = |node| Proxy::start(ticketing_test_support::free_addr(), node, &Location::default());
        let links: Vec<_> = servers.addresses().into_iter().map(link).collect();
        let addresses: Vec<_> = links.iter().map(|link| link.addr().to_string()).collect();
        let log = File::create(logs.join(format!("{name}.log"))).unwrap();
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("exec env {shell_command}")])
            .env("SERVICE_NAME", name)
            .env("STORE_ADDRESS", store.to_string())
            .env("TICKETING_SERVERS", addresses.join(","))
            .env("TICKETING_CLIENT_SECRET_FILE", servers.client_secret_file())
            // Meant for the test itself. The CLI warns about variables that it does not know.
            .env_remove("TICKETING_SERVER_BIN")
            .env_remove("TICKETING_BIN")
            .envs(EIGHT_PROCESSORS)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        Self { name: name.to_owned(), links, may_exit: false, process: command.spawn().unwrap(), command }
    }

    pub(crate) fn restart(&mut self) {
        self.process.wait().unwrap();
        (self.process, self.may_exit) = (self.command.spawn().unwrap(), false);
    }

    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.try_wait().unwrap()
    }

    pub(crate) fn processes(&self) -> Vec<Pid> {
        tree(Pid::from_child(&self.process))
    }

    pub(crate) fn signal(&mut self, signal: Signal, scope: Scope) {
        self.may_exit |= [Signal::TERM, Signal::KILL].contains(&signal);
        let pid = Pid::from_child(&self.process);
        // A recipient may already have exited.
        match scope {
            Scope::Process => _ = kill_process(pid, signal),
            Scope::Group => _ = kill_process_group(pid, signal),
            Scope::Tree => tree(pid).into_iter().for_each(|pid| _ = kill_process(pid, signal)),
        }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        if self.exit_status().is_none() {
            self.signal(Signal::KILL, Scope::Tree);
        }
        self.signal(Signal::KILL, Scope::Group);
        let _ = self.process.wait();
    }
}

/// A process and its descendants, parents first.
fn tree(root: Pid) -> Vec<Pid> {
    let parse = |text: &str| Pid::from_raw(text.parse().ok()?);
    let with_parent = |entry: fs::DirEntry| {
        let pid = parse(entry.file_name().to_str()?)?;
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        Some((pid, parse(stat.rsplit_once(") ")?.1.split(' ').nth(1)?)?))
    };
    let processes: Vec<_> = fs::read_dir("/proc").unwrap().flatten().filter_map(with_parent).collect();
    let (mut tree, mut visited) = (vec![root], 0);
    while let Some(&next) = tree.get(visited) {
        tree.extend(processes.iter().filter(|&&(_, parent)| parent == next).map(|&(pid, _)| pid));
        visited += 1;
    }
    tree
}
