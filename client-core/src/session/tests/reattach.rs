//! Acquires that go on on another connection.

use super::*;

fn elsewhere(owner: u64) -> ServerMessage<'static> {
    ServerMessage::Elsewhere { owner, key: key() }
}

fn unknown(owner: u64) -> ServerMessage<'static> {
    ServerMessage::Unknown { owner, key: key() }
}

#[test]
fn each_answer_to_an_attach_ends_it() {
    let mut rig = Rig::speaking(Extensions::PLACES);
    (1..=5).for_each(|owner| rig.attach(owner, 30));
    assert_eq!(rig.write_all(), (1..=5).map(|owner| format!("W {owner} lease 10")).collect::<Vec<_>>());
    rig.now += 20 * SEC;
    rig.hear(unknown(5)).unwrap();
    rig.hear(elsewhere(4)).unwrap();
    rig.hear(timed_out(3)).unwrap();
    rig.hear(busy(2)).unwrap();
    // The end counts from the attach.
    rig.hear(granted_until(1, 9, 30_000)).unwrap();
    assert_eq!(rig.told(), ["5 unknown", "4 elsewhere", "3 timed out", "2 busy", "1 granted 9 ends 29850"]);
}

#[test]
fn an_attach_leaves_the_queue_when_its_caller_has_waited_long_enough() {
    let mut rig = Rig::speaking(Extensions::PLACES);
    rig.attach(1, 2);
    rig.attach(2, 30);
    rig.write_all();
    rig.pass(2 * SEC).unwrap();
    assert!(rig.write_all().contains(&"C 1".to_owned()));
    rig.hear(busy(1)).unwrap();
    rig.session.abandon(2, KEY);
    assert_eq!((rig.write_all(), rig.told()), (vec!["C 2".to_owned()], vec!["1 timed out".to_owned()]));
}

#[test]
fn an_attach_never_meets_its_acquire_on_one_connection() {
    let mut rig = Rig::speaking(Extensions::PLACES);
    rig.acquire(1, 30);
    rig.write_all();
    rig.attach(1, 30);
    assert_eq!((rig.write_all(), rig.told()), (vec![], vec!["1 unsent".to_owned()]));
}

#[test]
fn an_acquire_may_have_to_ask_another_server() {
    let mut rig = Rig::speaking(Extensions::PLACES);
    rig.acquire(1, 30);
    rig.write_all();
    rig.hear(elsewhere(1)).unwrap();
    assert_eq!(rig.told(), ["1 elsewhere"]);
}

#[test]
fn only_an_attach_is_told_that_it_is_unknown() {
    for answer in [elsewhere(2), unknown(1), unknown(2)] {
        let mut rig = Rig::speaking(Extensions::PLACES);
        rig.acquire(1, 30);
        rig.write_all();
        assert!(matches!(rig.hear(answer), Err(ConnectionError::Unsolicited(_))), "{answer:?}");
    }
}
