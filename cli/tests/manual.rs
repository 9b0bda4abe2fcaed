//! The commands of the documentation, run by a shell as they stand there.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stderr)]

mod common;

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use common::{Start as _, TICKETING, write_program};
use serde_json::Value;
use tempfile::TempDir;
use ticketing_test_support::{PATIENCE, Server, binary, free_addr, wait_until};

/// The blocks in a language on a page.
fn blocks(page: &str, language: &str) -> Vec<String> {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page)).unwrap();
    let begin = format!("\n```{language}\n");
    let blocks = text.split(begin.as_str()).skip(1);
    blocks.map(|block| block.split("\n```").next().unwrap().to_owned()).collect()
}

/// The first block of shell commands on a page in which these words stand.
#[track_caller]
fn block(page: &str, words: &str) -> String {
    let found = blocks(page, "sh").into_iter().find(|block| block.contains(words));
    found.unwrap_or_else(|| panic!("{page} has no command with {words:?}"))
}

/// A folder in which a reader works: with our commands, and programs that note how they were run.
struct Workplace(TempDir);

impl Workplace {
    fn new(programs: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ours = [("ticketing", TICKETING.into()), ("ticketing-server", server())];
        for (name, program) in ours {
            symlink(program, folder.path().join(name)).unwrap();
        }
        for program in programs {
            write_program(&folder.path().join(program), "#!/bin/sh\necho \"${0##*/} $*\" >> ran\n");
        }
        Self(folder)
    }

    /// A shell that ends with the first command that fails.
    fn shell(&self, script: &str) -> Command {
        let path = format!("{}:{}", self.0.path().display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(&self.0).env_clear().env("PATH", path);
        shell.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        shell
    }

    /// Runs it for a reader whose server this is; what it printed.
    #[track_caller]
    fn run(&self, server: &Server, script: &str) -> String {
        let mut shell = self.shell(script);
        shell.env("TICKETING_SERVERS", server.addr().to_string()).run().expect(0).stdout
    }

    /// How the programs were run, a line for each time.
    fn ran(&self) -> String {
        fs::read_to_string(self.0.path().join("ran")).unwrap()
    }
}

fn server() -> PathBuf {
    binary("ticketing-server", "ticketing-server")
}

/// Not every machine on which one builds has it.
fn has_openssl() -> bool {
    let found = Command::new("openssl").arg("version").output().is_ok();
    if !found {
        eprintln!("left out: there is no openssl");
    }
    found
}

#[test]
fn the_first_lock_of_the_readme_tells_its_token() {
    let server = Server::start(&[]);
    let said = Workplace::new(&[]).run(&server, &block("README.md", "ticketing lock"));
    let token = said.trim().strip_prefix("my turn, token ").unwrap();
    assert!(token.parse::<u64>().unwrap() > 0);
}

#[test]
fn every_command_of_the_manual_of_the_command_line_runs() {
    let server = Server::start(&[]);
    let workplace = Workplace::new(&["nightly.sh", "psql", "step1", "step2"]);
    for block in blocks("docs/cli.md", "sh") {
        workplace.run(&server, &block);
    }
    let ran = workplace.ran();
    let programs = ran.lines().map(|line| line.split(' ').next().unwrap());
    assert_eq!(programs.collect::<Vec<_>>(), ["nightly.sh", "psql", "nightly.sh", "psql", "step1", "step2"]);
    let given = ran.split_whitespace().filter_map(|word| word.split_once("token="));
    let tokens = given.map(|(name, token)| (name, token.parse::<u64>().unwrap() > 0));
    assert_eq!(tokens.collect::<Vec<_>>(), [("", true), ("from_", true), ("to_", true)]);
}

#[test]
fn an_operator_frees_a_lock_as_the_manual_says() {
    let server = Server::builder().admin().start();
    let workplace = Workplace::new(&[]);
    workplace.run(&server, "ticketing acquire payroll");
    let mut operator = workplace.shell(&block("docs/operations.md", "ticketing ls"));
    operator.env("TICKETING_ADMIN", server.admin_addr().to_string()).run().expect(0);
    workplace.run(&server, "ticketing acquire payroll --wait 0");
}

#[test]
fn every_command_of_the_runbook_runs() {
    let server = Server::builder().admin().start();
    let admin = server.admin_addr().to_string();
    let workplace = Workplace::new(&["journalctl", "ss"]);
    workplace.run(&server, "ticketing acquire payroll --lease 250");
    for block in blocks("docs/alerts.md", "sh") {
        let mut operator = workplace.shell(&block.replace("127.0.0.1:9225", &admin));
        operator.env("TICKETING_ADMIN", &admin).run().expect(0);
    }
    // The unit of the manual and those of the Debian package have different names.
    let ran = workplace.ran();
    assert_eq!(ran.matches("journalctl -u ticketing* ").count(), ran.matches("journalctl").count(), "{ran}");
}

/// Also those that only the long tests run.
#[test]
fn every_command_of_every_page_names_flags_and_files_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let workplace = Workplace::new(&[]);
    let mut flags = 0;
    for page in fs::read_dir(root.join("docs")).unwrap() {
        let page = format!("docs/{}", page.unwrap().file_name().display());
        if !page.ends_with(".md") {
            continue;
        }
        for line in blocks(&page, "sh").join("\n").replace("\\\n", " ").lines() {
            let words = line.split_whitespace().take_while(|&word| word != "#").collect::<Vec<_>>();
            for file in words.iter().filter(|word| word.starts_with("deploy/")) {
                assert!(root.join(file).exists(), "{page}: {file}");
            }
            for command in words.split(|word| ["--", "|", "||", "&&"].contains(word)) {
                let [program @ ("ticketing" | "ticketing-server"), arguments @ ..] = command else {
                    continue;
                };
                let help =
                    |of: &str| workplace.shell(&format!("{program} {of} --help")).run().expect(0).stdout;
                let general = help("");
                let is_listed =
                    |word: &&&str| !word.starts_with('-') && general.contains(&format!("\n  {word} "));
                let help = help(arguments.iter().find(is_listed).unwrap_or(&""));
                for flag in arguments.iter().filter(|word| word.starts_with("--")) {
                    assert!(help.split_whitespace().any(|word| word == *flag), "{page}: {flag} in {line}");
                    flags += 1;
                }
            }
        }
    }
    assert!(flags > 40, "only {flags} were found");
}

/// The names in a JSON value, and in all that it holds.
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
fn results_in_json_look_as_the_manual_shows_them() {
    let server = Server::start(&[]);
    let workplace = Workplace::new(&[]);
    let commands =
        ["ticketing acquire migration", "ticketing ping", "ticketing acquire migration --wait 0 || true"];
    let shown = blocks("docs/cli.md", "json");
    assert_eq!(shown.len(), commands.len());
    for (shown, command) in shown.iter().zip(commands) {
        let shown: Value = serde_json::from_str(shown).unwrap();
        let said: Value = serde_json::from_str(&workplace.run(&server, command)).unwrap();
        assert_eq!(names(&shown), names(&said), "{command}");
    }
}

/// Makes a CA and a certificate as the manual says; of a node, if `purposes` has `clientAuth`.
fn certify(workplace: &Workplace, purposes: &str) {
    let page = "docs/operations.md";
    workplace.shell(&block(page, "CN=Ticketing CA")).run().expect(0);
    let certificate = block(page, "CN=locks.example.com");
    assert!(certificate.contains("extendedKeyUsage=serverAuth "));
    workplace.shell(&certificate.replace("=serverAuth ", &format!("={purposes} "))).run().expect(0);
}

#[test]
fn a_server_with_the_settings_of_the_manual_serves_clients_that_know_its_ca() {
    if !has_openssl() {
        return;
    }
    let workplace = Workplace::new(&[]);
    let folder = workplace.0.path().display();
    certify(&workplace, "serverAuth");
    workplace.shell("openssl rand -hex 32 > client-secret").run().expect(0);
    let settings = blocks("docs/operations.md", "toml").swap_remove(0);
    // The test names the addresses.
    let settings = settings.lines().filter(|line| !line.starts_with("listen") && !line.starts_with("admin"));
    let settings = settings.collect::<Vec<_>>().join("\n");
    let settings = settings.replace("/etc/ticketing", &folder.to_string());
    let settings = settings.replace("/var/lib/ticketing", &format!("{folder}/data"));
    fs::write(workplace.0.path().join("server.toml"), settings).unwrap();

    let server = Server::start(&["--config", &format!("{folder}/server.toml")]);
    workplace.run(&server, "ticketing --tls-ca ca.pem --secret-file client-secret acquire k");
}

#[test]
fn a_cluster_begins_as_the_manual_says() {
    if has_openssl() {
        begin_cluster(false);
        begin_cluster(true);
    }
}

/// Starts three nodes, initialises the cluster and takes a lock; as services, with TLS everywhere,
/// or by hand.
#[track_caller]
fn begin_cluster(as_services: bool) {
    const PAGE: &str = "docs/cluster.md";

    // Each address of the page stands for one that is free here.
    let addresses = (1..=3).flat_map(|host| [5225, 5235].map(|port| format!("10.0.0.{host}:{port}")));
    let here = addresses.map(|address| (address, free_addr().to_string())).collect::<Vec<_>>();
    let local =
        |block: &str| here.iter().fold(block.to_owned(), |block, (there, here)| block.replace(there, here));
    let workplace = Workplace::new(&["report"]);
    let folder = workplace.0.path().display().to_string();
    workplace.shell(&block(PAGE, "rand -hex 32 > peer-secret")).run().expect(0);
    if as_services {
        certify(&workplace, "serverAuth,clientAuth");
        workplace.shell("for file in cert key ca; do cp $file.pem peer-$file.pem; done").run().expect(0);
    }

    let by_hand = local(&block(PAGE, "--slot a --peer-secret-file"));
    let (list, by_hand) = by_hand.split_once('\n').unwrap();
    let settings = local(&blocks(PAGE, "toml")[0]).replace("/etc/ticketing", &folder);
    let admins = ["a", "b", "c"].map(|slot| (slot, free_addr().to_string()));
    let start = |(slot, admin): &(&str, String)| {
        let start = if as_services {
            let settings = settings.replace("slot = \"a\"", &format!("slot = \"{slot}\""));
            let settings = settings.replace("/var/lib/ticketing", &format!("{folder}/state-{slot}"));
            fs::write(
                workplace.0.path().join(format!("{slot}.toml")),
                settings.replace("127.0.0.1:9225", admin),
            )
            .unwrap();
            format!("ticketing-server --config {slot}.toml")
        } else {
            by_hand.replace("--slot a", &format!("--slot {slot}")).replace("127.0.0.1:9225", admin)
        };
        // The shell becomes the server, which ends with the test.
        workplace
            .shell(&format!("{list}\n{}", start.replace("ticketing-server", "exec ticketing-server")))
            .start()
    };
    let start_all = || {
        let nodes = admins.each_ref().map(start);
        for (_, address) in &here {
            wait_until("a node that listens", PATIENCE, || TcpStream::connect(address).is_ok());
        }
        nodes
    };
    let mut nodes = start_all();

    let init = block(PAGE, if as_services { "--peer-tls-ca peer-ca.pem" } else { "init --cluster" });
    workplace.shell(&format!("{list}\n{init}")).run().expect(0);
    let mut lock = workplace.shell(&local(&block(PAGE, "lock nightly-report")));
    if as_services {
        lock.env("TICKETING_TLS_CA", "ca.pem");
    }
    lock.run().expect(0);
    assert_eq!(workplace.ran(), "report \n");
    let status = block(PAGE, "ticketing-server status").replace("127.0.0.1:9225", &admins[0].1);
    // It may be the last one to hear who leads.
    wait_until("a node that is ready", PATIENCE, || {
        workplace.shell(&status).run().stdout.starts_with("ready      yes")
    });
    for block in [block(PAGE, "finish-upgrade"), block(PAGE, "transfer"), block(PAGE, "replace b")] {
        let command = block.lines().find(|line| !line.starts_with('#')).unwrap();
        // At first the nodes may not know enough of each other.
        let is_done = || workplace.shell(&command.replace("127.0.0.1:9225", &admins[0].1)).run().code == 0;
        wait_until(command, PATIENCE, is_done);
    }
    if !as_services {
        // The peer address and the client address of b.
        let moved = |list: String, (_, old): &(String, String)| list.replace(old, &free_addr().to_string());
        let list = here[2..4].iter().fold(list.replace("NODES", "NODES_WITH_NEW_B"), moved);
        let block = block(PAGE, "NODES_WITH_NEW_B");
        let command = &block[block.find("ticketing-server --cluster").unwrap()..];
        let _new = workplace.shell(&format!("{list}\nexec {command}")).start();
        wait_until("the end of the old b", PATIENCE, || !nodes[1].is_running());
    }

    // A power cut.
    drop(nodes);
    workplace.shell("rm -rf state-?").run().expect(0);
    let _nodes = start_all();
    let init = block(PAGE, if as_services { "init --config" } else { "--new-identity" });
    let init = init.replace("/etc/ticketing/server.toml", "a.toml");
    workplace.shell(&format!("{list}\n{init}")).run().expect(0);
}

#[test]
fn a_cluster_recovers_from_a_lost_majority_as_the_runbook_says() {
    const PAGE: &str = "docs/operations.md";
    /// Above the tokens that the wall clock yields.
    const HIGHEST_TOKEN: u64 = 1 << 62;

    let hosts = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.1.2", "10.0.1.3"];
    let addresses = hosts.into_iter().flat_map(|host| [5225, 5235].map(|port| format!("{host}:{port}")));
    let here = addresses.map(|address| (address, free_addr().to_string())).collect::<Vec<_>>();
    let local =
        |block: &str| here.iter().fold(block.to_owned(), |block, (there, here)| block.replace(there, here));
    let workplace = Workplace::new(&[]);
    for secret in ["peer-secret", "client-secret"] {
        fs::write(workplace.0.path().join(secret), secret.repeat(3)).unwrap();
    }
    let run = |script: &str| workplace.shell(&local(script)).run();
    let before_the_loss = |block: &str| block.replace("10.0.1.", "10.0.0.");

    let new_node = block(PAGE, "--slot a --data-dir");
    let old_node = before_the_loss(&new_node);
    let [old_list, new_list] = [&old_node, &new_node].map(|node| node.lines().next().unwrap());
    let admin = free_addr().to_string();
    let start = |node: &str, slot: &str, directory: &str| {
        let admin = if slot == "a" { admin.clone() } else { free_addr().to_string() };
        let node = node.replace("--slot a", &format!("--slot {slot}")).replace("127.0.0.1:9225", &admin);
        let node = node.replace("/var/lib/ticketing", directory);
        workplace.shell(&local(&node.replace("ticketing-server", "exec ticketing-server"))).start()
    };
    let status = block(PAGE, "the new fencing domain").replace("127.0.0.1:9225", &admin);
    let domain = || {
        let identity = || {
            run(&status).stdout.lines().find_map(|line| {
                let identity = line.strip_prefix("domain")?.trim();
                (identity.len() == 32).then(|| identity.to_owned())
            })
        };
        wait_until("a fencing domain", PATIENCE, || identity().is_some());
        identity().unwrap()
    };
    let check = block(PAGE, "lock recovery-check");
    let force = format!("HIGHEST_TOKEN={HIGHEST_TOKEN}\n{}", block(PAGE, "--new-identity --force"));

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
    assert!(workplace.0.path().join(format!("a/ended-{old_domain}")).exists());
    wait_until("a lock of the new cluster", PATIENCE, || run(&check).code == 0);

    // The lost machines reappear and resume the old cluster, which leaves the new one alone.
    let _reappeared = ["b", "c"].map(|slot| start(&old_node, slot, slot));
    let at_old_nodes = before_the_loss(&check).replace("10.0.0.1:5225,", "");
    wait_until("a lock of the old cluster", PATIENCE, || run(&at_old_nodes).code == 0);
    let token = run(&check.replace("-- true", "-- printenv TICKETING_TOKEN")).expect(0).stdout;
    assert!(token.trim().parse::<u64>().unwrap() > HIGHEST_TOKEN);
    assert_eq!(domain(), new_domain);
}
