//! Evaluates the shipped alert rules on scrapes of real servers, with `promtool`.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use ticketing_test_support::Server;

use crate::Cluster;

/// The rules of `deploy/monitoring/alerts.yml`.
pub const ALERT_RULES: &str = include_str!("../../../../deploy/monitoring/alerts.yml");

/// Simulated seconds between two scrapes.
const STEP_SECS: usize = 15;

/// For how many steps the last scrape is sustained by default: longer than the `for:` of most alerts.
const SUSTAINED_STEPS: usize = 48;

/// Successive scrapes of one job. The first one must show it healthy.
#[derive(Debug, Default)]
pub struct Scrapes {
    scrapes: Vec<BTreeMap<String, f64>>,
    extra_steps: usize,
}

impl Scrapes {
    /// Creates an empty series. Panics if `promtool` is not installed.
    #[must_use]
    pub fn new() -> Self {
        let version = Command::new("promtool").arg("--version").output();
        version.expect("promtool is required (Debian: apt install prometheus)");
        Self::default()
    }

    /// Sustains the last scrape for this much longer, for an alert with a long `for:`.
    #[must_use]
    pub fn sustained_longer(self, extra: Duration) -> Self {
        Self { extra_steps: usize::try_from(extra.as_secs()).expect("a short duration") / STEP_SECS, ..self }
    }

    /// Scrapes every node of a cluster.
    pub fn scrape_cluster(&mut self, cluster: &Cluster) {
        self.push(cluster.hosts().map(|host| cluster.admin_get(host, "/metrics").map(|(_, page)| page)));
    }

    /// Scrapes a standalone server.
    pub fn scrape_server(&mut self, server: &Server) {
        self.push([Some(server.admin_get("/metrics").1)]);
    }

    /// Asserts that `alert` is inactive at the first scrape, and fires if the last one is sustained.
    #[track_caller]
    pub fn assert_fires(&self, alert: &str) {
        self.assert_fires_after(alert, self.sustained_steps());
    }

    /// Asserts that `alert` is inactive at the first scrape, and already fires at the last one.
    #[track_caller]
    pub fn assert_fires_at_once(&self, alert: &str) {
        self.assert_fires_after(alert, 0);
    }

    /// Asserts that no alert fires if the last scrape is sustained.
    #[track_caller]
    pub fn assert_quiet(&self) {
        self.evaluate(&[self.check(r#"ALERTS{alertstate="firing"}"#, self.sustained_steps(), &json!([]))]);
    }

    const fn sustained_steps(&self) -> usize {
        SUSTAINED_STEPS + self.extra_steps
    }

    #[track_caller]
    fn assert_fires_after(&self, alert: &str, steps: usize) {
        let active = format!(r#"ALERTS{{alertname="{alert}"}}"#);
        let firing = format!(r#"group(ALERTS{{alertname="{alert}",alertstate="firing"}})"#);
        self.evaluate(&[
            json!({ "expr": active, "eval_time": "0s", "exp_samples": [] }),
            self.check(&firing, steps, &json!([{ "labels": "{}", "value": 1 }])),
        ]);
    }

    /// Expects these samples from `query`, `steps` after the last scrape.
    fn check(&self, query: &str, steps: usize, samples: &Value) -> Value {
        let time = (self.scrapes.len() - 1 + steps) * STEP_SECS;
        json!({ "expr": query, "eval_time": format!("{time}s"), "exp_samples": samples })
    }

    /// Adds one scrape from the page of each instance; `None`: the instance did not respond.
    fn push(&mut self, pages: impl IntoIterator<Item = Option<String>>) {
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("a date after 1970").as_secs_f64();
        let mut scrape = BTreeMap::new();
        for (instance, page) in pages.into_iter().enumerate() {
            let target = format!(r#"job="ticketing",instance="{instance}""#);
            scrape.insert(format!("up{{{target}}}"), f64::from(u8::from(page.is_some())));
            let lines = page.iter().flat_map(|page| page.lines()).filter(|line| !line.starts_with('#'));
            for (series, value) in lines.filter_map(|line| line.rsplit_once(' ')) {
                let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
                let value: f64 = value.parse().expect("a number");
                // The clock of promtool starts at 0.
                let value = if name.ends_with("_timestamp_seconds") { value - now } else { value };
                if ALERT_RULES.contains(name) {
                    scrape.insert(format!("{name}{{{target},{labels}"), value);
                }
            }
        }
        self.scrapes.push(scrape);
    }

    /// One series in the notation of promtool. After the last scrape, a gauge keeps its value and a counter
    /// keeps its last rate.
    fn values(&self, series: &str) -> String {
        let values: Vec<_> = self.scrapes.iter().map(|scrape| scrape.get(series)).collect();
        let mut words: Vec<_> =
            values.iter().map(|value| value.map_or("stale".into(), f64::to_string)).collect();
        let is_counter = series.contains("_total{") || series.contains("_bucket{");
        let increase = match values[..] {
            [.., Some(before), Some(last)] if is_counter => (last - before).max(0.0),
            _ => 0.0,
        };
        if let Some(Some(last)) = values.last() {
            words.push(format!("{}+{increase}x{}", *last + increase, self.sustained_steps()));
        }
        words.join(" ")
    }

    #[track_caller]
    fn evaluate(&self, checks: &[Value]) {
        let names = self.scrapes.iter().flat_map(BTreeMap::keys);
        let series: BTreeMap<_, _> = names.map(|series| (series, self.values(series))).collect();
        let input = series.iter().map(|(series, values)| json!({ "series": series, "values": values }));
        let step = format!("{STEP_SECS}s");
        // Evaluating a whole day at every step takes minutes.
        let evaluation_interval = format!("{}s", STEP_SECS * (1 + self.extra_steps / 480));
        // JSON is valid YAML.
        let test = json!({
            "rule_files": ["alerts.yml"],
            "evaluation_interval": evaluation_interval,
            "tests": [{ "interval": step, "input_series": input.collect::<Vec<_>>(), "promql_expr_test": checks }],
        });
        let directory = tempfile::tempdir().expect("a temporary directory");
        let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text);
        write("alerts.yml", ALERT_RULES)
            .and(write("test.yml", &test.to_string()))
            .expect("a writable directory");
        let mut promtool = Command::new("promtool");
        let output = promtool.args(["test", "rules", "test.yml"]).current_dir(&directory).output();
        let output = output.expect("promtool");
        let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{report}\n{series:#?}");
    }
}
