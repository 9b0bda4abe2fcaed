//! Runs the conformance scenarios through a C program, with callbacks, blocking calls and a queue.
//! `CONFORMANCE_ONLY=text` selects the cases whose name contains `text`.

use std::fmt::Write as _;
use std::io::Read as _;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{env, fs, io, thread};

use serde_json::{Value, json};
use ticketing_test_support::binary;

use crate::tool::{Program, crate_dir, output};

/// Cases spend most of their time waiting.
const CONCURRENCY: usize = 30;

#[test]
#[ignore = "slow: some scenarios wait for real timeouts of up to 15 s"]
fn callback_api_passes_conformance() {
    run_scenarios("c", "start");
}

#[test]
#[ignore = "slow: some scenarios wait for real timeouts of up to 15 s"]
fn blocking_api_passes_conformance() {
    run_scenarios("c-blocking", "block");
}

#[test]
#[ignore = "slow: some scenarios wait for real timeouts of up to 15 s"]
fn queue_api_passes_conformance() {
    run_scenarios("c-queue", "queue");
}

fn run_scenarios(language: &str, form: &str) {
    let server = binary("ticketing-conformance", "ticketing-scripted-server");
    let table = crate_dir().join("../../tests/sdk/conformance/scenarios");
    let only = env::var("CONFORMANCE_ONLY").unwrap_or_default();
    let names = output(Command::new(&server).arg("list").arg(&table));
    let names: Vec<&str> = names.lines().filter(|name| name.contains(&only)).collect();
    let program = Program::new("conformance.c");
    let runner = program.command();

    let run_case = |name: &str| -> Value {
        let mut scripted = Command::new(&server);
        // The server stops reading after its verdict. Keep the read end open so that a late outcome does not
        // kill the runner with SIGPIPE.
        let (read, outcomes) = io::pipe().unwrap();
        scripted.arg("play").arg(&table).arg(name).stdin(read.try_clone().unwrap()).stdout(Stdio::piped());
        let mut scripted = scripted.spawn().unwrap();
        let calls = scripted.stdout.take().unwrap();
        let mut runner = Command::new(runner.get_program());
        runner.arg(form).stdin(calls).stdout(outcomes).stderr(Stdio::piped());
        let mut runner = runner.spawn().unwrap();
        let mut verdict = String::new();
        runner.stderr.take().unwrap().read_to_string(&mut verdict).unwrap();
        let status = runner.wait().unwrap();
        let _ = (scripted.kill(), scripted.wait());
        drop(read);
        let verdict = verdict.trim_end();
        serde_json::from_str(verdict).unwrap_or_else(
            |_| json!({ "end": "failed", "why": format!("no verdict from the runner: {status}, {verdict}") }),
        )
    };
    let next = AtomicUsize::new(0);
    let results = Mutex::new((String::new(), Vec::new()));
    thread::scope(|scope| {
        for _ in 0..CONCURRENCY {
            scope.spawn(|| {
                while let Some(name) = names.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let verdict = run_case(name);
                    let line = json!({ "case": name, "end": verdict["end"], "why": verdict["why"] });
                    let (lines, failed) = &mut *results.lock().unwrap();
                    writeln!(lines, "{line}").unwrap();
                    if verdict["end"] == "failed" {
                        failed.push(format!("{name}: {verdict:#}"));
                    }
                }
            });
        }
    });
    let (lines, failed) = results.into_inner().unwrap();
    let results = binary("ticketing-conformance", "ticketing-scripted-server");
    let results = results.ancestors().nth(2).unwrap().join("conformance");
    fs::create_dir_all(&results).unwrap();
    let results = results.join(format!("{language}.jsonl"));
    fs::write(&results, lines).unwrap();
    eprintln!("{}", output(Command::new(&server).arg("report").arg(&results)));
    assert!(!names.is_empty() && failed.is_empty(), "{} cases failed:\n{}", failed.len(), failed.join("\n"));
}
