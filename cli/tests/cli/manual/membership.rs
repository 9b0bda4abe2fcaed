//! Runs the procedures in docs/operations/membership.md.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use ticketing_test_support::{TIMEOUT, free_addr, wait_until};

use super::{CONFIG, Sandbox, block, blocks};
use crate::common::{CommandRunExt as _, Running};

const PAGE: &str = "docs/operations/membership.md";
const ADMIN: &str = "127.0.0.1:9225";

/// The settings that the page does not change. Long timeouts keep the members healthy on a loaded machine.
const SETTINGS: &str = "peer-secret-file = 'peer-secret'
client-secret-file = 'client-secret'
data-dir = 'data'
peer-round-trip = 500";

/// The page's variables, and `NEW_A` and so on for the members' new addresses.
fn members() -> String {
    let current = block(PAGE, "A=a=");
    format!("{current}\nNEW_{}", current.replace("10.0.0.", "10.0.1.").replace('\n', "\nNEW_"))
}

/// The command that starts a node, with the page's settings that contain `words` as flags.
fn node(words: &str) -> String {
    let mut settings = blocks(PAGE, "toml").into_iter().find(|block| block.contains(words)).unwrap();
    for (name, member) in members().lines().filter_map(|line| line.split_once('=')) {
        settings = settings.replace(member, &format!("${name}"));
    }
    let settings = settings.replace("\\\n", "").replace([' ', '"'], "").replace("DOMAIN", "$DOMAIN");
    let flags: Vec<_> = settings.lines().filter(|line| !line.starts_with('#')).collect();
    format!("ticketing-server {CONFIG} --slot a --{}", flags.join(" --"))
}

/// The machines of the page, named as in `members`. Each is a directory with its own admin address.
struct Machines {
    nodes: BTreeMap<&'static str, Running>,
    admins: BTreeMap<&'static str, String>,
    /// The page's variables, with local addresses.
    variables: String,
    sandbox: Sandbox,
}

impl Machines {
    fn new() -> Self {
        let (sandbox, mut variables) = (Sandbox::new(&[]), members());
        for address in variables.clone().split(['=', '@', '\n']).filter(|word| word.contains(':')) {
            variables = variables.replace(address, &free_addr().to_string());
        }
        let names = ["A", "B", "C", "D", "E", "NEW_A", "NEW_B", "NEW_C"];
        let admins = BTreeMap::from(names.map(|name| (name, free_addr().to_string())));
        for (machine, admin) in &admins {
            let directory = sandbox.0.path().join(machine);
            fs::create_dir(&directory).unwrap();
            fs::write(directory.join("node.toml"), format!("{SETTINGS}\nadmin = '{admin}'")).unwrap();
            for secret in ["peer-secret", "client-secret"] {
                fs::write(directory.join(secret), secret.repeat(3)).unwrap();
            }
        }
        Self { nodes: BTreeMap::new(), admins, variables, sandbox }
    }

    /// A cluster on A, B and C with a held lock.
    fn cluster() -> Self {
        let mut this = Self::new();
        this.start(&["A", "B", "C"], &node("on b and c"));
        this.run("A", "ticketing-server init --config node.toml --cluster $A,$B,$C --restart-grace 0");
        this.wait_members(&["A", "B", "C"]);
        this.acquire();
        this
    }

    /// With `exec`, dropping the handle kills the program instead of only its shell.
    fn command(&self, machine: &str, command: &str) -> Command {
        let command = command.replace(CONFIG, "--config node.toml").replace(ADMIN, &self.admins[machine]);
        let client =
            format!("export TICKETING_SERVERS=${{{machine}#*@}} TICKETING_CLIENT_SECRET_FILE=client-secret");
        self.sandbox.shell(&format!("{}\n{client}\ncd {machine}\nexec {command}", self.variables))
    }

    #[track_caller]
    fn run(&self, machine: &str, command: &str) -> String {
        self.command(machine, command).run().expect(0).stdout
    }

    /// Starts or restarts nodes, each with its own member name.
    #[track_caller]
    fn start(&mut self, machines: &[&'static str], command: &str) {
        for machine in machines {
            let mut command = command.to_owned();
            if let Some(at) = command.find("--slot ").map(|at| at + "--slot ".len()) {
                command.replace_range(at..=at, &machine.trim_start_matches("NEW_").to_lowercase());
            }
            self.nodes.remove(machine);
            self.nodes.insert(machine, self.command(machine, &format!("2>>log {command}")).start());
            self.wait_status(machine, "ready");
        }
    }

    fn status(&self, machine: &str) -> String {
        // Callers poll, and each call starts a process.
        std::thread::sleep(std::time::Duration::from_millis(50));
        self.command(machine, &block(PAGE, "ticketing-server status")).run().stdout
    }

    #[track_caller]
    fn wait_status(&self, machine: &str, text: &str) {
        wait_until(text, TIMEOUT, || self.status(machine).contains(text));
    }

    /// Waits until these machines are ready, and list only each other.
    #[track_caller]
    fn wait_members(&self, machines: &[&str]) {
        let address = |machine: &&str| self.run(machine, "printf %s $TICKETING_SERVERS");
        let addresses: Vec<_> = machines.iter().map(address).collect();
        for machine in machines {
            wait_until("the members", TIMEOUT, || {
                let status = self.status(machine);
                let members = status.split_once("STATE\n").unwrap_or_default().1;
                status.starts_with("ready      yes")
                    && !status.contains("\nplan ")
                    && members.lines().count() == machines.len()
                    && addresses.iter().all(|address| members.contains(address))
            });
        }
    }

    #[track_caller]
    fn wait_exit(&mut self, machine: &str) {
        self.nodes.remove(machine).unwrap().finish().expect(0);
    }

    /// Acquires a lock on A, and sets `DOMAIN` and `TOKEN`.
    fn acquire(&mut self) {
        let grant: serde_json::Value = self.run("A", "ticketing acquire held --lease 250").parse().unwrap();
        self.variables += &format!("\nDOMAIN={} TOKEN={}", grant["domain"], grant["token"]);
    }

    /// The lock is still held in the same domain, and its next token is higher.
    #[track_caller]
    fn assert_lock_survived(&self, machine: &str) {
        self.run(machine, "ticketing --expect-domain $DOMAIN release held --token $TOKEN");
        self.run(machine, "test $(ticketing hold held -- printenv TICKETING_TOKEN) -gt $TOKEN");
    }

    /// Starts to grow, with a plan that stalls because the disk of E fails.
    fn start_stalled_plan(&mut self) -> Running {
        self.start(&["D", "E"], &node("on d and e"));
        self.run("E", "rm -r data");
        self.run("E", "touch data");
        self.run("A", &format!("ticketing-server transfer a --admin {ADMIN}"));
        let resize = self.command("A", &grow()).start();
        self.nodes.remove("E").unwrap().finish().expect(1);
        self.run("E", "rm data");
        self.wait_status("A", "plan       adding d, e: catching up (waiting for e)");
        resize
    }
}

impl Drop for Machines {
    #[allow(clippy::print_stderr)] // The test runner shows this output for a failed test.
    fn drop(&mut self) {
        for machine in self.admins.keys().filter(|_| std::thread::panicking()) {
            if let Ok(log) = fs::read_to_string(self.sandbox.0.path().join(machine).join("log")) {
                eprintln!("{machine}:\n{log}{}", self.status(machine));
            }
        }
    }
}

fn grow() -> String {
    block(PAGE, "resize --cluster $A,$B,$C,$D,$E")
}

fn shrink() -> String {
    block(PAGE, "resize --cluster $A,$B,$C --config")
}

#[test]
fn a_standalone_server_becomes_a_cluster() {
    let mut machines = Machines::new();
    machines.start(
        &["A"],
        &format!("ticketing-server --data-dir $PWD/data --listen $TICKETING_SERVERS --admin {ADMIN}"),
    );
    machines.acquire();
    machines.start(&["B", "C"], &node("on b and c"));
    machines.start(&["A"], &node("from-standalone"));
    machines.run("A", &block(PAGE, "# on a"));
    machines.wait_members(&["A", "B", "C"]);
    machines.assert_lock_survived("B");
}

#[test]
#[ignore = "slow: waits for removed nodes to exit"]
fn a_cluster_grows_and_shrinks() {
    let mut machines = Machines::cluster();
    machines.start(&["D", "E"], &node("on d and e"));
    assert!(machines.run("B", &grow()).starts_with("the members are a, b, c, d, e\n"));
    machines.wait_members(&["A", "B", "C", "D", "E"]);
    // First on a node that the plan removes. The repetition changes nothing.
    for machine in ["E", "A"] {
        assert!(machines.run(machine, &shrink()).starts_with("the members are a, b, c\n"));
    }
    machines.wait_exit("D");
    machines.wait_exit("E");
    machines.wait_members(&["A", "B", "C"]);
    machines.assert_lock_survived("A");
}

#[test]
#[ignore = "slow: waits for a failover"]
fn resize_survives_an_interruption_and_a_failover() {
    let mut machines = Machines::cluster();
    drop(machines.start_stalled_plan());
    let both = format!("{ADMIN},{}", machines.admins["B"]);
    let resize = machines.command("A", &format!("2>progress {} --admin {both}", grow())).start();
    wait_until("progress", TIMEOUT, || machines.command("A", "grep 'adding d, e' progress").run().code == 0);
    machines.start(&["A"], &node("on b and c"));
    machines.start(&["E"], &node("on d and e"));
    resize.finish().expect(0);
    machines.wait_members(&["A", "B", "C", "D", "E"]);
    machines.assert_lock_survived("E");
}

#[test]
#[ignore = "slow: waits for a learner to exit"]
fn a_stalled_plan_is_shown_and_aborted() {
    let mut machines = Machines::cluster();
    let resize = machines.start_stalled_plan();
    let status = machines.run("A", &format!("ticketing --human status --admin {ADMIN}"));
    assert!(status.contains("membership change in progress:\n  adding d, e"), "{status}");
    machines.run("B", &block(PAGE, "--abort"));
    assert!(resize.finish().expect(1).stderr.contains("the resize was aborted"));
    machines.wait_exit("D");
    machines.wait_members(&["A", "B", "C"]);
    machines.assert_lock_survived("A");
}

#[test]
#[ignore = "slow: waits for the old node to exit"]
fn one_node_moves() {
    let mut machines = Machines::cluster();
    machines.run("A", &block(PAGE, "replace b"));
    machines.wait_status("A", "plan       replacing b");
    machines.start(&["NEW_B"], &node("on the new b"));
    machines.wait_exit("B");
    machines.wait_members(&["A", "NEW_B", "C"]);
    machines.assert_lock_survived("NEW_B");
}

#[test]
#[ignore = "slow: waits for three elections"]
fn all_nodes_get_new_addresses() {
    let mut machines = Machines::cluster();
    machines.nodes.clear();
    for machine in ["A", "B", "C"] {
        machines.run(machine, &format!("mv data ../NEW_{machine}"));
    }
    let with_flag = node("readdress");
    let without_flag = with_flag.replace("--readdress=$DOMAIN", "");
    let error = machines.command("NEW_A", &without_flag).run().expect(1).stderr;
    assert!(
        error.contains("--readdress") && error.contains(&machines.run("A", "printf %s $DOMAIN")),
        "{error}"
    );

    let moved = ["NEW_A", "NEW_B", "NEW_C"];
    machines.start(&moved[..2], &with_flag);
    let missing = machines.run("NEW_C", "printf %s ${NEW_C%@*}").replace("c=", "");
    wait_until("the reason to name the missing node", TIMEOUT, || {
        machines.status("NEW_A").lines().next().is_some_and(|ready| ready.contains(&missing))
    });
    machines.start(&moved[2..], &with_flag);
    machines.wait_members(&moved);
    machines.nodes.clear();
    machines.start(&moved, &without_flag);
    machines.wait_members(&moved);
    machines.assert_lock_survived("NEW_A");
}

#[test]
fn resize_rejects_bad_arguments_before_it_connects() {
    let machines = Machines::new();
    for (arguments, code, expected) in [
        ("--cluster $A,$B,$C,$D", 2, "must have 3 or 5"),
        ("--cluster $A", 2, "must have 3 or 5"),
        ("--cluster $A,$B,$C,$D,e=${D#d=}", 2, "is used twice"),
        ("--cluster $A,$B,$NEW_B", 2, "is named twice"),
        ("--cluster $A,$B,$C --abort", 2, "cannot be used with"),
        ("", 2, "--cluster <TARGET>"),
        ("--cluster $A,$B,$C", 1, "is it the --admin address of a running server?"),
    ] {
        // A node's outdated setting must not become the target.
        let command =
            format!("env TICKETING_CLUSTER=$A,$B,$C ticketing-server resize {arguments} --admin {ADMIN}");
        let error = machines.command("A", &command).run().expect(code).stderr;
        assert!(error.contains(expected), "{arguments}: {error}");
    }
}
