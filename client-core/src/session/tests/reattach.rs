//! Acquires that resume on another connection.

use super::*;

fn elsewhere(owner: u64) -> Response<'static> {
    Response::Elsewhere { owner, key: key() }
}

fn unknown(owner: u64) -> Response<'static> {
    Response::Unknown { owner, key: key() }
}

#[test]
fn each_response_completes_an_attach() {
    let mut rig = Rig::with_extensions(Extensions::PLACES);
    (1..=5).for_each(|owner| rig.attach(owner, 30));
    assert_eq!(rig.write_all(), (1..=5).map(|owner| format!("W {owner} lease 10")).collect::<Vec<_>>());
    rig.now += 20 * SEC;
    rig.receive(unknown(5)).unwrap();
    rig.receive(elsewhere(4)).unwrap();
    rig.receive(timed_out(3)).unwrap();
    rig.receive(busy(2)).unwrap();
    // The expiry is measured from the attach.
    rig.receive(granted_until(1, 9, 30_000)).unwrap();
    assert_eq!(
        rig.outcomes(),
        ["5 unknown", "4 elsewhere", "3 timed out", "2 busy", "1 granted 9 ends 29850"]
    );
}

#[test]
fn attach_is_cancelled_at_the_callers_deadline() {
    let mut rig = Rig::with_extensions(Extensions::PLACES);
    rig.attach(1, 2);
    rig.attach(2, 30);
    rig.write_all();
    rig.advance(2 * SEC).unwrap();
    assert!(rig.write_all().contains(&"C 1".to_owned()));
    rig.receive(busy(1)).unwrap();
    rig.session.abandon(2, KEY);
    assert_eq!((rig.write_all(), rig.outcomes()), (vec!["C 2".to_owned()], vec!["1 timed out".to_owned()]));
}

#[test]
fn attach_conflicts_with_its_pending_acquire() {
    let mut rig = Rig::with_extensions(Extensions::PLACES);
    rig.acquire(1, 30);
    rig.write_all();
    rig.attach(1, 30);
    assert_eq!((rig.write_all(), rig.outcomes()), (vec![], vec!["1 unsent".to_owned()]));
}

#[test]
fn acquire_can_be_redirected() {
    let mut rig = Rig::with_extensions(Extensions::PLACES);
    rig.acquire(1, 30);
    rig.write_all();
    rig.receive(elsewhere(1)).unwrap();
    assert_eq!(rig.outcomes(), ["1 elsewhere"]);
}

#[test]
fn unknown_response_is_valid_only_for_an_attach() {
    for response in [elsewhere(2), unknown(1), unknown(2)] {
        let mut rig = Rig::with_extensions(Extensions::PLACES);
        rig.acquire(1, 30);
        rig.write_all();
        assert!(matches!(rig.receive(response), Err(ConnectionError::Unsolicited(_))), "{response:?}");
    }
}
