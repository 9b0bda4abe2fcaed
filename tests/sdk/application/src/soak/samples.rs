//! Measures the resource usage of the processes that live through a soak test.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Instant;

use rustix::process::Pid;

use super::trend::{Level, Trend};
use crate::deployment::Deployment;

/// The limit of the history's files. They take hours to reach it at this load, so they cannot level off.
const MAX_HISTORY_KIB: u64 = 32 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    MemoryKib,
    Descriptors,
    Threads,
    DiskKib,
    HistoryKib,
}

impl Resource {
    fn level(self) -> Level {
        if matches!(self, Self::Descriptors | Self::Threads) { Level::Median } else { Level::Minimum }
    }

    fn is_growing(self, trend: &Trend) -> bool {
        match self {
            Self::MemoryKib => trend.is_growing(256),
            // One WAL file, which can take longer than a quarter of the run to fill.
            Self::DiskKib => trend.is_growing(8 << 10),
            Self::Descriptors | Self::Threads => trend.is_growing(2),
            Self::HistoryKib => trend.peak > MAX_HISTORY_KIB,
        }
    }
}

pub(super) struct Samples {
    start: Instant,
    file: File,
    /// The processes at the start. Later ones, such as the CLI's commands, are short-lived.
    processes: Vec<(String, Vec<Pid>)>,
    series: BTreeMap<(String, Resource), Vec<(u64, u64)>>,
}

impl Samples {
    pub(super) fn create(deployment: &Deployment, path: &Path) -> Self {
        let mut file = File::create(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        writeln!(file, "seconds,process,resource,value").unwrap();
        let clients = deployment.services.iter().chain(&deployment.holders);
        let clients = clients.map(|client| (client.name.clone(), client.processes()));
        let servers = deployment.servers.survivors().map(|(name, pid)| (name, vec![pid]));
        Self {
            start: Instant::now(),
            file,
            processes: clients.chain(servers).collect(),
            series: BTreeMap::new(),
        }
    }

    pub(super) fn take(&mut self, deployment: &Deployment) {
        let seconds = self.start.elapsed().as_secs();
        let mut add = |name: &str, resource, value| {
            writeln!(self.file, "{seconds},{name},{resource:?},{value}").unwrap();
            self.series.entry((name.to_owned(), resource)).or_default().push((seconds, value));
        };
        for (name, pids) in &mut self.processes {
            // The ID of a process that has exited may be reused.
            pids.retain(|&pid| usage(pid).is_some());
            assert!(!pids.is_empty(), "{name} has exited");
            let usages: Vec<_> = pids.iter().copied().filter_map(usage).collect();
            for (index, resource) in
                (0..).zip([Resource::MemoryKib, Resource::Descriptors, Resource::Threads])
            {
                add(name, resource, usages.iter().map(|usage| usage[index]).sum());
            }
        }
        for (name, directory) in deployment.servers.data_directories() {
            let history = size(&directory.join("history"));
            add(&name, Resource::DiskKib, size(&directory).saturating_sub(history) >> 10);
            add(&name, Resource::HistoryKib, history >> 10);
        }
    }

    /// Prints the trend of each series, and returns the names of those that grow.
    pub(super) fn report(&self) -> Vec<String> {
        let mut growing = Vec::new();
        for ((name, resource), series) in &self.series {
            let trend = Trend::of(series, resource.level()).expect("the run is too short for a verdict");
            println!("{name:20} {:12} {trend}", format!("{resource:?}"));
            growing.extend(resource.is_growing(&trend).then(|| format!("{resource:?} of {name}")));
        }
        growing
    }
}

/// The memory, descriptors and threads of a running process. Mapped files are omitted from the memory, because
/// the kernel loads and evicts their pages at any time.
fn usage(pid: Pid) -> Option<[u64; 3]> {
    let directory = Path::new("/proc").join(pid.as_raw_pid().to_string());
    let status = fs::read_to_string(directory.join("status")).ok()?;
    let field = |name| -> Option<u64> {
        status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
    };
    let descriptors = fs::read_dir(directory.join("fd")).ok()?.count() as u64;
    Some([field("RssAnon:")? + field("VmSwap:")?, descriptors, field("Threads:")?])
}

/// The bytes in a file or a directory, whose files may be deleted meanwhile.
fn size(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |metadata| metadata.len()),
    }
}
