//! Leases that are renewed.

use super::*;

fn renewing() -> Rig {
    Rig::speaking(Extensions::RENEWALS)
}

fn renewed(token: u64, ends_ms: u32) -> ServerMessage<'static> {
    ServerMessage::Renewed { token, ends_ms, key: key() }
}

#[test]
fn the_new_end_counts_from_the_request() {
    let mut rig = renewing();
    rig.renew(1, 7);
    assert_eq!(rig.write_all(), ["K 7 lease 10"]);
    rig.now += SEC;
    rig.hear(renewed(7, 10_000)).unwrap();
    rig.renew(2, 7);
    rig.write_all();
    rig.hear(renewed(7, 0)).unwrap();
    assert_eq!(rig.told(), ["1 renewed ends 9950", "2 not renewed"]);
}

#[test]
fn a_renewal_and_a_release_under_one_token_have_their_own_answers() {
    for renewal_first in [true, false] {
        let mut rig = renewing();
        rig.renew(1, 7);
        rig.release(2, 7);
        assert_eq!(rig.write_all(), ["K 7 lease 10", "R 7"]);
        if renewal_first {
            rig.hear(renewed(7, 10_000)).unwrap();
            rig.hear(released(7)).unwrap();
            assert_eq!(rig.told(), ["1 renewed ends 9950", "2 released"]);
        } else {
            rig.hear(released(7)).unwrap();
            rig.hear(not_held(7)).unwrap();
            assert_eq!(rig.told(), ["2 released", "1 not held"]);
        }
    }
}

#[test]
fn a_late_answer_promises_no_more_than_it_was_meant_for() {
    let mut rig = renewing();
    rig.renew(1, 7);
    rig.write_all();
    rig.pass(5 * SEC).unwrap();
    rig.renew(2, 7);
    rig.write_all();
    // That of the first, which nobody awaits any more.
    rig.hear(renewed(7, 10_000)).unwrap();
    assert_eq!(rig.told(), ["1 overdue sent 0", "2 renewed ends 9950"]);
    rig.hear(renewed(7, 10_000)).unwrap();
    assert!(matches!(rig.hear(renewed(7, 10_000)), Err(ConnectionError::Unsolicited("K"))));
}

#[test]
fn a_server_that_does_not_lead_is_not_waited_for() {
    let mut rig = renewing();
    rig.renew(1, 7);
    rig.write_all();
    rig.hear(ServerFrame::Moved { address: "there:1" }).unwrap();
    assert_eq!(rig.told(), ["1 moved sent 0"]);
    assert!(rig.session.is_idle());

    // It leads again. Whether the first answer is for the first renewal cannot be told, so that one
    // counts from there, and the next one from the second.
    for (id, counted) in [(2, 9950), (3, 19_950), (4, 29_950)] {
        rig.now += 10 * SEC;
        rig.renew(id, 7);
        rig.write_all();
        rig.hear(renewed(7, 10_000)).unwrap();
        assert_eq!(rig.told(), [format!("{id} renewed ends {counted}")]);
        assert!(rig.session.is_idle());
    }
}
