//! Resource usage of a process, read from `/proc`.

use std::fs;

use rustix::process::Pid;

/// The resource usage of a process.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// Resident memory, in bytes.
    pub rss: u64,
    /// Open file descriptors.
    pub descriptors: usize,
    /// CPU time so far, in clock ticks of 10 ms.
    pub cpu_ticks: u64,
}

impl Usage {
    /// Reads the current usage of a process.
    #[must_use]
    pub fn of(pid: Pid) -> Self {
        let dir = format!("/proc/{}", pid.as_raw_pid());
        let read = |file: &str| {
            fs::read_to_string(format!("{dir}/{file}"))
                .unwrap_or_else(|error| panic!("{dir}/{file}: {error}"))
        };
        let status = read("status");
        let rss_kib: u64 = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))
            .and_then(|value| value.trim().strip_suffix(" kB"))
            .map_or(0, |value| value.parse().expect("a number of KiB"));
        let stat = read("stat");
        // The name in parentheses can contain any character. utime and stime are fields 12 and 13 after
        // it.
        let (_, after_name) = stat.rsplit_once(") ").expect("a process name");
        let ticks = after_name
            .split(' ')
            .skip(11)
            .take(2)
            .map(|field| field.parse::<u64>().expect("a number of ticks"));
        let descriptors = fs::read_dir(format!("{dir}/fd")).expect("list the open descriptors").count();
        Self { rss: rss_kib * 1024, descriptors, cpu_ticks: ticks.sum() }
    }
}
