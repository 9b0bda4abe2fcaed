//! The results of a run, as a table or as JSON.

use std::borrow::Cow;
use std::fmt;
use std::fs;
use std::thread;

use comfy_table::{Table, presets};
use serde::Serialize;

use crate::figures::Figures;

/// The target of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Target {
    AtLeast(f64),
    AtMost(f64),
    /// Informational only.
    None,
}

/// One figure and its target.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) what: Cow<'static, str>,
    pub(crate) value: f64,
    pub(crate) unit: &'static str,
    pub(crate) target: Target,
}

impl Finding {
    pub(crate) fn new(
        what: impl Into<Cow<'static, str>>,
        value: f64,
        unit: &'static str,
        target: Target,
    ) -> Self {
        Self { what: what.into(), value, unit, target }
    }

    /// A size without a target.
    pub(crate) fn mebibytes(what: String, bytes: u64) -> Self {
        Self::new(what, bytes as f64 / f64::from(1 << 20), "MiB", Target::None)
    }

    fn is_missed(&self) -> bool {
        // NaN counts as a miss.
        self.value.is_nan()
            || match self.target {
                Target::AtLeast(min) => self.value < min,
                Target::AtMost(max) => self.value > max,
                Target::None => false,
            }
    }

    fn target(&self) -> String {
        match self.target {
            Target::AtLeast(min) => format!("≥ {} {}", Number(min), self.unit),
            Target::AtMost(max) => format!("≤ {} {}", Number(max), self.unit),
            Target::None => String::new(),
        }
    }

    fn verdict(&self, judged: bool) -> &'static str {
        match (self.target, judged) {
            (Target::None, _) => "",
            (_, false) => "not checked",
            (_, true) if self.is_missed() => "MISS",
            (_, true) => "ok",
        }
    }
}

/// A workload and its baseline. The figures are medians over all rounds, and the ratio is the median
/// of each round's ratio.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Comparison {
    pub(crate) workload: &'static str,
    pub(crate) product: Figures,
    #[serde(rename = "floor")]
    pub(crate) baseline: Figures,
    pub(crate) verdict: Finding,
}

/// All results of one run.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) machine: Machine,
    /// Whether the targets apply to this run's sizes.
    pub(crate) judged: bool,
    /// Whether spinners kept the cores from halting.
    pub(crate) kept_awake: bool,
    pub(crate) comparisons: Vec<Comparison>,
    pub(crate) findings: Vec<Finding>,
}

impl Report {
    pub(crate) const fn new(machine: Machine, judged: bool, kept_awake: bool) -> Self {
        Self { machine, judged, kept_awake, comparisons: Vec::new(), findings: Vec::new() }
    }

    /// The number of missed targets, or 0 if they do not apply.
    pub(crate) fn missed(&self) -> usize {
        let comparisons = self.comparisons.iter().map(|comparison| &comparison.verdict);
        comparisons.chain(&self.findings).filter(|finding| self.judged && finding.is_missed()).count()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}{}", self.machine, if self.kept_awake { "; cores kept awake" } else { "" })?;
        if !self.comparisons.is_empty() {
            let mut table = table(&[
                "workload",
                "cycles/s",
                "baseline",
                "p50/p99 µs",
                "baseline",
                "result",
                "target",
                "",
            ]);
            for Comparison { workload, product, baseline, verdict } in &self.comparisons {
                table.add_row([
                    (*workload).to_owned(),
                    Number(product.cycles_per_sec).to_string(),
                    Number(baseline.cycles_per_sec).to_string(),
                    format!("{:.0} / {:.0}", product.p50_us, product.p99_us),
                    format!("{:.0} / {:.0}", baseline.p50_us, baseline.p99_us),
                    format!("{}: {} {}", verdict.what, Number(verdict.value), verdict.unit),
                    verdict.target(),
                    verdict.verdict(self.judged).to_owned(),
                ]);
            }
            writeln!(f, "{table}")?;
            writeln!(
                f,
                "\nbaseline: an echo server and client with the same frame sizes and no lock logic\n"
            )?;
        }
        if !self.findings.is_empty() {
            let mut table = table(&["metric", "result", "target", ""]);
            for finding in &self.findings {
                table.add_row([
                    finding.what.clone().into_owned(),
                    format!("{} {}", Number(finding.value), finding.unit),
                    finding.target(),
                    finding.verdict(self.judged).to_owned(),
                ]);
            }
            writeln!(f, "{table}")?;
        }
        Ok(())
    }
}

fn table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_header(header);
    table
}

/// Formats a small number with three digits, and a large one in full.
struct Number(f64);

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let decimals = match self.0.abs() {
            0.0..10.0 => 2,
            10.0..100.0 => 1,
            _ => 0,
        };
        let text = format!("{:.decimals$}", self.0);
        let whole = text.find('.').unwrap_or(text.len());
        for (at, character) in text.char_indices() {
            if at > 0 && at < whole && (whole - at) % 3 == 0 {
                f.write_str(" ")?;
            }
            write!(f, "{character}")?;
        }
        Ok(())
    }
}

/// The machine of a run.
#[derive(Debug, Serialize)]
pub(crate) struct Machine {
    cores: usize,
    processor: String,
    kernel: String,
    /// The one-minute load average before the run.
    load: f64,
}

impl Machine {
    /// Describes this machine. Unavailable fields stay empty.
    pub(crate) fn this() -> Self {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        let cpuinfo = read("/proc/cpuinfo");
        let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
        Self {
            cores: thread::available_parallelism().map_or(1, usize::from),
            processor: model.map_or_else(String::new, |(_, name)| name.to_owned()),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            load: read("/proc/loadavg")
                .split(' ')
                .next()
                .and_then(|load| load.parse().ok())
                .unwrap_or(f64::NAN),
        }
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cores, processor, kernel, load } = self;
        write!(f, "{cores} x {processor}, kernel {kernel}, load average {load} before the run")
    }
}
