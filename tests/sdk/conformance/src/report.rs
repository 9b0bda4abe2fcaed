//! The results of several languages side by side.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use serde::Deserialize;

/// One line of a runner's results.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ResultLine {
    case: String,
    /// The verdict: `ok`, `failed` or `n/a`.
    end: String,
    why: Option<String>,
}

/// Cases of one scenario in one language.
#[derive(Clone, Debug, Default)]
struct Cell {
    ok: usize,
    failed: usize,
    not_applicable: usize,
}

impl Cell {
    fn text(&self) -> String {
        let all = self.ok + self.failed + self.not_applicable;
        match (self.failed, self.ok, all) {
            (_, _, 0) => "-".into(),
            (0, 0, _) => "n/a".into(),
            (0, 1, 1) => "ok".into(),
            (0, ok, all) => format!("ok {ok}/{all}"),
            (1, _, 1) => "FAILED".into(),
            (failed, _, all) => format!("FAILED {failed}/{all}"),
        }
    }

    fn add(&mut self, other: &Self) {
        self.ok += other.ok;
        self.failed += other.failed;
        self.not_applicable += other.not_applicable;
    }
}

/// The results of several languages.
pub(crate) struct Report {
    /// One row per scenario and one column per language. Each cell counts the cases of that scenario.
    pub(crate) table: String,
    /// The cases that failed or are missing in any language.
    pub(crate) failures: Vec<String>,
}

/// Reads the result files. Every language must have a result for each of `cases`.
pub(crate) fn read(files: &[PathBuf], cases: &[String]) -> Result<Report> {
    let (mut languages, mut failures) = (Vec::new(), Vec::new());
    let mut rows: BTreeMap<String, Vec<Cell>> = BTreeMap::new();
    for (column, path) in files.iter().enumerate() {
        let text =
            std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        let language = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let mut seen = BTreeSet::new();
        for line in text.lines() {
            let line: ResultLine =
                serde_json::from_str(line).with_context(|| format!("{}: {line}", path.display()))?;
            let scenario = line.case.split('[').next().unwrap_or_default().to_owned();
            let row = rows.entry(scenario).or_insert_with(|| vec![Cell::default(); files.len()]);
            match line.end.as_str() {
                "ok" => row[column].ok += 1,
                "n/a" => row[column].not_applicable += 1,
                _ => {
                    row[column].failed += 1;
                    let why = line.why.as_deref().unwrap_or("no reason given");
                    failures.push(format!("{language}: {} failed: {why}", line.case));
                }
            }
            seen.insert(line.case);
        }
        let missing = cases.iter().filter(|case| !seen.contains(*case));
        failures.extend(missing.map(|case| format!("{language}: {case} is missing")));
        languages.push(language);
    }
    let mut total = vec![Cell::default(); files.len()];
    for row in rows.values() {
        total.iter_mut().zip(row).for_each(|(total, cell)| total.add(cell));
    }
    rows.insert("~ all".into(), total);

    let width = rows.keys().map(String::len).max().unwrap_or_default().max("scenario".len());
    let mut out = format!("{:width$}", "scenario");
    for language in &languages {
        write!(out, "  {language:14}")?;
    }
    out.truncate(out.trim_end().len());
    out.push('\n');
    for (scenario, row) in &rows {
        write!(out, "{:width$}", scenario.trim_start_matches("~ "))?;
        for cell in row {
            write!(out, "  {:14}", cell.text())?;
        }
        out.truncate(out.trim_end().len());
        out.push('\n');
    }
    Ok(Report { table: out, failures })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cases_of_a_scenario_share_a_cell() {
        let directory = tempfile::tempdir().unwrap();
        let (one, two) = (directory.path().join("rust.jsonl"), directory.path().join("python.jsonl"));
        let lines = |ends: &[(&str, &str)]| -> String {
            let line =
                |(case, end): &_| format!("{{\"case\":\"{case}\",\"end\":\"{end}\",\"why\":\"early\"}}\n");
            ends.iter().map(line).collect()
        };
        std::fs::write(&one, lines(&[("cut[k=1]", "ok"), ("cut[k=2]", "failed"), ("plain", "ok")])).unwrap();
        std::fs::write(&two, lines(&[("cut[k=1]", "ok"), ("cut[k=2]", "ok"), ("nan", "n/a")])).unwrap();
        let cases = ["cut[k=1]", "cut[k=2]", "nan", "plain"].map(str::to_owned);
        let Report { table, failures } = read(&[one, two], &cases).unwrap();
        let rows: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows[0], ["scenario", "rust", "python"]);
        assert_eq!(rows[1], ["cut", "FAILED", "1/2", "ok", "2/2"]);
        assert_eq!(rows[2], ["nan", "-", "n/a"]);
        assert_eq!(rows[3], ["plain", "ok", "-"]);
        assert_eq!(rows[4], ["all", "FAILED", "1/3", "ok", "2/3"]);
        assert_eq!(
            failures,
            ["rust: cut[k=2] failed: early", "rust: nan is missing", "python: plain is missing"]
        );
    }
}
