//! The instructions and the isolation guarantee in `docs/operations/tenants.md`, on real clusters with the real client.

mod noisy;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ticketing::blocking::TicketBroker;
use ticketing_test_support::noise::{NOISY_SECRET, two_tenants};
use ticketing_test_support::{Cluster, Raw, Reply, Server, Signal, TIMEOUT, wait_until, wire};

use super::{Sandbox, block, blocks};
use crate::common::CommandRunExt as _;

const PAGE: &str = "docs/operations/tenants.md";
const CLIENT_SECRET: &str = "the-client-secret-in-tests";
const LONG: Duration = Duration::from_secs(120);

/// A block of the page, with the working directory as the configuration directory.
fn commands(words: &str) -> String {
    block(PAGE, words).replace("/etc/ticketing", ".")
}

fn client(cluster: &Cluster, secret: &str) -> TicketBroker {
    let client =
        TicketBroker::builder().addresses(cluster.clients().split(',')).secret(secret).build().unwrap();
    client.wait_ready(TIMEOUT).unwrap();
    client
}

/// A client that acquires, renews and releases one key until it is stopped. Any error fails the test.
struct Load {
    cycles: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Load {
    fn start(client: TicketBroker, key: &'static str) -> Self {
        let (cycles, stop) = (Arc::<AtomicU64>::default(), Arc::<AtomicBool>::default());
        let (counter, stopped) = (Arc::clone(&cycles), Arc::clone(&stop));
        let thread = thread::spawn(move || {
            while !stopped.load(Relaxed) {
                let ticket = client.acquire(key, TIMEOUT, TIMEOUT).unwrap();
                ticket.renew(LONG).unwrap();
                ticket.release().unwrap();
                counter.fetch_add(1, Relaxed);
                thread::sleep(Duration::from_millis(10));
            }
        });
        Self { cycles, stop, thread }
    }

    fn expect_progress(&self) {
        let target = self.cycles.load(Relaxed) + 3;
        wait_until("the client makes progress", TIMEOUT, || {
            self.thread.is_finished() || self.cycles.load(Relaxed) >= target
        });
        assert!(!self.thread.is_finished(), "the client failed");
    }

    fn finish(self) {
        self.expect_progress();
        self.stop.store(true, Relaxed);
        self.thread.join().unwrap();
    }
}

#[test]
fn the_example_policy_has_the_documented_quotas() {
    let sandbox = Sandbox::new(&[]);
    fs::write(sandbox.0.path().join("tenants.toml"), &blocks(PAGE, "toml")[0]).unwrap();
    let mut check = sandbox.shell(&commands("oncall.secret"));
    // The defaults are lower on a small machine.
    let limits = [
        ("HELD", 1_000_000),
        ("WAITERS", 1_000_000),
        ("OBSERVERS", 100_000),
        ("TOMBSTONES", 100_000),
        ("CONNECTIONS", 10_000),
    ];
    check.envs(limits.map(|(name, limit)| (format!("TICKETING_MAX_{name}"), limit.to_string())));
    let output = check.run().expect(0).stdout;
    let (shown, _) = output.split_once("--max-places").unwrap();
    assert_eq!(format!("{shown}…"), blocks(PAGE, "text")[0]);
    let mode = fs::metadata(sandbox.0.path().join("shop-web.secret")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o640, "the service reads a secret through its group");
}

#[test]
fn the_migration_runbook_causes_no_client_error() {
    let sandbox = Sandbox::new(&[]);
    let directory = sandbox.0.path();
    let server = Server::builder().secret(CLIENT_SECRET).args(["--peer-round-trip", "500"]);
    let mut cluster = Cluster::start_with(&server, 3, true);
    let servers = cluster.clients();
    let run = |words| sandbox.shell(&commands(words)).env("TICKETING_SERVERS", &servers).run().expect(0);
    let [old, unrelated] =
        ["shop/seat", "other"].map(|key| Load::start(client(&cluster, CLIENT_SECRET), key));
    let straggler = client(&cluster, CLIENT_SECRET);
    let held = straggler.try_acquire("shop/held", LONG).unwrap();

    run("allow_default = true");
    for node in 0..3 {
        cluster.reconfigure(node, |server| {
            server.admin_secret(directory).arg("--tenants-file").arg(directory.join("tenants.toml"))
        });
        old.expect_progress();
        if node == 0 {
            let warning = "Member b has a different tenants file";
            wait_until(warning, TIMEOUT, || cluster.status_contains(0, warning));
        }
    }
    assert!(cluster.status_contains(2, "Tenant shop is not isolated"));

    run("ticketing hold");
    let secret = fs::read_to_string(directory.join("shop-web.secret")).unwrap();
    let new = Load::start(client(&cluster, secret.trim()), "shop/seat");
    new.expect_progress();
    old.finish();
    held.release().unwrap();

    run("/allow_default/d");
    for node in 0..3 {
        cluster.node(node).signal(Signal::HUP);
        wait_until("the tenant is isolated", TIMEOUT, || !cluster.status_contains(node, "is not isolated"));
    }
    let tools = "ticketing ping && ticketing bench sequential --cycles 2 --prefix shop/bench:";
    sandbox
        .shell(tools)
        .env("TICKETING_SERVERS", &servers)
        .env("TICKETING_CLIENT_SECRET", secret.trim())
        .run()
        .expect(0);
    new.finish();
    unrelated.finish();
    assert!(straggler.try_acquire("shop/held", LONG).is_err());
    assert_eq!(cluster.node(cluster.leader()).metric("ticketing_tenant_denied_total"), Some(1.0));
    wait_until("the policies match", TIMEOUT, || cluster.status_contains(2, "\"differing_members\":[]"));
}

/// The global limit of each resource but connections, of which each of two tenants gets half.
const LIMIT: u64 = 8;

fn session(node: &Server, secret: &str) -> Result<Raw, String> {
    let mut session = Raw::connect(node.addr());
    session.greet_with(secret.as_bytes(), ";ext=1;ext=2;ext=3;ext=4;ext=5").map(|_| session)
}

fn tenant_metric(node: &Server, name: &str, tenant: &str, resource: &str) -> f64 {
    node.metric(&format!("ticketing_tenant_{name}{{tenant=\"{tenant}\",resource=\"{resource}\"}}")).unwrap()
}

/// Requests all of every global limit as the noisy tenant. Returns the sessions that keep it at its quotas.
fn exhaust(leader: &Server, first_id: u64) -> Vec<Raw> {
    let mut sessions = vec![session(leader, NOISY_SECRET).unwrap()];
    for index in 0..LIMIT {
        // Resumes a waiter of the previous leader, if there is one.
        sessions[0].send(wire::attach("noisy/0", 100 + index, 200));
    }
    for index in 0..LIMIT {
        let id = first_id + index;
        sessions[0].acquire(format!("noisy/{index}"), 1, 0, 200);
        sessions[0].acquire("noisy/0", id, 200, 200);
        sessions[0].send(wire::observe("leader", id + 50, 200, 0));
        let mut verifier = session(leader, NOISY_SECRET).unwrap();
        verifier.send(wire::verify("noisy/unknown", id));
        verifier.read();
    }
    wait_until("the verifiers close", TIMEOUT, || {
        tenant_metric(leader, "usage", "noisy", "connections") == 1.0
    });
    sessions.extend((0..24).map_while(|_| session(leader, NOISY_SECRET).ok()));
    for resource in ["held", "waiters", "observers", "tombstones", "connections"] {
        let value = |name| tenant_metric(leader, name, "noisy", resource);
        wait_until(resource, TIMEOUT, || value("usage") == value("quota") && value("rejected_total") > 0.0);
    }
    sessions
}

/// Uses a new connection, a lock, a tombstone and an observer as the default tenant.
fn use_every_resource(leader: &Server, id: u64) {
    let mut session = session(leader, CLIENT_SECRET).unwrap();
    session.send(wire::observe("mine", id, 200, 0));
    session.send(wire::verify("unknown", id));
    session.expect(&Reply::busy(id, "unknown"));
    session.acquire("mine", id + 1, 0, 200);
    let (token, _) = session.expect_granted_until("mine", id + 1);
    session.send(wire::declare("mine", token, "value"));
    assert!(matches!([session.read(), session.read()], [Reply::Declared { .. }, Reply::Observed { .. }]));
    session.release_held("mine", token);
}

#[test]
fn a_tenant_at_all_its_quotas_causes_no_error_for_another_across_a_failover() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tenants.toml");
    let policy = "tenant.noisy.prefixes = ['noisy/']
        credential.noisy = { tenant = 'noisy', secret_file = 'secret', acquire = ['noisy/'], observe = [''] }";
    fs::write(&file, policy).unwrap();
    fs::write(directory.path().join("secret"), NOISY_SECRET).unwrap();
    let server = Server::builder()
        .secret(CLIENT_SECRET)
        .admin_secret(directory.path())
        .arg("--tenants-file")
        .arg(file)
        .args(["held", "places", "observers", "tombstones"].map(|name| format!("--max-{name}={LIMIT}")))
        .args(["--max-connections=24", "--place-grace=30", "--peer-round-trip=500"]);
    let mut cluster = Cluster::start_with(&server, 3, false);
    let first = cluster.leader();
    let _noisy = exhaust(cluster.node(first), 100);

    let [holder, waiter] = [(); 2].map(|()| client(&cluster, CLIENT_SECRET));
    let held = holder.try_acquire("seat", LONG).unwrap();
    let waiting = thread::spawn(move || waiter.acquire("seat", LONG, LONG).unwrap().release().unwrap());
    wait_until("all waiters are in the log", TIMEOUT, || {
        cluster.node(first).metric("ticketing_places") == Some(5.0)
    });
    // Its commits follow that of the queue entry.
    use_every_resource(cluster.node(first), 10);

    cluster.kill(first);
    let leader = cluster.node(cluster.leader());
    let _noisy = exhaust(leader, 200);
    use_every_resource(leader, 20);
    held.renew(LONG).unwrap();
    held.release().unwrap();
    waiting.join().unwrap();
}

#[test]
fn top_reports_that_a_tenants_credential_is_not_enough() {
    let directory = tempfile::tempdir().unwrap();
    let server = two_tenants(directory.path()).start();
    let mut top = crate::common::ticketing(&server);
    top.args(["top", "--count", "1", "--admin", &server.admin_addr().to_string(), "--admin-secret-file"]);
    top.arg(directory.path().join("quiet-admin")).run().expect(110);
}
