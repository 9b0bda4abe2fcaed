//! Kernels that lack optional socket options, such as WSL 1.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::fs;
use std::process::Command;

use ticketing_test_support::{Cluster, Server};

use crate::common::{CommandRunExt as _, bare};

/// Rejects every option except those that Ticketing requires.
const LIBRARY: &str = "
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/syscall.h>
#include <unistd.h>

int setsockopt(int fd, int level, int name, const void *value, socklen_t size) {
    if (level == SOL_SOCKET ? name == SO_REUSEADDR || name == SO_LINGER : name == TCP_NODELAY)
        return syscall(SYS_setsockopt, fd, level, name, value, size);
    errno = ENOPROTOOPT;
    return -1;
}
";

#[test]
fn clients_and_peers_connect_without_optional_socket_options() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("reject.c"), LIBRARY).unwrap();
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-o", "reject.so", "reject.c"]).current_dir(&dir);
    assert!(cc.status().unwrap().success());
    let library = dir.path().join("reject.so");

    let cluster = Cluster::start_with(&Server::builder().env("LD_PRELOAD", library.clone()), 3, false);
    let mut command = bare();
    command.env("LD_PRELOAD", library).env("TICKETING_SERVERS", cluster.clients());
    command.run_with(["hold", "k", "--wait", "20", "--", "true"]).expect(0);
}
