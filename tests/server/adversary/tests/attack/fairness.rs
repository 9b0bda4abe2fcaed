//! FIFO order, and the absence of barging.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use ticketing_test_support::{Raw, Reply, Server, TIMEOUT, wait_for_queue, wire};

#[test]
fn a_hand_off_leaves_no_gap_for_barging() {
    let server = Server::start(&[]);
    let addr = server.addr();
    let (done, attempts) = (AtomicBool::new(false), AtomicU64::new(0));
    let mut raws: Vec<Raw> = (0..4).map(|_| Raw::open(addr)).collect();
    let mut token = raws[0].take("k", 0, 250);
    let mut watcher = Raw::open_extended(addr);
    thread::scope(|scope| {
        let barger = scope.spawn(|| {
            let mut raw = Raw::open(addr);
            let start = Instant::now();
            // The deadline stops this thread if the main thread panics.
            while !done.load(Ordering::Relaxed) && start.elapsed() < 3 * TIMEOUT {
                // Send batches, so that an acquire is pending at all times.
                raw.send(wire::acquire("k", 99, 0, 60).repeat(50));
                for _ in 0..50 {
                    raw.expect(&Reply::timed_out(99, "k"));
                    attempts.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        // The barging thread may start late.
        let has_barged = || attempts.load(Ordering::Relaxed) > 100;
        for round in (0_u64..).take_while(|&round| round < 100 || !(has_barged() || barger.is_finished())) {
            let holder = (round % 4) as usize;
            for waiter in 1..4 {
                let index = (holder + waiter) % 4;
                raws[index].acquire("k", round * 4 + waiter as u64, 30, 60);
                wait_for_queue(&mut watcher, "k", waiter);
            }
            // Pass the lock through the queue. The last waiter holds it for the next round.
            for waiter in 1..4 {
                let (from, to) = ((holder + waiter - 1) % 4, (holder + waiter) % 4);
                raws[from].release_held("k", token);
                let next = raws[to].expect_granted("k", round * 4 + waiter as u64);
                assert_eq!(next, token + 1, "an unobserved grant took place");
                token = next;
            }
            // Move the current holder to the index of the next round's holder.
            raws.swap((holder + 3) % 4, (holder + 1) % 4);
        }
        done.store(true, Ordering::Relaxed);
        barger.join().unwrap();
        assert!(has_barged());
    });
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Behaviour {
    Stays,
    Cancels,
    TimesOut,
    /// The waiter's connection is closed.
    Disconnects,
}

#[test]
#[ignore = "slow: waits for 8 s acquire timeouts"]
fn fifo_under_churn() {
    let churn = |seed: u64| {
        let server = Server::start(&[]);
        let addr = server.addr();
        let mut random = StdRng::seed_from_u64(seed);
        let key = format!("k-{seed}");
        let mut holder = Raw::open(addr);
        let token = holder.take(&key, 1000, 250);
        let mut watcher = Raw::open_extended(addr);
        // Twenty connections with ten waiters each, queued in a known order.
        let mut raws: Vec<Option<Raw>> = (0..20).map(|_| Some(Raw::open_extended(addr))).collect();
        let mut order: Vec<u64> = (0..200).collect();
        order.shuffle(&mut random);
        let behaviours: Vec<Behaviour> = (0..200)
            .map(|owner| match (owner / 10, random.random_range(0..4)) {
                (0..4, _) => Behaviour::Disconnects,
                (_, 0) => Behaviour::Cancels,
                (_, 1) => Behaviour::TimesOut,
                _ => Behaviour::Stays,
            })
            .collect();
        for (queued, &owner) in order.iter().enumerate() {
            // No acquire may time out before the last one is queued.
            let wait = if behaviours[owner as usize] == Behaviour::TimesOut { 8 } else { 120 };
            raws[owner as usize / 10].as_mut().unwrap().acquire(&key, owner, wait, 250);
            wait_for_queue(&mut watcher, &key, queued + 1);
        }
        let mut survivors: Vec<u64> =
            order.into_iter().filter(|&owner| behaviours[owner as usize] == Behaviour::Stays).collect();
        // Cancels, timeouts and disconnects happen concurrently.
        for owner in (0..200_u64).filter(|&owner| behaviours[owner as usize] == Behaviour::Cancels) {
            raws[owner as usize / 10].as_mut().unwrap().send(wire::cancel(&key, owner));
        }
        for raw in &mut raws[..4] {
            *raw = None;
        }
        wait_for_queue(&mut watcher, &key, survivors.len());
        for (number, raw) in raws.iter_mut().enumerate().skip(4) {
            let owners = number as u64 * 10..number as u64 * 10 + 10;
            for _ in owners.clone().filter(|&owner| behaviours[owner as usize] != Behaviour::Stays) {
                match raw.as_mut().unwrap().read() {
                    Reply::Busy { owner, .. } => assert_eq!(behaviours[owner as usize], Behaviour::Cancels),
                    Reply::TimedOut { owner, .. } => {
                        assert_eq!(behaviours[owner as usize], Behaviour::TimesOut);
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
        // A late waiter joins, and the remaining waiters are served in order.
        let mut late = Raw::open_extended(addr);
        late.acquire(&key, 999, 120, 250);
        wait_for_queue(&mut watcher, &key, survivors.len() + 1);
        survivors.push(999);
        let mut token = token;
        holder.release(&key, token);
        for owner in survivors {
            let raw = if owner == 999 { &mut late } else { raws[owner as usize / 10].as_mut().unwrap() };
            let (next, _) = raw.expect_granted_until(&key, owner);
            assert_eq!(next, token + 1);
            token = next;
            raw.release_held(&key, token);
        }
    };
    thread::scope(|scope| {
        for seed in 0..4 {
            scope.spawn(move || churn(seed));
        }
    });
}

#[test]
fn an_acquire_pipelined_after_a_release_queues_behind_other_waiters() {
    let server = Server::start(&[]);
    let mut me = Raw::open(server.addr());
    let mut other = Raw::open(server.addr());
    let mut watcher = Raw::open_extended(server.addr());
    let mut token = me.take("k", 0, 60);
    for round in 1..100 {
        other.acquire("k", round, 60, 60);
        wait_for_queue(&mut watcher, "k", 1);
        me.send(
            [wire::release("k", token), wire::acquire("k", round, 0, 60), wire::acquire("k", round, 60, 60)]
                .concat(),
        );
        me.expect(&Reply::released(token, "k"));
        me.expect(&Reply::timed_out(round, "k"));
        let others = other.expect_granted("k", round);
        assert_eq!(others, token + 1);
        other.release_held("k", others);
        token = me.expect_granted("k", round);
        assert_eq!(token, others + 1);
    }
    // Without other waiters, the same connection gets the lock again.
    me.send([wire::release("k", token), wire::acquire("k", 7, 0, 60)].concat());
    me.expect(&Reply::released(token, "k"));
    let _ = me.expect_granted("k", 7);
}

#[test]
fn responses_for_one_key_are_ordered() {
    let server = Server::start(&[]);
    let mut raw = Raw::open(server.addr());
    let keys: Vec<String> = (0..200).map(|number| format!("k-{number}")).collect();
    // Queue a waiter first, so that each release also causes a grant of its key.
    let tokens: Vec<u64> = keys.iter().map(|key| raw.take(key, 1, 60)).collect();
    let mut stream = Vec::new();
    for (key, &token) in keys.iter().zip(&tokens) {
        stream.extend(wire::acquire(key, 2, 60, 60));
        stream.extend(wire::acquire(key, 3, 0, 60));
        stream.extend(wire::release(key, token - 1));
        stream.extend(wire::release(key, token));
        stream.extend(wire::release(key, token));
        stream.extend(wire::acquire(key, 4, 0, 60));
    }
    raw.send(stream);
    let mut replies = Vec::new();
    for _ in 0..6 * keys.len() {
        replies.push(raw.read());
    }
    for (key, token) in keys.iter().zip(tokens) {
        let mut own = replies.iter().filter(|reply| reply.key() == Some(key.as_bytes()));
        assert_eq!(own.next(), Some(&Reply::timed_out(3, key)));
        assert_eq!(own.next(), Some(&Reply::not_held(token - 1, key)));
        assert_eq!(own.next(), Some(&Reply::released(token, key)));
        assert!(matches!(own.next(), Some(Reply::Granted { owner: 2, .. })));
        assert_eq!(own.next(), Some(&Reply::not_held(token, key)));
        assert_eq!(own.next(), Some(&Reply::timed_out(4, key)));
    }
    raw.expect_silence(Duration::from_millis(200));
}
