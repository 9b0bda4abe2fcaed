//! The types of earlier releases still encode and decode the vectors.

use ticketing_protocol::frame::{Request, Response};
use ticketing_protocol::{
    ClientFrame, ClientMessage, ClientToServer, Decoder, Direction, Extension, Extensions, Key, Malformed,
    RequestFrame, Requests, ResponseFrame, Responses, ServerFrame, ServerMessage, ServerToClient, ToClient,
    ToServer,
};

use crate::common::{Frames, FromClient, FromServer, LaterExtension, load};

/// Asserts that each direction decodes every vector to the expected frame, which encodes to the same bytes.
macro_rules! assert_round_trips {
    ($vectors:expr, $($direction:ty),+) => {
        for vector in &$vectors {$(
            let mut encoded = Vec::new();
            let outcome = Decoder::<$direction>::with(Extensions::SUPPORTED).feed(&vector.bytes.0, |frame| {
                assert_eq!(vector.frame.frame(), frame.into(), "{}", vector.name);
                frame.encode(&mut encoded);
            });
            assert_eq!((outcome, &encoded), (Ok(()), &vector.bytes.0), "{}", vector.name);
        )+}
    };
}

#[test]
fn released_types_round_trip_the_vectors() {
    let requests: Frames<FromClient> = load("client_frames.json");
    assert_round_trips!(requests.frames, ClientToServer, ToServer, Requests);
    let responses: Frames<FromServer> = load("server_frames.json");
    assert_round_trips!(responses.frames, ServerToClient, ToClient, Responses);
    for number in 2..=6 {
        let file: LaterExtension = load(&format!("extension_{number}.json"));
        assert_round_trips!(file.client_to_server, Requests);
        assert_round_trips!(file.server_to_client, Responses);
        if number <= 3 {
            assert_round_trips!(file.client_to_server, ToServer);
            assert_round_trips!(file.server_to_client, ToClient);
        }
    }
}

#[test]
fn released_types_nest() {
    let (token, key) = (1, Key::new("k").unwrap());
    let (request, response) = (ClientFrame::Release { token, key }, ServerFrame::Released { token, key });
    assert_eq!(RequestFrame::Message(ClientMessage::Frame(request)), request.into());
    assert_eq!(ResponseFrame::Message(ServerMessage::Frame(response)), response.into());
}

#[test]
fn unknown_ops_are_rejected_immediately() {
    fn taken<D: Direction>(extensions: impl Into<Extensions>) -> String {
        let extensions = extensions.into();
        let taken =
            |op: &u8| Decoder::<D>::with(extensions).feed(&[*op], |_| ()) != Err(Malformed::BadOp(*op));
        (0..=u8::MAX).filter(|op| *op != b'\n').filter(taken).map(char::from).collect()
    }
    assert_eq!(taken::<ClientToServer>(Extension::Off), "AR");
    assert_eq!(taken::<ClientToServer>(Extension::On), "ACPRV");
    assert_eq!(taken::<ServerToClient>(Extension::Off), "ABELMNRT");
    assert_eq!(taken::<ServerToClient>(Extension::On), "ABEGLMNPRT");
    assert_eq!(taken::<ClientToServer>(Extensions::ALL), "ACPRV");
    assert_eq!(taken::<ServerToClient>(Extensions::ALL), "ABEGLMNPRT");
    assert_eq!(taken::<ToServer>(Extensions::FIRST), "ACPRV");
    assert_eq!(taken::<ToClient>(Extensions::FIRST), "ABEGLMNPRT");
    assert_eq!(taken::<ToServer>(Extensions::ALL), "ACKPRVW");
    assert_eq!(taken::<ToClient>(Extensions::ALL), "ABEGKLMNPRTUW");
    assert_eq!(taken::<ToServer>(Extensions::SUPPORTED), "ACKPRVW");
    assert_eq!(taken::<ToClient>(Extensions::SUPPORTED), "ABEGKLMNPRTUW");
    assert_eq!(taken::<Requests>(Extensions::ALL), "ACKPRVW");
    assert_eq!(taken::<Responses>(Extensions::ALL), "ABEGKLMNPRTUW");
    assert_eq!(taken::<Requests>(Extensions::SUPPORTED), "ACDKOPRSVWX");
    assert_eq!(taken::<Responses>(Extensions::SUPPORTED), "ABDEFGKLMNOPRSTUWXZ");
    assert_eq!(taken::<Response>(Extensions::CURRENT), "ABDEFGHKLMNOPRSTUWXYZ");
    assert_eq!(taken::<Request>(Extensions::CURRENT), "ACDHKOPRSVWX");
    assert_eq!(taken::<Requests>(Extensions::CURRENT), "ACDKOPRSVWX");
    assert_eq!(taken::<Request>(Extensions::SUPPORTED), "ACDKOPRSVWX");
    assert_eq!(taken::<Response>(Extensions::SUPPORTED), "ABDEFGKLMNOPRSTUWXZ");
}
