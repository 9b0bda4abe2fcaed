//! Runs the shell commands in the documentation as they are written.

mod membership;
mod tenants;

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;
use ticketing_test_support::{Server, Signal, TIMEOUT, binary, free_addr, wait_until};

use crate::common::{CommandRunExt as _, TICKETING, reset_signals, write_program};

const DEFAULT_ADDRESS: &str = "127.0.0.1:5225";

/// How the operations pages pass a node's settings.
const CONFIG: &str = "--config /etc/ticketing/cluster.toml";
/// What `init` needs instead of `CONFIG`, for nodes without a config file.
const PEER_FLAGS: &str = "--cluster $NODES --peer-secret-file peer-secret";

/// The code blocks of one language in a page.
fn blocks(page: &str, language: &str) -> Vec<String> {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page)).unwrap();
    let opening = format!("\n```{language}\n");
    let blocks = text.split(opening.as_str()).skip(1);
    blocks.map(|block| block.split("\n```").next().unwrap().to_owned()).collect()
}

/// The first shell block in a page that contains `words`, without `sudo`.
#[track_caller]
fn block(page: &str, words: &str) -> String {
    let found = blocks(page, "sh").into_iter().find(|block| block.contains(words));
    found.unwrap_or_else(|| panic!("{page} has no command with {words:?}")).replace("sudo ", "")
}

/// A reader's working directory, with both binaries and with stub programs that record their arguments.
struct Sandbox(TempDir);

impl Sandbox {
    fn new(programs: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ours = [("ticketing", TICKETING.into()), ("ticketing-server", server())];
        for (name, program) in ours {
            symlink(program, dir.path().join(name)).unwrap();
        }
        for program in programs {
            write_program(&dir.path().join(program), "#!/bin/sh\necho \"${0##*/} $*\" >> ran\n");
        }
        Self(dir)
    }

    /// A shell that exits at the first failing command.
    fn shell(&self, script: &str) -> Command {
        let path = format!("{}:{}", self.0.path().display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(&self.0).env_clear().env("PATH", path);
        shell.env("HOME", self.0.path());
        shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        reset_signals(&mut shell);
        shell
    }

    /// Runs a script against this server and returns its stdout.
    #[track_caller]
    fn run(&self, server: &Server, script: &str) -> String {
        let address = server.addr().to_string();
        let mut shell = self.shell(&script.replace(DEFAULT_ADDRESS, &address));
        shell.env("TICKETING_SERVERS", address).run().expect(0).stdout
    }

    /// The recorded stub invocations, one per line.
    fn ran(&self) -> String {
        fs::read_to_string(self.0.path().join("ran")).unwrap()
    }
}

fn server() -> PathBuf {
    binary("ticketing-server", "ticketing-server")
}

#[test]
fn hold_example_prints_its_token() {
    let server = Server::start(&[]);
    let output = Sandbox::new(&["sleep"]).run(&server, &block("docs/install.md", "ticketing hold report"));
    let token = output.trim().strip_prefix("acquired, token ").unwrap();
    assert!(token.parse::<u64>().unwrap() > 0);
}

#[test]
fn quick_start_runs_three_local_nodes() {
    let commands = block("README.md", "ticketing-server dev");
    let (install, start) = commands.split_once('\n').unwrap();
    let sandbox = Sandbox::new(&["pip"]);
    // The suite `source-build` builds this package.
    sandbox.shell(install).run().expect(0);
    assert_eq!(sandbox.ran(), "pip install ./packages/python\n");

    let cluster = sandbox.shell(&format!("exec > banner; exec {start}")).start();
    let banner = || fs::read_to_string(sandbox.0.path().join("banner")).unwrap_or_default();
    wait_until("the cluster has started", TIMEOUT, || banner().contains("Ctrl-C"));
    let banner = banner();
    assert!(banner.contains("cluster of 3 nodes"), "{banner}");
    let command = |label| banner.lines().find_map(|line| line.strip_prefix(label)).expect(&banner).trim();
    let (export, hold) = (command("Connect:"), command("Take a lock:"));
    assert!(export.starts_with("export TICKETING_SERVERS=127.0.0.1:"), "{banner}");
    assert!(hold.starts_with("ticketing hold "), "{banner}");
    assert_eq!(sandbox.shell(&format!("{export}\n{hold}")).run().expect(0).stdout, "mine\n");
    cluster.signal(Signal::INT);
    cluster.finish().expect(0);
}

#[test]
fn examples_of_shares_and_elections_run() {
    let server = Server::start(&[]);
    let output = Sandbox::new(&[]).run(&server, &block("docs/concepts/primitives.md", "ticketing elect"));
    let leader = output.strip_prefix("one of many readers\none of at most four builds\n").expect(&output);
    assert_eq!(serde_json::from_str::<Value>(leader).unwrap()["value"], "10.0.0.5:8080");
}

#[test]
fn tutorial_runs_across_a_server_crash() {
    let steps = blocks("docs/tutorial.md", "sh");
    let [serve, before_crash @ .., after_crash] = steps.as_slice() else { panic!("too few steps") };
    let sandbox = Sandbox::new(&[]);
    let run = |script: &str| {
        let address = free_addr().to_string();
        let serve = serve.replace("127.0.0.1:9225", "127.0.0.1:0");
        // Dropping the handle kills the server.
        let _server = sandbox.shell(&format!("exec {serve} --listen {address}")).start();
        let client = |script: &str| sandbox.shell(script).env("TICKETING_SERVERS", &address).run();
        wait_until("the server is ready", TIMEOUT, || client("ticketing ping").code == 0);
        client(&script.replace(DEFAULT_ADDRESS, &address)).expect(0).stdout
    };
    let output = run(&format!("{}\necho $dave > token", before_crash.join("\n")))
        + &run(&format!("dave=$(cat token)\n{after_crash}"));
    assert_eq!(
        output.lines().filter(|line| line.ends_with("the seat")).collect::<Vec<_>>(),
        ["Bob has the seat", "Carol has lost the seat", "Dave still had the seat"]
    );
}

#[test]
fn every_command_in_the_cli_page_runs() {
    let server = Server::start(&[]);
    let sandbox = Sandbox::new(&["nightly.sh", "psql", "step1", "step2", "scheduler"]);
    for block in blocks("docs/reference/cli.md", "sh") {
        sandbox.run(&server, &block);
    }
    let ran = sandbox.ran();
    let programs = ran.lines().map(|line| line.split(' ').next().unwrap());
    assert_eq!(
        programs.collect::<Vec<_>>(),
        ["nightly.sh", "psql", "nightly.sh", "psql", "scheduler", "step1", "step2"]
    );
    let given = ran.split_whitespace().filter_map(|word| word.split_once("token="));
    let tokens = given.map(|(name, token)| (name, token.parse::<u64>().unwrap() > 0));
    assert_eq!(tokens.collect::<Vec<_>>(), [("", true), ("from_", true), ("to_", true)]);
}

#[test]
fn documented_force_release_works() {
    let server = Server::builder().admin().start();
    let sandbox = Sandbox::new(&[]);
    sandbox.run(&server, "ticketing acquire payroll");
    let mut operator = sandbox.shell(&block("docs/operations/routine.md", "ticketing ls"));
    operator.env("TICKETING_ADMIN", server.admin_addr().to_string()).run().expect(0);
    sandbox.run(&server, "ticketing acquire payroll --wait 0");
}

#[test]
fn every_command_in_the_runbook_runs() {
    let server = Server::builder().admin().start();
    let admin = server.admin_addr().to_string();
    let sandbox = Sandbox::new(&["journalctl", "ss"]);
    sandbox.run(&server, "ticketing acquire payroll --lease 250");
    for block in blocks("docs/alerts.md", "sh") {
        let mut operator = sandbox.shell(&block.replace("127.0.0.1:9225", &admin));
        operator.env("TICKETING_ADMIN", &admin).run().expect(0);
    }
    // The units of a standalone server and of a cluster node have different names.
    let ran = sandbox.ran();
    assert_eq!(ran.matches("journalctl -u ticketing* ").count(), ran.matches("journalctl").count(), "{ran}");
}

/// Also covers the commands that only the long-running suites execute.
#[test]
fn documented_flags_and_files_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let sandbox = Sandbox::new(&[]);
    let mut flags = 0;
    let groups = ["", "concepts", "sdks", "operations", "reference"];
    for page in groups.iter().flat_map(|group| fs::read_dir(root.join("docs").join(group)).unwrap()) {
        let page = page.unwrap().path().strip_prefix(&root).unwrap().display().to_string();
        if !page.ends_with(".md") {
            continue;
        }
        for line in blocks(&page, "sh").join("\n").replace("\\\n", " ").replace("sudo ", "").lines() {
            let words = line.split_whitespace().take_while(|&word| word != "#").collect::<Vec<_>>();
            for file in words.iter().filter(|word| word.starts_with("deploy/")) {
                assert!(root.join(file).exists(), "{page}: {file}");
            }
            for command in words.split(|word| ["--", "|", "||", "&&"].contains(word)) {
                let [program @ ("ticketing" | "ticketing-server"), arguments @ ..] = command else {
                    continue;
                };
                let help = |of: &str| sandbox.shell(&format!("{program} {of} --help")).run().expect(0).stdout;
                let general = help("");
                let is_listed =
                    |word: &&&str| !word.starts_with('-') && general.contains(&format!("\n  {word} "));
                let help = help(arguments.iter().find(is_listed).unwrap_or(&""));
                for flag in arguments.iter().filter(|word| word.starts_with("--")) {
                    assert!(
                        help.split([' ', '\n', '[']).any(|word| word == *flag),
                        "{page}: {flag} in {line}"
                    );
                    flags += 1;
                }
            }
        }
    }
    assert!(flags > 40, "only {flags} were found");
}

/// All field names in a JSON value, recursively.
fn names(json: &Value) -> BTreeSet<&str> {
    match json {
        Value::Object(fields) => {
            fields.iter().flat_map(|(name, value)| names(value).into_iter().chain([name.as_str()])).collect()
        }
        Value::Array(items) => items.iter().flat_map(names).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => BTreeSet::new(),
    }
}

#[test]
fn json_output_has_the_documented_fields() {
    let server = Server::start(&[]);
    let sandbox = Sandbox::new(&[]);
    let commands =
        ["ticketing acquire migration", "ticketing ping", "ticketing acquire migration --wait 0 || true"];
    let shown = blocks("docs/reference/cli.md", "json");
    assert_eq!(shown.len(), commands.len());
    for (shown, command) in shown.iter().zip(commands) {
        let shown: Value = serde_json::from_str(shown).unwrap();
        let output: Value = serde_json::from_str(&sandbox.run(&server, command)).unwrap();
        assert_eq!(names(&shown), names(&output), "{command}");
    }
}

/// Creates a CA and a certificate as documented. With `clientAuth` in `purposes`, it is a node certificate.
fn create_certificates(sandbox: &Sandbox, purposes: &str) {
    let page = "docs/operations/tls.md";
    sandbox.shell(&block(page, "CN=Ticketing CA")).run().expect(0);
    let certificate = block(page, "CN=locks.example.com");
    assert!(certificate.contains("extendedKeyUsage=serverAuth "));
    sandbox.shell(&certificate.replace("=serverAuth ", &format!("={purposes} "))).run().expect(0);
}

#[test]
#[ignore = "requires openssl"]
fn documented_server_config_serves_tls_clients() {
    let sandbox = Sandbox::new(&[]);
    let dir = sandbox.0.path().display();
    create_certificates(&sandbox, "serverAuth");
    sandbox.shell("openssl rand -hex 32 > client-secret").run().expect(0);
    let settings = blocks("docs/install.md", "toml").swap_remove(0);
    // The test chooses the addresses.
    let settings = settings.lines().filter(|line| !line.starts_with("listen") && !line.starts_with("admin"));
    let settings = settings.collect::<Vec<_>>().join("\n");
    let settings = settings.replace("/etc/ticketing", &dir.to_string());
    let settings = settings.replace("/var/lib/ticketing", &format!("{dir}/data"));
    fs::write(sandbox.0.path().join("server.toml"), settings).unwrap();
    fs::write(sandbox.0.path().join("tenants.toml"), "[tenant.shop]\nprefixes = ['shop/']").unwrap();

    let server = Server::start(&[
        "--config",
        &format!("{dir}/server.toml"),
        "--tenants-file",
        &format!("{dir}/tenants.toml"),
        "--tls-client-ca",
        &format!("{dir}/ca.pem"),
    ]);
    let acquire = "ticketing --tls-ca ca.pem --secret-file client-secret acquire";
    sandbox.run(&server, &format!("{acquire} k"));
    sandbox.run(&server, &block("docs/operations/tls.md", "CN=shop-web"));
    sandbox.run(&server, &format!("{acquire} web --tls-cert web.pem --tls-key web.key"));
    sandbox.run(
        &server,
        &format!("{acquire} other --tls-cert cert.pem --tls-key key.pem 2>&1 | grep clientAuth"),
    );
}

#[test]
#[ignore = "requires openssl"]
fn cluster_bootstraps_from_the_command_line() {
    bootstrap_cluster(false);
}

#[test]
#[ignore = "requires openssl"]
fn cluster_bootstraps_from_config_files_with_tls() {
    bootstrap_cluster(true);
}

/// Starts three nodes, initializes the cluster and acquires a lock. With `as_services`, the nodes
/// use config files and TLS; otherwise, command-line flags.
#[track_caller]
fn bootstrap_cluster(as_services: bool) {
    const PAGE: &str = "docs/operations/cluster.md";

    // Map each address in the page to a free local one.
    let addresses = (1..=3).flat_map(|host| [5225, 5235].map(|port| format!("10.0.0.{host}:{port}")));
    let here = addresses.map(|address| (address, free_addr().to_string())).collect::<Vec<_>>();
    let local = |block: &str| {
        here.iter().fold(block.to_owned(), |block, (documented, here)| block.replace(documented, here))
    };
    let sandbox = Sandbox::new(&["report"]);
    let dir = sandbox.0.path().display().to_string();
    sandbox.shell(&block(PAGE, "rand -hex 32 > peer-secret")).run().expect(0);
    if as_services {
        create_certificates(&sandbox, "serverAuth,clientAuth");
        sandbox.shell("for file in cert key ca; do cp $file.pem peer-$file.pem; done").run().expect(0);
    }

    let with_flags = local(&block(PAGE, "--slot a --peer-secret-file"));
    let (list, with_flags) = with_flags.split_once('\n').unwrap();
    let settings = local(&blocks(PAGE, "toml")[0]).replace("/etc/ticketing", &dir);
    let admins = ["a", "b", "c"].map(|slot| (slot, free_addr().to_string()));
    let start = |(slot, admin): &(&str, String)| {
        let start = if as_services {
            let settings = settings.replace("/var/lib/ticketing", &format!("{dir}/state-{slot}"));
            fs::write(
                sandbox.0.path().join(format!("{slot}.toml")),
                settings.replace("127.0.0.1:9225", admin),
            )
            .unwrap();
            format!("ticketing-server --config {slot}.toml --slot {slot}")
        } else {
            let with_flags = with_flags.replace("ticketing-data", &format!("state-{slot}"));
            with_flags.replace("--slot a", &format!("--slot {slot}")).replace("127.0.0.1:9225", admin)
        };
        // With `exec`, dropping the handle kills the server instead of only its shell.
        sandbox
            .shell(&format!("{list}\n{}", start.replace("ticketing-server", "exec ticketing-server")))
            .start()
    };
    let start_all = || {
        let nodes = admins.each_ref().map(start);
        for (_, address) in &here {
            wait_until("the node is listening", TIMEOUT, || TcpStream::connect(address).is_ok());
        }
        nodes
    };
    let nodes = start_all();

    let init = block(PAGE, if as_services { "--peer-tls-ca peer-ca.pem" } else { "init --cluster" });
    sandbox.shell(&format!("{list}\n{init}")).run().expect(0);
    let mut lock = sandbox.shell(&local(&block(PAGE, "hold nightly-report")));
    if as_services {
        lock.env("TICKETING_TLS_CA", "ca.pem");
    }
    lock.run().expect(0);
    assert_eq!(sandbox.ran(), "report \n");
    let on_a = |command: &str| {
        command
            .replace(CONFIG, "--admin 127.0.0.1:9225 --client-secret-file client-secret")
            .replace("127.0.0.1:9225", &admins[0].1)
    };
    let status = on_a(&block(PAGE, "ticketing-server status"));
    // This node may be the last to learn the leader.
    wait_until("the node is ready", TIMEOUT, || {
        sandbox.shell(&status).run().stdout.starts_with("ready      yes")
    });
    let transfer = block(PAGE, "transfer");
    let transfer = transfer.lines().find(|line| !line.starts_with('#')).unwrap();
    // A transfer is rejected until the nodes have exchanged their state.
    wait_until(transfer, TIMEOUT, || sandbox.shell(&on_a(transfer)).run().code == 0);

    // Simulate the loss of all nodes and their state.
    drop(nodes);
    sandbox.shell("rm -rf state-?").run().expect(0);
    let _nodes = start_all();
    let init = if as_services {
        block(PAGE, "init --config")
    } else {
        block("docs/operations/recovery.md", "--new-identity").replace(CONFIG, PEER_FLAGS)
    };
    let init = init.replace("/etc/ticketing/cluster.toml", "a.toml");
    sandbox.shell(&format!("{list}\n{init}")).run().expect(0);
}

#[test]
#[ignore = "slow: starts three clusters and waits for their elections"]
fn documented_recovery_from_quorum_loss_works() {
    const PAGE: &str = "docs/operations/recovery.md";
    /// Higher than any token derived from the wall clock.
    const HIGHEST_TOKEN: u64 = 1 << 62;

    let hosts = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.2.2", "10.0.2.3"];
    let addresses = hosts.into_iter().flat_map(|host| [5225, 5235].map(|port| format!("{host}:{port}")));
    let here = addresses.map(|address| (address, free_addr().to_string())).collect::<Vec<_>>();
    let local = |block: &str| {
        here.iter().fold(block.to_owned(), |block, (documented, here)| block.replace(documented, here))
    };
    let sandbox = Sandbox::new(&[]);
    for secret in ["peer-secret", "client-secret"] {
        fs::write(sandbox.0.path().join(secret), secret.repeat(3)).unwrap();
    }
    let run = |script: &str| sandbox.shell(&local(script)).run();
    let before_the_loss = |block: &str| block.replace("10.0.2.", "10.0.0.");

    // tests/release/manual/production.sh follows the page with the example's files and units.
    let new_node = block("docs/operations/cluster.md", "--slot a --peer-secret-file")
        .replace("10.0.0.2", "10.0.2.2")
        .replace("10.0.0.3", "10.0.2.3");
    let old_node = before_the_loss(&new_node);
    let [old_list, new_list] = [&old_node, &new_node].map(|node| node.lines().next().unwrap());
    let admin = free_addr().to_string();
    let start = |node: &str, slot: &str, directory: &str| {
        let admin = if slot == "a" { admin.clone() } else { free_addr().to_string() };
        let node = node.replace("--slot a", &format!("--slot {slot}")).replace("127.0.0.1:9225", &admin);
        let node = node.replace("ticketing-data", directory);
        sandbox.shell(&local(&node.replace("ticketing-server", "exec ticketing-server"))).start()
    };
    let status = block(PAGE, "the new fencing domain").replace(CONFIG, &format!("--admin {admin}"));
    let domain = || {
        let identity = || {
            run(&status).stdout.lines().find_map(|line| {
                let identity = line.strip_prefix("domain")?.trim();
                (identity.len() == 32).then(|| identity.to_owned())
            })
        };
        wait_until("a fencing domain", TIMEOUT, || identity().is_some());
        identity().unwrap()
    };
    let check =
        block(PAGE, "recovery-check").replace("EXPECT_DOMAIN=DOMAIN", "CLIENT_SECRET_FILE=client-secret");
    let force = format!("HIGHEST_TOKEN={HIGHEST_TOKEN}\n{}", block(PAGE, "--new-identity --force"));
    let force = force.replace(CONFIG, PEER_FLAGS);

    let old_nodes = ["a", "b", "c"].map(|slot| start(&old_node, slot, slot));
    let init = "ticketing-server init --cluster $NODES --peer-secret-file peer-secret --restart-grace 0";
    run(&format!("{old_list}\n{init}")).expect(0);
    run(&before_the_loss(&check)).expect(0);
    let old_domain = domain();
    drop(old_nodes);

    let _new_nodes =
        [("a", "a"), ("b", "new-b"), ("c", "new-c")].map(|(slot, dir)| start(&new_node, slot, dir));
    let unforced = run(&format!("{new_list}\n{}", force.replace("--force", ""))).expect(1);
    assert!(unforced.stderr.contains("--force"), "{unforced:?}");
    let forced = run(&format!("{new_list}\n{force} --restart-grace 1")).expect(0);
    let new_domain = domain();
    assert!(new_domain != old_domain && forced.stdout.contains(&new_domain), "{forced:?}");
    assert!(sandbox.0.path().join(format!("a/ended-{old_domain}")).exists());
    wait_until("the new cluster grants a lock", TIMEOUT, || run(&check).code == 0);

    // The lost machines return and resume the old cluster. The new cluster must be unaffected.
    let _reappeared = ["b", "c"].map(|slot| start(&old_node, slot, slot));
    let at_old_nodes = before_the_loss(&check).replace("10.0.0.1:5225,", "");
    wait_until("the old cluster grants a lock", TIMEOUT, || run(&at_old_nodes).code == 0);
    let token = run(&check.replace("-- true", "-- printenv TICKETING_TOKEN")).expect(0).stdout;
    assert!(token.trim().parse::<u64>().unwrap() > HIGHEST_TOKEN);
    assert_eq!(domain(), new_domain);
}
