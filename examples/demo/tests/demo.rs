//! Runs the demo as the README describes it.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use ticketing_test_support::Raw;

const ANY_PORT: &str = "127.0.0.1:0";
const README: &str = include_str!("../../../README.md");

fn demo(listen: &str, admin: &str) -> Command {
    let mut demo = Command::new(env!("CARGO_BIN_EXE_ticketing-demo"));
    demo.args(["--listen", listen, "--admin", admin]);
    demo
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Ports and tokens differ between runs.
fn without_numbers(text: &str) -> String {
    text.replace(|character: char| character.is_ascii_digit(), "")
}

#[test]
fn prints_the_output_in_the_readme_and_keeps_serving() {
    let mut demo = KillOnDrop(demo(ANY_PORT, ANY_PORT).stdout(Stdio::piped()).spawn().unwrap());
    let mut stdout = BufReader::new(demo.0.stdout.take().unwrap());
    let mut output = String::new();
    while !output.contains("Ctrl-C") {
        assert_ne!(stdout.read_line(&mut output).unwrap(), 0, "the demo exited after:\n{output}");
    }
    assert!(without_numbers(README).contains(&without_numbers(&output)), "not in README.md:\n{output}");

    let tokens = output.lines().filter_map(|line| line.split_once("token "));
    let mut tokens: Vec<u64> = tokens.map(|(_, token)| token.parse().unwrap()).collect();
    let server = output.split_whitespace().nth(1).unwrap().parse().unwrap();
    tokens.push(Raw::open(server).take("seat:12", 1, 10));
    assert!(tokens.len() == 4 && tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");

    kill_process(Pid::from_child(&demo.0), Signal::INT).unwrap();
    assert!(demo.0.wait().unwrap().success());
}

#[test]
fn the_quick_start_clones_this_repository() {
    let url = env!("CARGO_PKG_REPOSITORY");
    let (_, directory) = url.rsplit_once('/').unwrap();
    let commands = format!("```sh\ngit clone {url}\ncd {directory}\ncargo demo\n```");
    assert!(README.contains(&commands), "not in README.md:\n{commands}");
}

#[test]
fn advises_free_ports_for_both_listeners_when_either_is_in_use() {
    let listener = TcpListener::bind(ANY_PORT).unwrap();
    let taken = listener.local_addr().unwrap().to_string();
    for mut demo in [demo(&taken, ANY_PORT), demo(ANY_PORT, &taken)] {
        let output = demo.output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        let advice = format!("cargo demo --listen {ANY_PORT} --admin {ANY_PORT}");
        assert!(stderr.contains(&taken) && stderr.contains(&advice), "{stderr}");
    }
}
