//! Compiles and runs every C example in the documentation.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Command, Stdio};

use ticketing_test_support::Server;

use crate::tool::{Program, crate_dir, output};

/// Returns the C code blocks of a page.
fn programs(page: &str) -> Vec<String> {
    let text = fs::read_to_string(crate_dir().join("../..").join(page)).unwrap();
    assert!(text.contains("```c\n"), "{page} has no C examples");
    let blocks = text.split("```c\n").skip(1);
    blocks.map(|block| block.split("```").next().unwrap().to_owned()).collect()
}

/// The output of the shutdown example while it holds its lock.
const WORKING: &str = "exporting the next page";

/// Sends SIGTERM to the shutdown example once it is working, and asserts that it succeeds.
fn assert_stops_gracefully(command: &mut Command) {
    let mut child = command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stderr = BufReader::new(child.stderr.take().unwrap());
    let mut printed = String::new();
    while !printed.contains(WORKING) && stderr.read_line(&mut printed).unwrap() > 0 {}
    output(Command::new("sh").arg("-c").arg(format!("kill -TERM {}", child.id())));
    stderr.read_to_string(&mut printed).unwrap();
    let status = child.wait().unwrap();
    assert!(status.success() && printed.contains(WORKING), "{status}: {printed}");
}

#[test]
fn documentation_examples_run() {
    let server = Server::start(&[]);
    let directory = tempfile::tempdir().unwrap();
    let programs = ["docs/sdks/c.md", "bindings/c/reference.md"].map(programs).concat();
    for (number, program) in programs.iter().enumerate() {
        // Wrap a fragment in a complete program.
        let program = if program.contains("int main") {
            program.clone()
        } else {
            let head = "#include \"check.h\"\n";
            let body = "static int part(ticketing_broker broker)\n{\n";
            let tail = "    return 0;\n}\nint main(int argc, char **argv)\n{\n    ticketing_broker broker = open_broker(argc - 1, argv + 1);\n    part(broker);\n    return ticketing_broker_free(broker);\n}\n";
            let (outside, inside) = program.split_once("/* … */\n").unwrap_or(("", program));
            format!("{head}{outside}{body}{inside}{tail}")
        };
        let source = directory.path().join(format!("{number}.c"));
        fs::write(&source, &program).unwrap();
        let address = server.addr().to_string();
        let mut command = Program::new(source).command();
        command.arg(&address).env("TICKETING_SERVERS", &address);
        if program.contains(WORKING) {
            assert_stops_gracefully(&mut command);
        } else {
            output(&mut command);
        }
    }
}
