//! A wall clock beyond 2109 never becomes a fencing token.

use std::path::{Path, PathBuf};
use std::process::Command;

use ticketing_test_support::startup::{ClusterDir, run};
use ticketing_test_support::{Raw, Server, binary, free_addr};

const ERROR: &str = "the system clock is in the year";

/// The token of a clock in 2109.
const MAX_CLOCK_TOKEN: u64 = 1 << 62;

fn compile_library(directory: &Path) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/process/restart/wrong_clock.c");
    let library = directory.join("clock.so");
    let (is_done, output) =
        run(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]));
    assert!(is_done, "{output}");
    library
}

#[test]
fn a_standalone_server_starts_only_if_it_has_earlier_tokens() {
    let directory = tempfile::tempdir().unwrap();
    let library = compile_library(directory.path());
    let durable = Server::builder().data_dir(&directory.path().join("data"));
    for builder in [Server::builder(), durable.clone()] {
        let (status, log) = builder.env("LD_PRELOAD", &library).try_start().unwrap_err();
        assert!(status.code() == Some(1) && log.contains(ERROR), "{log}");
    }
    for (builder, key) in
        [(durable.clone(), "corrected"), (durable.env("LD_PRELOAD", &library), "wrong-again")]
    {
        let server = builder.start();
        assert!(Raw::open(server.addr()).take(key, 1, 250) < MAX_CLOCK_TOKEN, "{key}");
    }
}

#[test]
fn init_fails_and_changes_nothing() {
    let (directory, names) = (ClusterDir::create(), ["a", "b", "c"]);
    let clients = names.map(|_| free_addr());
    let members = names.iter().zip(clients).map(|(name, client)| format!("{name}={}@{client}", free_addr()));
    let members = members.collect::<Vec<_>>().join(",");
    let start = |(name, client)| directory.member(Server::builder().listen(client), &members, name).start();
    let _nodes = names.into_iter().zip(clients).map(start).collect::<Vec<_>>();
    let library = compile_library(&directory.join(""));
    for flags in [&[][..], &["--new-identity"], &["--new-identity", "--force"]] {
        let mut init = Command::new(binary("ticketing-server", "ticketing-server"));
        init.args(["init", "--cluster", &members, "--peer-secret-file"]).arg(directory.secret()).args(flags);
        let (is_done, output) = run(init.env("LD_PRELOAD", &library));
        assert!(!is_done && output.contains(ERROR), "{flags:?}: {output}");
    }
    let (is_done, output) = directory.init(&members, &[]);
    assert!(is_done, "{output}");
}
