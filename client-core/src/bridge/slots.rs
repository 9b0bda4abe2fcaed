//! The packet interface, for a language that cannot hold Rust values.
//!
//! Such a language would otherwise need a registry for each kind of object, and a native call to create, look up and
//! free each one. Here it chooses the name of a call itself, and the call's ticket inherits that name. A block that is
//! neither lost nor stopped then costs two [packets](Packet) and one [claim](Slots::claim).

use std::fmt;
use std::sync::{Arc, Weak};

use super::block::Ending;
use super::call::{Call, Output, Target};
use super::error::{ErrorCode, ErrorInfo};
use super::handle::{Handle, Monitor};
use super::queue::{self, Event, Queue};
use super::request::{Batch, Request};
use super::table::Table;
use crate::ErrorKind;

/// The name of a call, and of the ticket that it acquires. It is the tag of their [events](Event).
///
/// The low bits are the index of a slot, under which the language stores its caller. The high bits are the slot's
/// generation, which the language increments before it reuses the slot. Contexts, timers and signals outlive their
/// block, and the generation keeps them from affecting the slot's next caller: a stale name refers to nothing.
pub type Slot = u64;

/// A message to the core. Its result arrives as an [`Event`] under `slot`.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a packet is never stored, and a box would cost an allocation")]
pub enum Packet {
    /// Starts a request. After [`Event::Completed`], [claim](Slots::claim) its result.
    Start {
        /// The new call.
        slot: Slot,
        /// The request.
        request: Request,
    },
    /// [Ends](Handle::end) a block, or [releases](Handle::release) a ticket.
    ///
    /// After [`Event::Ended`], the call has succeeded and the ticket is [freed](Slots::free). In any other case, the
    /// event is [`Event::Completed`]: claim the result, and free the ticket once no code can read its signals.
    End {
        /// The new call, which can have the name of its ticket.
        slot: Slot,
        /// The ticket.
        ticket: Slot,
        /// How the block has ended, or `None` for an explicit release.
        ending: Option<Ending>,
    },
    /// [Cancels](Call::cancel) the call of an earlier `Start`, unless it was claimed. It has no event of its own.
    Cancel {
        /// The call.
        slot: Slot,
    },
}

/// The calls and tickets of one language runtime, by [`Slot`]. Cheap to clone.
///
/// Any thread can use a ticket. The start, the cancellation and the claim of one call must not overlap, so they belong
/// to the caller, and a reader thread only wakes that caller.
///
/// It does not keep its queue open, so its tickets can outlast a closed client and that client's descriptors.
#[derive(Clone)]
pub struct Slots(Arc<Inner>);

struct Inner {
    queue: Weak<queue::Inner>,
    /// The calls whose result has not been claimed.
    calls: Table<Call>,
    tickets: Table<Ticket>,
}

#[derive(Clone)]
enum Ticket {
    Held(Handle),
    /// The signal of a garbage-collected ticket.
    Collected(Monitor),
    /// The locks have ended, and every further use reports this error.
    Failed(ErrorInfo),
}

impl Slots {
    /// Creates empty slots, whose events go to `queue`.
    #[must_use]
    pub fn new(queue: &Queue) -> Self {
        Self(Arc::new(Inner { queue: Arc::downgrade(&queue.0), calls: Table::new(), tickets: Table::new() }))
    }

    /// Passes one packet to the core. It is dropped if the queue no longer exists.
    pub fn send(&self, packet: Packet) {
        if let Some(queue) = self.queue() {
            self.apply(packet, &queue, |request, target| request.submit_for(target, &queue));
        }
    }

    /// Passes packets to the core in order, with one wake-up of the client thread. A call that the same list cancels
    /// is never sent.
    pub fn send_all(&self, packets: impl IntoIterator<Item = Packet>) {
        let Some(queue) = self.queue() else { return };
        let mut batch = Batch::new(&queue);
        for packet in packets {
            self.apply(packet, &queue, |request, target| batch.submit(request, target));
        }
    }

    /// [Claims](Call::claim) the result of a completed call, which frees its name unless the result is
    /// [`Output::Pending`] or a ticket. With `enters`, it also [enters](Self::enter) the block of a ticket.
    ///
    /// # Errors
    /// Those of the claim and of `enter`. `InvalidInput` if the slot has no call.
    pub fn claim(&self, slot: Slot, enters: bool) -> Result<Output, ErrorInfo> {
        let call = self.0.calls.remove(slot).ok_or_else(|| ErrorInfo::invalid("the slot has no call"))?;
        let output = call.claim()?;
        if let Output::Acquired(handle) = &output {
            if enters {
                self.open_scope(handle, slot)?;
            }
            self.0.tickets.put(slot, Ticket::Held(handle.clone()));
        } else if matches!(output, Output::Pending) {
            self.0.calls.put(slot, call);
        }
        Ok(output)
    }

    /// Returns a call that has not completed, for example to query its [position](Call::position).
    #[must_use]
    pub fn pending(&self, slot: Slot) -> Option<Call> {
        self.0.calls.get(slot).filter(|call| !call.is_complete())
    }

    /// Returns a ticket, for the operations that are synchronous or infrequent.
    ///
    /// # Errors
    /// `NotHeld` if the ticket was freed or collected. Otherwise the error that has ended it.
    pub fn ticket(&self, slot: Slot) -> Result<Handle, ErrorInfo> {
        match self.0.tickets.get(slot) {
            Some(Ticket::Held(handle)) => Ok(handle),
            Some(Ticket::Failed(error)) => Err(error),
            Some(Ticket::Collected(_)) | None => Err(ErrorInfo::new(
                ErrorCode::Kind(ErrorKind::NotHeld),
                "the ticket was already released or detached",
            )),
        }
    }

    /// [Opens](Handle::enter) a scope, and [subscribes](Self::subscribe) to its signals.
    ///
    /// # Errors
    /// Those of [`ticket`](Self::ticket) and `Handle::enter`.
    pub fn enter(&self, slot: Slot) -> Result<(), ErrorInfo> {
        self.open_scope(&self.ticket(slot)?, slot)
    }

    /// Opens the first scope of a construct whose code runs in any case, such as JavaScript's `using`. Its end then
    /// reports an expired lease or a closed client.
    pub fn enter_if_held(&self, slot: Slot) {
        let handle = self.ticket(slot).ok().filter(|it| !it.has_block() && it.remaining() > 0.0);
        if let Some(Err(error)) = handle.map(|handle| handle.enter()) {
            self.0.tickets.put(slot, Ticket::Failed(error));
        }
    }

    /// Reports a stop request and a loss of a ticket, each as an [`Event::Signal`]. There is nothing to withdraw.
    ///
    /// # Errors
    /// Those of [`ticket`](Self::ticket) and [`Handle::subscribe`].
    pub fn subscribe(&self, slot: Slot) -> Result<(), ErrorInfo> {
        self.subscribe_to(&self.ticket(slot)?, slot)
    }

    /// Checks the [signal](Handle::loss) of a ticket. It reads the clock, so it depends on no event and on no other
    /// thread. A freed ticket has none.
    #[must_use]
    pub fn loss(&self, slot: Slot, is_loss_only: bool) -> Option<ErrorInfo> {
        match self.0.tickets.get(slot)? {
            Ticket::Held(handle) => handle.loss(is_loss_only),
            Ticket::Collected(signal) if is_loss_only => signal.loss_only().loss(),
            Ticket::Collected(signal) => signal.loss(),
            Ticket::Failed(error) => Some(error),
        }
    }

    /// Returns the request of a [`Packet::End`], for a language that must [run](Request::run) it after a close.
    ///
    /// The end of a freed ticket succeeds, because only a [finished](Handle::is_finished) ticket is freed
    /// automatically.
    pub fn end(&self, ticket: Slot, ending: Option<Ending>) -> Request {
        match (self.0.tickets.get(ticket), ending) {
            (Some(Ticket::Held(handle)), Some(ending)) => handle.end(ending),
            (None, Some(_)) => Request::done(),
            _ => self.ticket(ticket).map_or_else(Request::from, |handle| handle.release()),
        }
    }

    /// Passes a garbage-collected ticket to the core, as a dropped [`Handle`] does. Its signals continue until it is
    /// [freed](Self::free). Returns whether it is a `hold`.
    #[must_use]
    pub fn collect(&self, slot: Slot) -> bool {
        let Some(Ticket::Held(handle)) = self.0.tickets.remove(slot) else { return false };
        drop(handle.monitor().map(|signal| self.0.tickets.put(slot, Ticket::Collected(signal))));
        handle.is_hold()
    }

    /// Frees the name of a ticket. Like a dropped [`Handle`], this never releases its locks.
    pub fn free(&self, slot: Slot) {
        drop(self.0.tickets.remove(slot));
    }

    /// Drops the tickets of a closed client, which then report `Closed`. A running block retains its ticket, because
    /// its end reports the outcome.
    pub fn close(&self) {
        for (slot, ticket) in self.0.tickets.entries() {
            if !matches!(ticket, Ticket::Held(handle) if handle.needs_outcome()) {
                self.0.tickets.put(slot, Ticket::Failed(ErrorInfo::closed()));
            }
        }
    }

    /// Cancels every call and [discards](Handle::discard) every ticket, because the language's runtime has exited.
    pub fn discard(&self) {
        self.0.calls.entries().iter().for_each(|(_, call)| call.cancel());
        for (_, ticket) in self.0.tickets.entries() {
            if let Ticket::Held(handle) = ticket {
                handle.discard();
            }
        }
    }

    fn apply(&self, packet: Packet, queue: &Queue, submit: impl FnOnce(Request, Target) -> Call) {
        match packet {
            Packet::Start { slot, request } => self.0.calls.put(slot, submit(request, queue.target(slot))),
            Packet::End { slot, ticket, ending } => {
                let slots = self.clone();
                let finish = move |call| slots.finish_end(slot, ticket, call);
                drop(submit(self.end(ticket, ending), Target::Callback(Box::new(finish))));
            }
            Packet::Cancel { slot } => drop(self.0.calls.get(slot).inspect(Call::cancel)),
        }
    }

    /// This usually runs on the client thread, which has allocated the ticket and frees it most cheaply.
    fn finish_end(&self, slot: Slot, ticket: Slot, call: Call) {
        let is_done = |ticket| matches!(ticket, Ticket::Held(handle) if handle.is_finished());
        let event = if call.has_succeeded() && self.0.tickets.get(ticket).is_none_or(is_done) {
            self.free(ticket);
            Event::Ended { tag: slot }
        } else {
            self.0.calls.put(slot, call.clone());
            Event::Completed { tag: slot, call }
        };
        if let Some(queue) = self.0.queue.upgrade() {
            queue.report(event);
        }
    }

    fn open_scope(&self, handle: &Handle, slot: Slot) -> Result<(), ErrorInfo> {
        handle.enter()?;
        self.subscribe_to(handle, slot)
    }

    fn subscribe_to(&self, handle: &Handle, slot: Slot) -> Result<(), ErrorInfo> {
        handle.subscribe_weakly(Weak::clone(&self.0.queue), slot)
    }

    fn queue(&self) -> Option<Queue> {
        self.0.queue.upgrade().map(Queue)
    }
}

impl fmt::Debug for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Slots").finish_non_exhaustive()
    }
}
