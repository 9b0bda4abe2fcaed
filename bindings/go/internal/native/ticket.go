package native

// #include <ticketing.h>
import "C"

import (
	"runtime"
	"time"
)

// Ticket refers to the locks of a claimed call. Its methods never block, and stay safe after it is freed.
type Ticket struct {
	slots *Slots
	Name  Name
}

func (t Ticket) run(operation C.int, mode bool, duration time.Duration) *Failure {
	request := C.ticketing_request{operation: operation, mode: flag(mode), seconds: C.double(duration.Seconds())}
	if event := t.slots.apply(&request, t.Name); event.details.id != 0 {
		return takeFailure(event.details)
	}
	return nil
}

// Check repeats the lease check of the claim.
func (t Ticket) Check() *Failure { return t.run(C.TICKETING_OP_SLOT_CHECK, false, 0) }

// Enter starts a block.
func (t Ticket) Enter() *Failure { return t.run(C.TICKETING_OP_SLOT_ENTER, false, 0) }

// Keep starts auto-renewal.
func (t Ticket) Keep(upTo time.Duration) *Failure {
	return t.run(C.TICKETING_OP_SLOT_KEEP, false, upTo)
}

// RequestStop signals the work to finish.
func (t Ticket) RequestStop() { t.run(C.TICKETING_OP_SLOT_REQUEST_STOP, false, 0) }

// Subscribe makes the library report the ticket's signals to its listener. It does nothing after the ticket's end.
func (t Ticket) Subscribe() { t.run(C.TICKETING_OP_SLOT_SUBSCRIBE, false, 0) }

// Listen sets the listener, or removes it. Until then, or until the ticket is freed, the listener stays reachable.
func (t Ticket) Listen(listener Listener) {
	slot := t.slots.slot(t.Name)
	slot.mu.Lock()
	defer slot.mu.Unlock()
	if slot.name == t.Name && !t.slots.isClosed.Load() {
		slot.listener = listener
	}
}

// Signal reads the clock, and returns the loss or, unless isLossOnly, the stop request. It is nil after a release.
func (t Ticket) Signal(isLossOnly bool) *Failure {
	if signal := t.run(C.TICKETING_OP_SLOT_SIGNAL, isLossOnly, 0); signal != nil && signal.LossReason != "" {
		return signal
	}
	return nil
}

// Free frees the ticket without releasing its locks.
func (t Ticket) Free() {
	t.run(C.TICKETING_OP_SLOT_FREE, false, 0)
	t.slots.free(t.Name)
}

// Abandon undoes an acquire or adoption whose work never starts, and frees the ticket.
func (t Ticket) Abandon() {
	t.run(C.TICKETING_OP_SLOT_FREE, true, 0)
	t.slots.free(t.Name)
}

func (t Ticket) info() C.ticketing_event {
	return t.slots.apply(&C.ticketing_request{operation: C.TICKETING_OP_SLOT_INFO}, t.Name)
}

// Remaining returns the shortest remaining lease, or 0 once the locks are no longer held.
func (t Ticket) Remaining() time.Duration { return decodeSeconds(t.info().remaining) }

// Scopes returns the number of running blocks.
func (t Ticket) Scopes() int { return int(t.info().scopes) }

// Grants returns the ticket's count locks, and optionally detaches them. A freed ticket has none.
func (t Ticket) Grants(count int, detach bool) ([]Grant, *Failure) {
	buffer := make([]C.ticketing_grant, count)
	buffer[0].size = C.sizeof_ticketing_grant
	var pinner runtime.Pinner
	defer pinner.Unpin()
	request := C.ticketing_request{operation: C.TICKETING_OP_SLOT_INFO, grants: pin(&pinner, &buffer[0]), key_count: C.size_t(count)}
	if detach {
		request.operation = C.TICKETING_OP_SLOT_DETACH
	}
	if event := t.slots.apply(&request, t.Name); event.details.id != 0 {
		return nil, takeFailure(event.details)
	}
	if buffer[0].key_len == 0 {
		return nil, nil
	}
	grants := make([]Grant, count)
	for i := range buffer {
		grants[i] = copyGrant(&buffer[i])
	}
	return grants, nil
}
