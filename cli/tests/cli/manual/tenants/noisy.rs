//! One tenant exhausts each shared resource, before and after a failover.
//!
//! Every flood is a burst that leaves the resource exhausted. Both tenants connect from the same host, so a
//! continuous flood could evict the quiet tenant's handshakes on a slow machine.

use std::fs::OpenOptions;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use ticketing_test_support::noise::{
    LIMIT, NOISY_ADMIN, NOISY_SECRET, QUIET_ADMIN, QUIET_SECRET, Resource, quiet_request, two_tenants,
};
use ticketing_test_support::{Cluster, Raw, Reply, Server, TIMEOUT, wait_until, wire};

use super::{LONG, client, session, tenant_metric};

/// The server closes every admin connection at this age.
const ADMIN_LIFETIME: Duration = Duration::from_secs(10);

/// Exhausts a resource as the noisy tenant, and asserts that it did. Returns the connections that keep it exhausted.
/// `round` makes the keys and IDs unique.
fn exhaust(resource: Resource, node: &Server, round: u64) -> Vec<Raw> {
    let open = || session(node, NOISY_SECRET);
    let ids = round * 1000..round * 1000 + LIMIT;
    let send = |requests: Vec<_>| {
        let mut session = open().unwrap();
        session.send(requests.concat());
        vec![session]
    };
    let connections = match resource {
        Resource::Handshakes => return exhaust_handshakes(node),
        Resource::AdminRequests => return exhaust_admin_requests(node),
        Resource::History => return exhaust_history(node, round),
        Resource::Connections => {
            let idle = ids.filter_map(|_| open().ok()).collect();
            wait_until("the spare capacity is exhausted too", TIMEOUT, || {
                node.metric("ticketing_errors_total{reason=\"too_many_connections\"}") > Some(0.0)
            });
            idle
        }
        Resource::Waiters => send(ids.map(|id| wire::acquire("noisy/held", id, 200, 200)).collect()),
        Resource::Observers => send(ids.map(|id| wire::observe("noisy/held", id, 200, 0)).collect()),
        Resource::Tombstones => send(ids.map(|id| wire::verify("noisy/lost", id)).collect()),
    };
    let name = format!("{resource:?}").to_lowercase();
    let value = |metric| tenant_metric(node, metric, "noisy", &name);
    wait_until("the noisy tenant is at its quota", TIMEOUT, || {
        value("usage") >= value("quota") && value("rejected_total") > 0.0
    });
    connections
}

fn exhaust_handshakes(node: &Server) -> Vec<Raw> {
    const WRONG_SECRETS: u64 = 8;

    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a small count")]
    let open = || node.metric("ticketing_connections").unwrap() as u64;
    let mut stalled = Vec::new();
    // Handshakes time out, so a slow machine may need another burst.
    wait_until("handshakes occupy all connections", TIMEOUT, || {
        for index in 0..LIMIT - open() + WRONG_SECRETS {
            let mut connection = Raw::connect(node.addr());
            if index < WRONG_SECRETS {
                connection.send("a wrong secret\n");
            }
            stalled.push(connection);
        }
        // The server has accepted all of them once it responds to the last.
        stalled.last_mut().unwrap().read_line();
        open() == LIMIT
    });
    stalled
}

/// Also asserts that a request of the quiet tenant survives the flood.
fn exhaust_admin_requests(node: &Server) -> Vec<Raw> {
    // A page of these locks exceeds the socket buffers.
    acquire_all(node, (0..1000).map(|index| format!("noisy/{index:\u{1}>120}")), 200);
    let send = |text: &str| {
        let mut connection = Raw::connect(node.admin_addr());
        connection.send(text);
        connection.tcp().set_read_timeout(Some(TIMEOUT)).unwrap();
        connection
    };
    let has_status = |mut stream: &TcpStream, status: &str| {
        let mut start = [0; 12];
        stream.read_exact(&mut start).is_ok() && start.ends_with(status.as_bytes())
    };

    let (started, request) = (Instant::now(), format!("GET /contention HTTP/1.1\r\n{QUIET_ADMIN}"));
    let mut quiet = send(&format!("{request}\r\n{request}"));
    assert!(has_status(quiet.tcp(), "200"));

    let listing = format!("GET /locks?limit=1000 HTTP/1.1\r\n{NOISY_ADMIN}");
    let unread: Vec<_> = (0..100).map(|_| send(&format!("{listing}\r\n"))).collect();
    let incomplete: Vec<_> = (0..50).map(|_| send(&listing)).collect();
    assert_eq!(node.admin_get("/readyz").0, 200);

    let mut rest = String::new();
    let _ = quiet.try_send("connection: close\r\n\r\n").and_then(|()| quiet.tcp().read_to_string(&mut rest));
    let is_served = rest.contains("HTTP/1.1 200");
    assert!(is_served || started.elapsed() >= ADMIN_LIFETIME, "the quiet tenant's request failed: {rest}");
    assert!(unread.iter().any(|it| has_status(it.tcp(), "429")), "no request was rejected");
    unread.into_iter().chain(incomplete).collect()
}

fn exhaust_history(node: &Server, round: u64) -> Vec<Raw> {
    const HOLDS: u64 = 1000;

    let key = |index| format!("noisy/{round}:{index}");
    let is_recorded = |index| node.admin_get(&format!("/history?key={}", key(index))).1.contains("expired");
    // An expired hold is notable, so these fill both tiers.
    acquire_all(node, (0..HOLDS).map(key), 1);
    wait_until("the last hold is recorded", TIMEOUT, || is_recorded(HOLDS - 1));
    assert!(!is_recorded(0), "the first hold was not evicted");
    Vec::new()
}

fn acquire_all(node: &Server, keys: impl Iterator<Item = String>, lease_secs: u8) {
    let mut session = session(node, NOISY_SECRET).unwrap();
    for batch in keys.map(|key| wire::acquire(key, 1, 0, lease_secs)).collect::<Vec<_>>().chunks(100) {
        session.send(batch.concat());
        batch.iter().for_each(|_| drop(session.read()));
    }
}

/// Uses every resource as the quiet tenant, on a new connection and without a retry, and runs the health checks.
fn expect_service(cluster: &Cluster, key: &str) {
    let leader = cluster.node(cluster.leader());
    let mut session = session(leader, QUIET_SECRET).expect("the quiet tenant can connect");
    session.send([wire::observe(key, 1, 200, 0), wire::verify(key, 2)].concat());
    session.expect(&Reply::busy(2, key));
    session.send([3, 4].map(|owner| wire::acquire(key, owner, 200, 200)).concat());
    let (token, _) = session.expect_granted_until(key, 3);
    session.send(wire::declare(key, token, "value"));
    assert!(matches!([session.read(), session.read()], [Reply::Declared { .. }, Reply::Observed { .. }]));
    session.release_held(key, token);
    let (token, _) = session.expect_granted_until(key, 4);
    session.release_held(key, token);

    assert_eq!(quiet_request(leader, "GET /locks").0, 200);
    for node in cluster.nodes.iter().flatten() {
        for path in ["/healthz", "/readyz", "/metrics"] {
            assert_eq!(node.admin_get(path).0, 200, "{path}");
        }
    }
}

/// A client that holds `TENANT/held`, and reconnects for every renewal.
struct Holder {
    secret: &'static str,
    key: String,
    token: u64,
}

impl Holder {
    fn acquire(leader: &Server, tenant: &str, secret: &'static str) -> Self {
        let (mut session, key) = (session(leader, secret).unwrap(), format!("{tenant}/held"));
        session.acquire(&key, 1, 0, 200);
        Self { secret, token: session.expect_granted_until(&key, 1).0, key }
    }

    /// The renewal follows a verify, which may be at its quota.
    fn renew(&self, leader: &Server, id: u64) {
        let Self { secret, key, token } = self;
        let mut session = session(leader, secret).unwrap_or_else(|reply| panic!("holder of {key}: {reply}"));
        session.send([wire::verify(key, id), wire::renew(key, *token, 200)].concat());
        let replies = [(); 2].map(|()| session.read_within(TIMEOUT));
        let is_renewed = replies.iter().any(|reply| matches!(reply, Some(Reply::Renewed { .. })));
        assert!(is_renewed, "holder of {key}: {replies:?}");
    }
}

/// Exhausts `resources` one after the other on each of two leaders. `quotas` are lines for the tenants file.
fn run(resources: &[Resource], quotas: &str) {
    let directory = tempfile::tempdir().unwrap();
    let server =
        two_tenants(directory.path()).args(["--history=120", "--place-grace=30", "--peer-round-trip=500"]);
    let mut policy = OpenOptions::new().append(true).open(directory.path().join("tenants.toml")).unwrap();
    writeln!(policy, "{quotas}").unwrap();
    let mut cluster = Cluster::start_with(&server, 3, false);
    let first = cluster.leader();

    let [holder, other] = [(); 2].map(|()| client(&cluster, QUIET_SECRET));
    let held = holder.try_acquire("quiet/seat", LONG).unwrap();
    let mut watch = other.watch("quiet/leader");
    assert_eq!(watch.next().unwrap().unwrap(), None);
    let watching = thread::spawn(move || watch.next().unwrap().unwrap().unwrap().value);
    let waiting =
        thread::spawn(move || other.acquire("quiet/seat", 2 * LONG, 2 * LONG).unwrap().release().unwrap());
    wait_until("the waiter is in the log", TIMEOUT, || {
        cluster.node(first).metric("ticketing_places") == Some(1.0)
    });
    let holders = [("quiet", QUIET_SECRET), ("noisy", NOISY_SECRET)]
        .map(|(tenant, secret)| Holder::acquire(cluster.node(first), tenant, secret));

    #[expect(clippy::print_stderr, reason = "the output of a failure shows which resource was exhausted")]
    let disturb = |cluster: &Cluster, round: u64| {
        let (leader, earlier) = (cluster.node(cluster.leader()), format!("quiet/before:{round}"));
        let has_history =
            || quiet_request(leader, &format!("GET /history?key={earlier}")).1.contains("\"released\"");
        expect_service(cluster, &earlier);
        wait_until("the quiet tenant's hold is recorded", TIMEOUT, has_history);

        let mut floods = Vec::new();
        for &resource in resources {
            eprintln!("round {round}: exhausting {resource:?}");
            floods.push(exhaust(resource, leader, round));
            expect_service(cluster, &format!("quiet/{resource:?}:{round}"));
            assert!(has_history(), "the quiet tenant's history was evicted");
            holders.iter().for_each(|holder| holder.renew(leader, 100 + round));
            held.renew(LONG).unwrap();
        }
        floods
    };
    let _floods = disturb(&cluster, 1);
    // The next leader is full before it is elected. It also inherits the waiters and tombstones.
    let _idle = resources
        .contains(&Resource::Connections)
        .then(|| [1, 2].map(|offset| exhaust(Resource::Connections, cluster.node((first + offset) % 3), 0)));
    cluster.kill(first);
    let _floods = disturb(&cluster, 2);

    let leadership = holder.campaign("quiet/leader", "value").unwrap();
    assert_eq!(watching.join().unwrap(), "value");
    leadership.resign().unwrap();
    assert!(!waiting.is_finished());
    held.release().unwrap();
    waiting.join().unwrap();
}

#[test]
#[ignore = "slow: three failovers"]
fn a_noisy_tenant_causes_no_error_and_no_loss_for_another() {
    use Resource::{AdminRequests, Connections, Handshakes, History, Observers, Tombstones, Waiters};

    run(&[Waiters, Tombstones, Observers, History, AdminRequests], "");
    // A tenant at its connection quota could not acquire for the cases above.
    run(&[Handshakes, Connections], "");
    run(&[Observers, Connections], "tenant.noisy.max_observers = 60\ntenant.noisy.max_connections = 45");
}
