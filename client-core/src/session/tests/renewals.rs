//! Lease renewal.

use super::*;

fn renewing() -> Rig {
    Rig::with_extensions(Extensions::RENEWALS)
}

fn renewed(token: u64, ends_ms: u32) -> Response<'static> {
    Response::Renewed { token, ends_ms, key: key() }
}

#[test]
fn renewed_expiry_is_measured_from_the_request() {
    let mut rig = renewing();
    rig.renew(1, 7);
    assert_eq!(rig.write_all(), ["K 7 lease 10"]);
    rig.now += SEC;
    rig.receive(renewed(7, 10_000)).unwrap();
    rig.renew(2, 7);
    rig.write_all();
    rig.receive(renewed(7, 0)).unwrap();
    assert_eq!(rig.outcomes(), ["1 renewed ends 9950", "2 not renewed"]);
}

#[test]
fn renewal_and_release_of_one_token_are_matched_separately() {
    for renewal_first in [true, false] {
        let mut rig = renewing();
        rig.renew(1, 7);
        rig.release(2, 7);
        assert_eq!(rig.write_all(), ["K 7 lease 10", "R 7"]);
        if renewal_first {
            rig.receive(renewed(7, 10_000)).unwrap();
            rig.receive(released(7)).unwrap();
            assert_eq!(rig.outcomes(), ["1 renewed ends 9950", "2 released"]);
        } else {
            rig.receive(released(7)).unwrap();
            rig.receive(not_held(7)).unwrap();
            assert_eq!(rig.outcomes(), ["2 released", "1 not held"]);
        }
    }
}

#[test]
fn late_response_is_measured_from_the_oldest_renewal() {
    let mut rig = renewing();
    rig.renew(1, 7);
    rig.write_all();
    rig.advance(5 * SEC).unwrap();
    rig.renew(2, 7);
    rig.write_all();
    // The response to the first renewal, which is no longer awaited.
    rig.receive(renewed(7, 10_000)).unwrap();
    assert_eq!(rig.outcomes(), ["1 overdue sent 0", "2 renewed ends 9950"]);
    rig.receive(renewed(7, 10_000)).unwrap();
    assert!(matches!(rig.receive(renewed(7, 10_000)), Err(ConnectionError::Unsolicited("K"))));
}

#[test]
fn redirected_renewal_is_not_outstanding() {
    let mut rig = renewing();
    rig.renew(1, 7);
    rig.write_all();
    rig.receive(Response::Moved { address: "there:1" }).unwrap();
    assert_eq!(rig.outcomes(), ["1 moved sent 0"]);
    assert!(rig.session.is_idle());

    // The server is the leader again. The next response might belong to the first renewal, so each
    // lease is measured from the preceding request.
    for (id, counted) in [(2, 9950), (3, 19_950), (4, 29_950)] {
        rig.now += 10 * SEC;
        rig.renew(id, 7);
        rig.write_all();
        rig.receive(renewed(7, 10_000)).unwrap();
        assert_eq!(rig.outcomes(), [format!("{id} renewed ends {counted}")]);
        assert!(rig.session.is_idle());
    }
}
