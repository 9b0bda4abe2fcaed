//! Optional socket options, on kernels that have them and on those that do not, such as WSL 1.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use ticketing_test_support::{Cluster, Server};

use crate::common::{CommandRunExt as _, bare};

/// Rejects every option except those that Ticketing requires.
const REJECTING: &str = "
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

/// Emulates `TCP_RTO_MIN_US`, with the initial value `$RTO_MIN`, or without support if that is 0. Appends the value
/// of each socket to `$RTO_LOG` when it connects or accepts, with the server's port.
const RTO_MIN: &str = r#"
#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int values[65536];

int socket(int domain, int type, int protocol) {
    int fd = syscall(SYS_socket, domain, type, protocol);
    if (fd >= 0) values[fd] = atoi(getenv("RTO_MIN"));
    return fd;
}

int getsockopt(int fd, int level, int name, void *value, socklen_t *size) {
    if (level != IPPROTO_TCP || name != 45) return syscall(SYS_getsockopt, fd, level, name, value, size);
    errno = ENOPROTOOPT;
    return (*(int *)value = values[fd]) ? 0 : -1;
}

int setsockopt(int fd, int level, int name, const void *value, socklen_t size) {
    if (level != IPPROTO_TCP || name != 45) return syscall(SYS_setsockopt, fd, level, name, value, size);
    values[fd] = *(const int *)value;
    return 0;
}

static void record(const char *call, int fd, const struct sockaddr_in *server) {
    if (server->sin_family != AF_INET) return;
    FILE *log = fopen(getenv("RTO_LOG"), "a");
    fprintf(log, "%s %d %d\n", call, ntohs(server->sin_port), values[fd]);
    fclose(log);
}

int connect(int fd, const struct sockaddr *address, socklen_t size) {
    record("connect", fd, (const struct sockaddr_in *)address);
    return syscall(SYS_connect, fd, address, size);
}

int accept4(int fd, struct sockaddr *address, socklen_t *size, int flags) {
    struct sockaddr_in own;
    getsockname(fd, (struct sockaddr *)&own, &(socklen_t){sizeof own});
    record("accept", fd, &own);
    return syscall(SYS_accept4, fd, address, size, flags);
}
"#;

/// Holds a lock on a cluster. The nodes and the client load the library, and get the variables.
fn hold_with(source: &str, dir: &Path, variables: &[(&str, &str)]) -> Cluster {
    fs::write(dir.join("library.c"), source).unwrap();
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-o", "library.so", "library.c"]).current_dir(dir);
    assert!(cc.status().unwrap().success());
    let library = dir.join("library.so");
    let variables = [variables, &[("LD_PRELOAD", library.to_str().unwrap())]].concat();

    let server = variables.iter().fold(Server::builder(), |server, (name, value)| server.env(name, value));
    let cluster = Cluster::start_with(&server, 3, false);
    let mut command = bare();
    command.envs(variables).env("TICKETING_SERVERS", cluster.clients());
    command.run_with(["hold", "k", "--wait", "20", "--", "true"]).expect(0);
    cluster
}

#[test]
fn clients_and_peers_connect_without_optional_socket_options() {
    hold_with(REJECTING, tempfile::tempdir().unwrap().path(), &[]);
}

#[test]
fn clients_and_peers_shorten_only_the_default_retransmission_timeout() {
    for (initial, expected) in [("200000", "40000"), ("100000", "100000"), ("8000", "8000"), ("0", "0")] {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let variables = [("RTO_MIN", initial), ("RTO_LOG", log.to_str().unwrap())];
        let cluster = hold_with(RTO_MIN, dir.path(), &variables);
        let listener = |port: &str| {
            let is = |address: fn(&Server) -> SocketAddr| {
                (0..3).any(|index| address(cluster.node(index)).port().to_string() == port)
            };
            if is(Server::addr) {
                "client"
            } else if is(Server::admin_addr) {
                "admin"
            } else {
                "peer"
            }
        };
        let log = fs::read_to_string(log).unwrap();
        let calls = log.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let actual = calls.map(|words| (words[0], listener(words[1]), words[2])).collect::<BTreeSet<_>>();
        let expected = BTreeSet::from([
            ("accept", "admin", initial),
            ("accept", "client", expected),
            ("accept", "peer", expected),
            ("connect", "client", expected),
            ("connect", "peer", expected),
        ]);
        assert_eq!(actual, expected);
    }
}
