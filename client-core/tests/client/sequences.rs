//! Every short sequence of calls on a held lock, compared with a recording of the released behaviour.
//!
//! `sequences.txt` has one line per sequence: the result of each call, the signals afterwards, and the number of locks
//! that the server still has. A difference changes the behaviour of released programs. If that is intended, run this
//! test with `RECORD_SEQUENCES=1`, and review the changed lines.

use std::fmt::Write as _;

use ticketing::bridge::{AcquireArgs, Block, Client, Ending, ErrorInfo, Output, Request};
use tokio::time::sleep;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::millis;
use crate::common::simulated::builder;

const LENGTH: u32 = 2;
const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/client/sequences.txt");

/// How the lock is acquired. Its lease is 10 s, so its loss is signalled after 8 s.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Ticket,
    Block,
    Hold,
    HoldAll,
}

#[derive(Clone, Copy, Debug)]
enum Call {
    Begin,
    End,
    EndCancelled,
    Release,
    Detach,
    Discard,
    LetExpire,
    Keep,
    Renew,
    Stop,
    Poll,
    Wait,
    ReleaseByToken,
    Close,
}

const CALLS: [Call; 14] = {
    use Call::*;
    [
        Begin,
        End,
        EndCancelled,
        Release,
        Detach,
        Discard,
        LetExpire,
        Keep,
        Renew,
        Stop,
        Poll,
        Wait,
        ReleaseByToken,
        Close,
    ]
};

fn describe(error: Option<ErrorInfo>) -> String {
    let Some(error) = error else { return "ok".into() };
    let reason = error.loss_reason().map(|reason| format!("({})", reason.as_str()));
    format!("{}{}", error.code().as_str(), reason.unwrap_or_default())
}

async fn complete(request: Request) -> Result<Output, ErrorInfo> {
    let call = request.submit();
    call.completed().await;
    call.claim()
}

async fn apply(call: Call, client: &Client, block: &Block) -> Option<ErrorInfo> {
    match call {
        Call::Begin => return block.begin(None, None).err(),
        Call::End => return complete(block.end(Ending::Returned)).await.err(),
        Call::EndCancelled => return complete(block.end(Ending::Cancelled)).await.err(),
        Call::Release => return complete(block.release()).await.err(),
        Call::Detach => return block.take_grants().err(),
        Call::Keep => return block.auto_renew(5.0).err(),
        Call::Renew => return complete(block.renew(10.0)).await.err(),
        Call::Poll => return block.loss(false),
        Call::ReleaseByToken => {
            let lock = block.locks().last().unwrap();
            return complete(client.release(lock.key.to_string(), lock.token)).await.err();
        }
        Call::Discard => block.discard(),
        Call::LetExpire => block.let_expire(),
        Call::Stop => block.stop(),
        Call::Wait => sleep(millis(8500)).await,
        Call::Close => drop(client.close().submit()),
    }
    None
}

async fn play(start: Start, calls: &[Call]) -> String {
    let server = LockServer::simulated(Behaviour::default());
    let client = Client::simulated(builder().address(&server.address)).unwrap();
    let mut args = AcquireArgs::default();
    (args.hold, args.lease) = (matches!(start, Start::Hold | Start::HoldAll), 10.0);
    let acquire = match start {
        Start::HoldAll => client.acquire_all(vec!["a".into(), "b".into()], args),
        _ => client.acquire("a".into(), args),
    };
    let Ok(Output::Acquired(handle)) = complete(acquire).await else { panic!("not acquired") };
    let block = Block::from(handle);
    if start != Start::Ticket {
        block.begin(None, None).unwrap();
    }
    let mut line = format!("{start:?}:");
    for &call in calls {
        write!(line, " {call:?}={}", describe(apply(call, &client, &block).await)).unwrap();
        sleep(millis(20)).await;
    }
    let (stop, loss) = (describe(block.loss(false)), describe(block.loss(true)));
    write!(line, " | stop={stop} loss={loss} revealed={:?}", block.revealed_loss()).unwrap();
    write!(line, " | End={}", describe(apply(Call::End, &client, &block).await)).unwrap();
    sleep(millis(20)).await;
    format!("{line} held={}\n", server.counts().held)
}

#[test]
fn every_short_sequence_behaves_as_released() {
    let mut lines = String::new();
    for start in [Start::Ticket, Start::Block, Start::Hold, Start::HoldAll] {
        for number in 0..CALLS.len().pow(LENGTH) {
            let digit = |place| CALLS[number / CALLS.len().pow(place) % CALLS.len()];
            let calls: Vec<_> = (0..LENGTH).rev().map(digit).collect();
            // A runtime for each, so that the tasks of earlier sequences do not accumulate.
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
            lines += &runtime.unwrap().block_on(play(start, &calls));
        }
    }
    if std::env::var_os("RECORD_SEQUENCES").is_some() {
        std::fs::write(RECORDING, &lines).unwrap();
    }
    let recorded = std::fs::read_to_string(RECORDING).unwrap();
    let changed: Vec<_> = recorded.lines().zip(lines.lines()).filter(|(old, new)| old != new).collect();
    assert!(changed.is_empty() && recorded.lines().count() == lines.lines().count(), "{changed:#?}");
}
