//! A standalone server under faults: the injected faults account for every anomaly in the history.

use std::net::SocketAddr;
use std::time::Duration;

use ticketing_chaos::{Direction, Host, Load, Location, Loopback, Network, Node, Partition};
use ticketing_history::{Call, Event, History, Op, Rule, Rules, SECOND, Summary, check};
use ticketing_test_support::{Server, TIMEOUT};

const SERVER: Host = Host(0);
const CLIENT: Host = Host(1);
const PORT: u16 = 5225;

fn node(network: &Network) -> Node {
    let listen = SocketAddr::new(network.ip(SERVER), PORT);
    let builder = Server::builder().arg("--insecure-no-auth");
    let mut node = Node::new(network.location(SERVER), listen, builder);
    node.start();
    node
}

#[track_caller]
fn check_history(history: &History, rules: &Rules) -> Summary {
    let violations = check(history, rules);
    assert!(violations.is_empty(), "{} violations; first: {}", violations.len(), violations[0]);
    history.summary()
}

#[test]
#[ignore = "slow: thousands of grants, and leases that must expire"]
fn no_faults() {
    let network = Network::new(2);
    let node = node(&network);
    let load = Load { forget: 1, oversleep: 1, leases: &[1, 2], keys: 100, ..Load::default() };
    let running = load.start(&network.location(CLIENT), &[network.route(CLIENT, SERVER, PORT)], 0);
    running.wait_granted(3000, TIMEOUT);
    assert_eq!(node.admin("/healthz").unwrap().0, 200);
    let history = running.finish();
    let in_queue = |op: &&Op| matches!(op.call, Call::Acquire { queued: Some(_), .. });
    assert!(history.ops.iter().filter(in_queue).count() > 10, "no waiter was observed in a queue");
    let summary = check_history(&history, &Rules::default());
    let Summary { timed_out, given_back, released, not_held, indeterminate, busy, not_sent, .. } = summary;
    for some in [timed_out, given_back, released, not_held] {
        assert!(some > 0, "{summary:?}");
    }
    assert_eq!((indeterminate, busy, not_sent), (0, 0, 0), "{summary:?}");
}

#[test]
#[ignore = "slow: waits for the grants and timeouts of four server processes"]
fn the_server_is_killed() {
    let network = Network::new(2);
    let mut node = node(&network);
    // Short holds alone could all be sending their release at each kill, and the checker would then see no loss.
    let load = Load { forget: 1, keys: 100, ..Load::default() };
    let running = load.start(&network.location(CLIENT), &[network.route(CLIENT, SERVER, PORT)], 0);
    for _ in 0..3 {
        running.wait_granted(500, TIMEOUT);
        running.record_event(Event::Forgot, || node.kill());
        node.start();
    }
    running.wait_granted(500, TIMEOUT);
    let history = running.finish();
    let summary = check_history(&history, &Rules { late_expiry: Some(30 * SECOND), ..Rules::default() });
    assert!(summary.indeterminate > 0 && summary.busy == 0, "{summary:?}");
    // Without the recorded state loss, the checker must report the lost locks.
    let mut unexplained = history;
    unexplained.notes.retain(|note| note.event == Event::End);
    assert!(
        !check(&unexplained, &Rules::default()).is_empty(),
        "no lock was held when the server was killed"
    );
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires several loopback addresses")]
fn the_server_shuts_down_gracefully() {
    let network = Network::new(2);
    let mut node = node(&network);
    let running = Load::default().start(&network.location(CLIENT), &[network.route(CLIENT, SERVER, PORT)], 0);
    running.wait_granted(500, TIMEOUT);
    running.record_event(Event::Forgot, || node.stop());
    node.start();
    running.wait_granted(500, TIMEOUT);
    let summary = check_history(&running.finish(), &Rules { busy: true, ..Rules::default() });
    assert!(summary.busy > 0, "{summary:?}");
}

#[test]
#[ignore = "slow: three pauses, and leases that must expire"]
fn the_server_is_paused() {
    let network = Network::new(2);
    let node = node(&network);
    let load = Load { leases: &[1, 2], oversleep: 2, keys: 20, ..Load::default() };
    let running = load.start(&network.location(CLIENT), &[network.route(CLIENT, SERVER, PORT)], 0);
    for _ in 0..3 {
        running.wait_granted(300, TIMEOUT);
        running.annotate("paused", || {
            node.pause();
            std::thread::sleep(Duration::from_millis(1500));
            node.resume();
        });
    }
    running.wait_granted(300, TIMEOUT);
    check_history(&running.finish(), &Rules::default());
}

/// Mutual exclusion holds under a partition in either direction, and grants resume after it heals.
fn cut_and_heal(network: &Network) {
    let node = node(network);
    let load = Load { leases: &[1, 2], waits: &[0, 1, 3], ..Load::default() };
    let running = load.start(&network.location(CLIENT), &[network.route(CLIENT, SERVER, PORT)], 0);
    let (there, back) = (Partition::one_way(CLIENT, SERVER), Partition::one_way(SERVER, CLIENT));
    for (cut, secs) in [(there.clone(), 1), (back.clone(), 1), (there | back, 7)] {
        running.wait_granted(300, 2 * TIMEOUT);
        network.cut(&cut);
        // Let in-flight grants arrive and be counted.
        running.annotate(&format!("{cut:?}"), || std::thread::sleep(Duration::from_millis(1200)));
        let before = running.granted();
        running.annotate(&format!("{cut:?}"), || std::thread::sleep(Duration::from_secs(secs)));
        // If responses still get through, grants continue: leases expire and the next waiter is
        // notified.
        if cut.is_cut(SERVER, CLIENT) {
            assert_eq!(running.granted(), before, "{cut:?}");
        }
        network.heal();
    }
    running.wait_granted(300, 2 * TIMEOUT);
    let history = running.finish();
    // A waiter that reattaches after its grant gets a new token, and never sees the first one. If that
    // grant has expired, the waiter times out.
    let (lost_grants, expirations) = node.lost_and_expired();
    let rules = Rules { late_answer: Some(20 * SECOND), lost_grants, expirations, ..Rules::default() };
    let summary = check_history(&history, &rules);
    assert!(summary.indeterminate > 0, "{summary:?}");
}

#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn the_network_is_partitioned() {
    cut_and_heal(&Network::namespaces(2));
}

#[test]
#[ignore = "slow: the partitions must outlast the client's timeouts"]
fn a_proxied_network_is_partitioned() {
    cut_and_heal(&Network::loopback(2));
}

#[test]
#[ignore = "slow: each cut leaves locks that must expire"]
fn connections_are_delayed_and_cut_at_any_byte() {
    let network = Loopback::new(2);
    let addr = SocketAddr::new(network.ip(SERVER), PORT);
    let server = Server::builder().listen(addr).arg("--insecure-no-auth").admin().start();
    let any = SocketAddr::new(network.ip(CLIENT), 0);
    let proxy = ticketing_chaos::Proxy::start(any, addr, &Location::default());
    for way in [Direction::Upstream, Direction::Downstream] {
        proxy.delay(way, Duration::from_millis(1), Duration::from_millis(10));
    }
    let load = Load { pause: Duration::from_millis(50), ..Load::default() };
    let running = load.start(&Location::default(), &[proxy.addr()], 0);
    for bytes in 0..16 {
        let way = if bytes % 2 == 0 { Direction::Upstream } else { Direction::Downstream };
        running.wait_granted(10, TIMEOUT);
        running.annotate("a connection is cut", || proxy.cut_after(way, bytes * 31));
    }
    running.wait_granted(100, TIMEOUT);
    let history = running.finish();
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)] // The metric is a counter.
    let lost = server.metric("ticketing_lost_grants_total").unwrap() as u64;
    // An acquire that is cut in transit has an indeterminate outcome.
    let summary = check_history(&history, &Rules { lost_grants: lost, ..Rules::default() });
    assert!(lost > 0 && summary.indeterminate > 0, "{lost} {summary:?}");
}

/// A negative control: two independent servers must fail the checker.
#[test]
fn the_checker_detects_split_brain() {
    let servers = [Server::start(&[]), Server::start(&[])];
    let load = Load { brokers: 2, ..Load::default() };
    let running =
        [0, 1].map(|half| load.start(&Location::default(), &[servers[half].addr()], 100 * half as u64));
    running.iter().for_each(|running| running.wait_granted(500, TIMEOUT));
    let mut history = History::default();
    for half in running.map(ticketing_chaos::Running::finish) {
        history.ops.extend(half.ops);
        history.notes.extend(half.notes);
    }
    let rules: Vec<Rule> =
        check(&history, &Rules::default()).iter().map(|violation| violation.rule).collect();
    for broken in [Rule::Exclusion, Rule::TokenOrder] {
        assert!(rules.contains(&broken), "{broken:?} is missing from {rules:?}");
    }
}
