package native

// #include <ticketing.h>
import "C"

import "time"

// Subscription is a queue of one client's telemetry records.
type Subscription struct{ handle C.ticketing_subscription }

// Record mirrors ticketing_record.
type Record struct {
	Kind, Keys, Mode, Outcome, Context string
	Token, Count                       uint64
	Start                              time.Time
	Duration                           time.Duration
}

// Subscribe fails only if the client was freed.
func (b Broker) Subscribe() (s Subscription, ok bool) {
	ok = C.ticketing_subscribe(b.c(), &s.handle) == C.TICKETING_OK
	return s, ok
}

// Read delivers records until the subscription or its client is closed, and then frees the subscription. It occupies
// a thread.
func (s Subscription) Read(deliver func(Record)) {
	const waitSeconds = 3600
	defer C.ticketing_subscription_free(s.handle)
	r := C.ticketing_record{size: C.sizeof_ticketing_record}
	for {
		switch C.ticketing_subscription_take(s.handle, waitSeconds, &r) {
		case C.TICKETING_OK:
			deliver(copyRecord(&r))
		case C.TICKETING_TIMEOUT:
		default:
			return
		}
	}
}

// Close unsubscribes. Read still delivers the queued records.
func (s Subscription) Close() { C.ticketing_subscription_close(s.handle) }

func copyRecord(r *C.ticketing_record) Record {
	record := Record{
		Kind:     C.GoString(r.kind),
		Keys:     C.GoString(r.keys),
		Mode:     C.GoString(r.mode),
		Outcome:  C.GoString(r.outcome),
		Context:  C.GoString(r.context),
		Token:    uint64(r.token),
		Count:    uint64(r.count),
		Duration: time.Duration(float64(r.duration) * float64(time.Second)),
	}
	if r.start_ns != 0 {
		record.Start = time.Unix(0, int64(r.start_ns))
	}
	return record
}
