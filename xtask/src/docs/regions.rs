//! The generated regions of hand-written pages.
//!
//! A region starts with the line `<!-- generated SOURCE NAME... -->`, and ends with the line `<!-- end -->`.
//! The names select the alerts or metrics to list.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};

use crate::paths;

const START: &str = "<!-- generated ";
const END: &str = "<!-- end -->";

/// Returns the page with all its regions regenerated.
pub(super) fn refresh(path: &str) -> Result<Vec<u8>> {
    let old = read(path)?;
    let mut parts = old.split(START);
    let mut page = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (marker, rest) = part.split_once(" -->\n").with_context(|| format!("{path}: unclosed marker"))?;
        let (_, rest) = rest.split_once(END).with_context(|| format!("{path}: {marker} has no {END}"))?;
        let region = generate(marker).with_context(|| format!("{path}: cannot generate {marker}"))?;
        page += &format!("{START}{marker} -->\n{region}{END}{rest}");
    }
    Ok(page.into_bytes())
}

fn generate(marker: &str) -> Result<String> {
    match marker.split(' ').collect::<Vec<_>>().as_slice() {
        ["alerts", names @ ..] => names.iter().copied().map(alert).collect(),
        ["metrics", names @ ..] => names.iter().copied().map(metric).collect(),
        ["error-kinds"] => error_kinds(),
        ["commands"] => help(&["--help"], "Commands"),
        ["exit-codes"] => help(&["--help"], "Exit codes"),
        ["hold-options"] => help(&["hold", "-h"], "Options"),
        ["hold-environment"] => help(&["hold", "-h"], "Environment of the command"),
        _ => bail!("unknown source"),
    }
}

/// A list item with the alert's condition, and with the anchor that its `runbook_url` names.
fn alert(name: &str) -> Result<String> {
    let rules = read("deploy/monitoring/alerts.yml")?;
    let rule = rules.split("- alert: ").find(|rule| rule.lines().next() == Some(name));
    let field = |key| rule?.lines().find_map(|line| line.trim().strip_prefix(key));
    let (severity, summary) =
        field("severity: ").zip(field("summary: ")).with_context(|| format!("no alert is named {name}"))?;
    let delay = field("for: ").map(|delay| format!(", after {delay}")).unwrap_or_default();
    Ok(format!("* <a id=\"{}\"></a>**{name}** ({severity}{delay}): {summary}.\n", name.to_lowercase()))
}

/// A list item with the metric's help text, which must be the string literal after its name.
fn metric(name: &str) -> Result<String> {
    let source = read("server/src/admin/metrics.rs")?;
    let rest = source.split_once(&format!("\"{name}\",")).map(|(_, rest)| rest.trim_start());
    let help = rest.and_then(|rest| rest.strip_prefix('"')?.split('"').next());
    Ok(format!("* `{name}`: {}\n", help.with_context(|| format!("no help text follows {name}"))?))
}

/// A table with the first paragraph of each kind's doc comment.
fn error_kinds() -> Result<String> {
    let source = read("client-core/src/types/error_kind.rs")?;
    let mut table = String::from("| Kind | Transient | Meaning |\n|---|---|---|\n");
    let mut comment = String::new();
    for line in source.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("///") {
            comment += if text.is_empty() { "\n" } else { text };
            continue;
        }
        if let Some(name) = line.split('"').nth(1).filter(|_| line.contains("transient: ")) {
            let transient = if line.ends_with("true;") { "yes" } else { "no" };
            table += &format!("| `{name}` | {transient} |{} |\n", comment.lines().next().unwrap_or_default());
        }
        comment.clear();
    }
    Ok(table)
}

/// A code block with one section of the CLI's help.
fn help(args: &[&str], heading: &str) -> Result<String> {
    // Without a terminal or `COLUMNS`, the text always wraps at the same width.
    let output = Command::new(paths::program("ticketing")?).args(args).env_remove("COLUMNS").output()?;
    ensure!(output.status.success(), "ticketing: {}", output.status);
    let text = String::from_utf8(output.stdout)?;
    let (_, rest) = text.split_once(&format!("\n{heading}:\n")).context("the help has no such section")?;
    Ok(format!("```text\n{}\n```\n", rest.split("\n\n").next().unwrap_or_default().trim_end()))
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(paths::root().join(path)).with_context(|| format!("cannot read {path}"))
}
