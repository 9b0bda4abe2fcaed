//! Scenarios in which a bug in shares, long waits or elections shows in the clients' history.
//!
//! In a simulation, the ledger or the replicated table stops most of these bugs before a client sees them.

use ticketing_history::Violation;

use crate::stepped_server::SteppedServer;

pub(crate) fn a_reader_behind_a_writer() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    for limit in [5, 1, 5] {
        server.acquire_with_limit("k", (60, 10), limit);
    }
    server.passes(40);
    server.finish()
}

pub(crate) fn a_high_limit_after_low_ones() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    for limit in [2, 2, 5] {
        server.acquire_with_limit("k", (0, 10), limit);
    }
    server.finish()
}

pub(crate) fn a_writer_that_times_out() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    server.acquire_with_limit("k", (0, 100), 5);
    server.acquire_with_limit("k", (2, 10), 1);
    server.acquire_with_limit("k", (60, 10), 5);
    server.passes(61);
    server.finish()
}

pub(crate) fn a_failover_that_drops_a_writer() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    server.acquire_with_limit("k", (0, 200), 5);
    let unreplicated = server.acquire(2, "k", (2, 1));
    let reader = server.acquire_with_limit("k", (120, 10), 5);
    server.replicate_queues();
    drop(server.fail_over());
    server.loses(unreplicated);
    server.attach(reader);
    server.passes(202);
    server.finish()
}

pub(crate) fn a_failover_with_shares() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    server.acquire_with_limit("k", (0, 60), 5);
    drop(server.fail_over());
    server.acquire(2, "k", (0, 60));
    server.finish()
}

pub(crate) fn releases_of_foreign_tokens() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    server.acquire_with_limit("k", (0, 60), 5);
    let other = server.acquire_with_limit("other", (0, 60), 5);
    server.release_token(2, "k", server.token(other));
    server.release_token(2, "k", 0);
    server.finish()
}

pub(crate) fn a_renewal_after_the_slot_is_reused() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let expired = server.acquire_with_limit("k", (0, 2), 5);
    server.passes(3);
    let successor = server.acquire_with_limit("k", (0, 2), 5);
    server.renew(expired, 100);
    server.passes(30);
    server.release(2, successor);
    server.finish()
}

pub(crate) fn the_first_reader_leaves() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let first = server.acquire_with_limit("k", (0, 60), 5);
    server.acquire_with_limit("k", (0, 60), 5);
    server.release(2, first);
    server.acquire_with_limit("k", (0, 60), 5);
    server.finish()
}

pub(crate) fn an_attach_to_a_share() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let lost = server.acquire_with_limit("k", (0, 60), 2);
    server.attach(lost);
    server.acquire_with_limit("k", (0, 60), 2);
    server.finish()
}

pub(crate) fn an_extension_that_crosses_a_timeout() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let holder = server.acquire(1, "k", (0, 60));
    let waiter = server.acquire_with_limit("k", (1, 60), 1);
    server.passes(2);
    server.extend(waiter);
    server.release(1, holder);
    server.acquire(1, "after", (0, 60));
    server.finish()
}

pub(crate) fn a_failover_during_a_long_wait() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    server.acquire(1, "k", (0, 200));
    server.acquire(1, "k", (255, 200));
    let waiter = server.acquire_with_limit("k", (600, 10), 1);
    server.replicate_queues();
    server.passes(150);
    server.extend(waiter);
    server.passes(150);
    drop(server.fail_over());
    server.passes(1);
    server.attach(waiter);
    server.passes(110);
    server.finish()
}

pub(crate) fn a_hand_off_from_a_leader() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let leader = server.campaign("k", 7);
    server.acquire(2, "k", (60, 60));
    server.release(1, leader);
    server.observe("k");
    server.finish()
}

pub(crate) fn an_observer_at_a_deposed_leader() -> Vec<Violation> {
    let mut server = SteppedServer::new();
    let leader = server.campaign("k", 7);
    let deposed = server.fail_over();
    server.release(1, leader);
    server.observe_at(deposed, "k");
    server.finish()
}
