//! Converts the engine's responses to the frames that a session's extensions allow.

use ticketing_engine::{Answer, Rejection, Share};
use ticketing_protocol::{
    Extensions, Key, Reason, RejectCode, ResponseFrame, ServerFrame, ServerMessage, Value,
};

use crate::client::closing::Ending;

/// Returns the frame for a response, or the close that reports it. `leader` is the address in a redirect.
pub(crate) fn frame_of<'a>(
    answer: Answer<'a>,
    extensions: Extensions,
    leader: &'a str,
) -> Result<ResponseFrame<'a>, Ending> {
    // Every key and value entered the engine through `Key` and `Value`. If one were invalid anyway, a
    // close without a reason would leave the outcome unknown to the client.
    let parse_key = |key| Key::from_bytes(key).map_err(|_| Ending::Quiet);
    let grant = |token, owner, ends_ms, share: Option<Share>, key| match share {
        Some(Share { generation, slot, limit }) if extensions.has(Extensions::SHARES) => {
            ResponseFrame::ShareGranted { token, owner, ends_ms, generation, slot, limit, key }
        }
        Some(_) | None => ServerFrame::GrantedUntil { token, owner, ends_ms, key }.into(),
    };
    Ok(match answer {
        Answer::Granted { token, owner, key, .. } if !extensions.has(Extensions::FIRST) => {
            ServerFrame::Granted { token, owner, key: parse_key(key)? }.into()
        }
        Answer::Granted { token, owner, ends_ms, share, key }
        | Answer::Claimed { token, owner, ends_ms, share, key } => {
            grant(token, owner, ends_ms, share, parse_key(key)?)
        }
        Answer::Verified { token, owner, share, key } => grant(token, owner, 0, share, parse_key(key)?),
        Answer::TimedOut { owner, key } => ServerFrame::TimedOut { owner, key: parse_key(key)? }.into(),
        Answer::Busy { owner, key } | Answer::VerifiedBusy { owner, key } => {
            ServerFrame::Busy { owner, key: parse_key(key)? }.into()
        }
        Answer::Released { token, key } => ServerFrame::Released { token, key: parse_key(key)? }.into(),
        Answer::NotHeld { token, key } => ServerFrame::NotHeld { token, key: parse_key(key)? }.into(),
        Answer::Place { owner, place, waiters, key } => {
            ServerFrame::Place { owner, place, waiters, key: parse_key(key)? }.into()
        }
        Answer::Elsewhere { owner, key } => ServerMessage::Elsewhere { owner, key: parse_key(key)? }.into(),
        Answer::Unknown { owner, key } => ServerMessage::Unknown { owner, key: parse_key(key)? }.into(),
        Answer::Renewed { token, ends_ms, key } => {
            ServerMessage::Renewed { token, ends_ms, key: parse_key(key)? }.into()
        }
        Answer::Extended { owner, place, waiters, key } => {
            ResponseFrame::WaitExtended { owner, position: place, waiters, key: parse_key(key)? }
        }
        Answer::Declared { token, key } => ResponseFrame::Declared { token, key: parse_key(key)? },
        Answer::Observed { id, token, holders, waiters, key, value } => {
            let key = parse_key(key)?;
            let value = (!value.is_empty()).then(|| Value::from_bytes(key, value)).transpose();
            ResponseFrame::Observed {
                id,
                token,
                holders,
                waiters,
                key,
                value: value.map_err(|_| Ending::Quiet)?,
            }
        }
        Answer::AcquireRejected { owner, reason, key } => rejected(b'S', reason, owner, parse_key(key)?),
        Answer::DeclareRejected { token, reason, key } => rejected(b'D', reason, token, parse_key(key)?),
        Answer::ObserveRejected { id, key } => {
            ResponseFrame::Rejected { op: b'O', code: RejectCode::NOT_LEADER, id, key: parse_key(key)? }
        }
        Answer::NotLeader => ServerFrame::Moved { address: leader }.into(),
        Answer::CloseUnknown => return Err(Ending::Quiet),
        Answer::CloseOverloaded => return Err(Ending::Because(Reason::Overloaded.into())),
    })
}

const fn rejected(op: u8, reason: Rejection, id: u64, key: Key<'_>) -> ResponseFrame<'_> {
    let code = match reason {
        Rejection::Unsupported => RejectCode::UPGRADE_UNFINISHED,
        Rejection::Conflict => RejectCode::CONFLICT,
    };
    ResponseFrame::Rejected { op, code, id, key }
}
