//! The member list (`Y` frames), which every session with extension 7 sends to its client.

use ticketing_cluster::Voters;
use ticketing_protocol::frame::Response;
use tokio::sync::watch;

/// The member list that a client has received.
#[derive(Debug, Default)]
pub(super) struct SentMembers {
    index: Option<u64>,
}

impl SentMembers {
    /// Sends the current list, if it is known and newer than the last one.
    pub(super) fn update(
        &mut self,
        voters: &watch::Receiver<Option<Voters>>,
        mut send: impl FnMut(Response<'_>),
    ) {
        if let Some(Voters { index, ref addresses }) = *voters.borrow()
            && self.index < Some(index)
            && let Ok(count) = u8::try_from(addresses.len())
        {
            self.index = Some(index);
            for (position, address) in (0..count).zip(addresses) {
                send(Response::Member { index, position, count, address });
            }
        }
    }
}
