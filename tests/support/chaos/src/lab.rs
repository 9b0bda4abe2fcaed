//! Hosts in separate network namespaces, connected by a bridge.
//!
//! The bridge has its own namespace too, so labs are isolated from each other and from the machine's
//! network. Namespace names contain the process ID, which lets the next lab find and remove the leftovers
//! of a killed run.

use std::fmt::Write as _;
use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::{Host, Partition};

/// Namespace names consist of this prefix, the process ID, the lab's number within the process, and the
/// host.
const PREFIX: &str = "ticketing-lab-";

/// A set of bridged network namespaces, which are deleted on drop.
#[derive(Debug)]
pub struct Lab {
    name: String,
    hosts: usize,
}

impl Lab {
    /// The reason why labs cannot be created on this machine, if any.
    #[must_use]
    pub fn unavailable_reason() -> Option<&'static str> {
        static MISSING: LazyLock<Option<String>> = LazyLock::new(|| probe().err());

        MISSING.as_deref()
    }

    /// Creates `hosts` fully connected hosts.
    ///
    /// # Panics
    /// If labs are unavailable; see [`Lab::unavailable_reason`].
    #[must_use]
    pub fn new(hosts: usize) -> Self {
        static LABS: AtomicUsize = AtomicUsize::new(0);

        if let Some(reason) = Self::unavailable_reason() {
            panic!("cannot create network namespaces: {reason}");
        }
        remove_leftovers();
        let name = format!("{PREFIX}{}-{}", std::process::id(), LABS.fetch_add(1, Ordering::Relaxed));
        // Constructed first, so that a panic during setup deletes the namespaces.
        let lab = Self { name, hosts };
        let switch = lab.switch();
        run(&["ip", "netns", "add", &switch]);
        run(&["ip", "-n", &switch, "link", "add", "switch", "up", "type", "bridge"]);
        for host in lab.all() {
            let (netns, port) = (lab.netns(host), port(host));
            run(&["ip", "netns", "add", &netns]);
            run(&[
                "ip", "-n", &switch, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns",
                &netns,
            ]);
            run(&["ip", "-n", &switch, "link", "set", &port, "up", "master", "switch"]);
            run(&["ip", "-n", &netns, "address", "add", &format!("{}/24", lab.ip(host)), "dev", "eth0"]);
            run(&["ip", "-n", &netns, "link", "set", "eth0", "up"]);
            run(&["ip", "-n", &netns, "link", "set", "lo", "up"]);
        }
        lab
    }

    fn all(&self) -> impl Iterator<Item = Host> + use<> {
        (0..self.hosts).map(Host)
    }

    fn switch(&self) -> String {
        format!("{}-switch", self.name)
    }

    /// The namespace of a host.
    #[must_use]
    pub fn netns(&self, host: Host) -> String {
        format!("{}-{}", self.name, host.0)
    }

    /// The address of a host.
    #[must_use]
    #[allow(clippy::unused_self)] // All labs use the same addresses, but they exist only inside a lab.
    pub fn ip(&self, host: Host) -> IpAddr {
        let last = u8::try_from(host.0 + 1).expect("fewer than 255 hosts");
        Ipv4Addr::new(10, 77, 0, last).into()
    }

    /// Replaces the current partition, and drops `loss_percent` of the packets between any two hosts.
    pub fn apply(&self, cut: &Partition, loss_percent: u8) {
        for host in self.all() {
            let mut rules = String::new();
            // Packets are dropped at the receiver, so that the sender gets no error.
            for blocked in cut.blocked_senders(host) {
                let _ = writeln!(rules, "ip saddr {} drop", self.ip(blocked));
            }
            if loss_percent > 0 {
                let _ = writeln!(rules, "iif eth0 numgen random mod 100 < {loss_percent} drop");
            }
            let script = format!(
                "table inet faults\ndelete table inet faults\ntable inet faults {{\nchain arriving {{\n\
                 type filter hook input priority 0; policy accept;\n{rules}}}\n}}\n"
            );
            run_with_input(&["ip", "netns", "exec", &self.netns(host), "nft", "-f", "-"], &script);
        }
    }

    /// Silently drops the packets above `bytes` between `host` and the `others`, as a path with a mismatched MTU does.
    /// [`Lab::apply`] removes the fault.
    pub fn drop_large_packets(&self, host: Host, others: &[Host], bytes: u16) {
        self.apply(&Partition::none(), 0);
        for (from, to) in others.iter().flat_map(|&other| [(host, other), (other, host)]) {
            let rule = format!(
                "add rule inet faults arriving ip saddr {} meta length > {bytes} drop",
                self.ip(from)
            );
            run_with_input(&["ip", "netns", "exec", &self.netns(to), "nft", "-f", "-"], &rule);
        }
    }

    /// Limits the bandwidth of a host in both directions. `None` removes the limit.
    pub fn rate(&self, host: Host, kbit: Option<u32>) {
        for (netns, device) in [(self.netns(host), "eth0".to_owned()), (self.switch(), port(host))] {
            let root = ["tc", "-n", &netns, "qdisc"];
            let of_device = ["dev", &device, "root"];
            match kbit {
                Some(kbit) => {
                    let rate = format!("{kbit}kbit");
                    let bucket = ["tbf", "rate", &rate, "burst", "4kb", "latency", "400ms"];
                    run(&[&root[..], &["replace"], &of_device, &bucket].concat());
                }
                // The command fails if there was no limit.
                None => drop(try_run(&[&root[..], &["del"], &of_device].concat(), "")),
            }
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for host in self.all() {
            let _ = try_run(&["ip", "netns", "del", &self.netns(host)], "");
        }
        let _ = try_run(&["ip", "netns", "del", &self.switch()], "");
    }
}

/// Checks for the privileges and tools that a lab requires.
fn probe() -> Result<(), String> {
    if !rustix::process::geteuid().is_root() {
        return Err("root is required".to_owned());
    }
    let paths = std::env::var_os("PATH").unwrap_or_default();
    let is_installed = |tool: &&str| std::env::split_paths(&paths).any(|dir| dir.join(tool).is_file());
    if let Some(tool) = ["ip", "tc", "nft"].into_iter().find(|tool| !is_installed(tool)) {
        return Err(format!("{tool} is not installed (Debian: apt install iproute2 nftables)"));
    }
    let netns = format!("{PREFIX}{}-probe", std::process::id());
    try_run(&["ip", "netns", "add", &netns], "")?;
    let works = try_run(&["ip", "netns", "exec", &netns, "nft", "add", "table", "inet", "probe"], "");
    let _ = try_run(&["ip", "netns", "del", &netns], "");
    works
}

fn port(host: Host) -> String {
    format!("port{}", host.0)
}

/// Deletes the labs of processes that have exited, and kills everything that runs in them.
fn remove_leftovers() {
    let names = std::fs::read_dir("/run/netns").into_iter().flatten().flatten();
    for name in names.filter_map(|entry| entry.file_name().into_string().ok()) {
        let owner = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        if owner.is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            let pids = Command::new("ip").args(["netns", "pids", &name]).output();
            let pids = pids.map(|output| output.stdout).unwrap_or_default();
            for pid in String::from_utf8_lossy(&pids).split_whitespace() {
                let pid = pid.parse().ok().and_then(rustix::process::Pid::from_raw);
                let _ = pid.map(|pid| rustix::process::kill_process(pid, rustix::process::Signal::KILL));
            }
            // Another lab may be deleting the same namespace.
            let _ = try_run(&["ip", "netns", "del", &name], "");
        }
    }
}

#[track_caller]
fn run(words: &[&str]) {
    run_with_input(words, "");
}

#[track_caller]
fn run_with_input(words: &[&str], input: &str) {
    try_run(words, input).unwrap_or_else(|error| panic!("{error}"));
}

fn try_run(words: &[&str], input: &str) -> Result<(), String> {
    let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", words.join(" "));
    let (program, args) = words.split_first().expect("a command");
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| failed(&error))?;
    // The command may exit without reading its input.
    let _ = child.stdin.take().expect("a piped stdin").write_all(input.as_bytes());
    let output = child.wait_with_output().map_err(|error| failed(&error))?;
    if output.status.success() { Ok(()) } else { Err(failed(&String::from_utf8_lossy(&output.stderr))) }
}
