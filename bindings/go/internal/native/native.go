// Package native wraps the C ABI of the Rust client, and links its static library.
//
// A goroutine can change threads between two calls, so requests return their errors as values.
package native

/*
// The dependencies of the library in link.go. Minimal images have no libgcc_s.so for Rust's unwinder.
#cgo linux LDFLAGS: -static-libgcc
#cgo !darwin,!windows LDFLAGS: -lutil -lrt -lpthread -lm -ldl
#cgo windows LDFLAGS: -static-libgcc -lws2_32 -lntdll -luserenv -lbcrypt -ladvapi32 -ldbghelp
#cgo darwin LDFLAGS: -framework Security -framework CoreFoundation -liconv
#cgo CFLAGS: -include require_library.h

// These let a request and its event stay on the stack.
#cgo noescape ticketing_execute
#cgo nocallback ticketing_execute

#include <ticketing.h>
*/
import "C"

import (
	"encoding/hex"
	"errors"
	"runtime"
	"strings"
	"sync/atomic"
	"time"
	"unsafe"
)

// Handles are IDs that are never reused. Using one after it was freed is an error, not undefined behaviour.
type (
	Broker  uint64
	Details uint64
	Elector uint64
)

// Op is the operation of a request. ticketing.h lists the fields that each one reads.
type Op int

const (
	OpAcquire      Op = C.TICKETING_OP_ACQUIRE
	OpAcquireAll   Op = C.TICKETING_OP_ACQUIRE_ALL
	OpAdopt        Op = C.TICKETING_OP_ADOPT
	OpReleaseToken Op = C.TICKETING_OP_RELEASE_TOKEN
	OpVerify       Op = C.TICKETING_OP_VERIFY
	OpWaitReady    Op = C.TICKETING_OP_WAIT_READY
	OpCampaign     Op = C.TICKETING_OP_CAMPAIGN
	OpStatus       Op = C.TICKETING_OP_STATUS
	OpWatch        Op = C.TICKETING_OP_WATCH
	OpElectorOpen  Op = C.TICKETING_OP_ELECTOR_OPEN
	OpElectorStart Op = C.TICKETING_OP_ELECTOR_START
	OpElectorNext  Op = C.TICKETING_OP_ELECTOR_NEXT
	OpEnd          Op = C.TICKETING_OP_SLOT_END
	OpRenew        Op = C.TICKETING_OP_SLOT_RENEW
	OpPlace        Op = C.TICKETING_OP_SLOT_PLACE
)

// Mode selects a variant of an operation.
type Mode int

const (
	EndRelease   Mode = C.TICKETING_END_RELEASE
	EndReturned  Mode = C.TICKETING_END_RETURNED
	EndFailed    Mode = C.TICKETING_END_FAILED
	EndCancelled Mode = C.TICKETING_END_CANCELLED
	SkipIfHeld   Mode = C.TICKETING_SKIP_IF_HELD // for OpAcquire
	SetLimit     Mode = 1                        // for OpPlace
)

// Acquires reports whether the operation has an acquire record.
func (op Op) Acquires() bool {
	return op == OpAcquire || op == OpAcquireAll || op == OpAdopt || op == OpCampaign || op == OpElectorNext
}

// Request mirrors ticketing_request.
type Request struct {
	Op       Op
	Broker   Broker
	Mode     Mode
	Target   Name // of the ticket or the call
	Details  Details
	Elector  Elector
	Key      string
	Keys     []string
	Value    string
	JSON     string
	Context  string
	Token    uint64
	Duration time.Duration
	Limit    int
	IsHold   bool // selects the defaults for SetOptions

	acquireOptions  *C.ticketing_acquire_options
	campaignOptions *C.ticketing_campaign_options
}

// Result is the outcome of a request. The receiver owns its handles.
type Result struct {
	Failure        *Failure
	Ticket         Ticket // valid if LockCount is positive
	IsEnded        bool   // whether an OpEnd has freed its ticket
	Elector        Elector
	First          Grant // without Key and Remaining; for a status, only the leader's Token
	LockCount      int
	Place, Waiters int
	Holders        int
	Value          string // of the leader
}

// Grant mirrors ticketing_grant.
type Grant struct {
	Key          string
	Token, Owner uint64
	Domain       string
	Remaining    time.Duration
	Share        Share
}

// Share is zero for an exclusive lock.
type Share struct {
	Generation  uint64
	Slot, Limit int
}

// Failure mirrors ticketing_error.
type Failure struct {
	Status                     string   // as named by ticketing_status_name
	Message                    []string // text, alternating with names in snake case
	Key, LossReason            string
	Owner, Token               uint64
	Transient, MayHaveReleased bool
	Others                     []*Failure
	Details                    Details // only for an indeterminate acquire
}

// maxThreads limits the goroutines that are in the library. If the holder of one of its mutexes is descheduled, Go
// would otherwise start a thread for each goroutine that blocks on that mutex.
var (
	maxThreads = int64(runtime.GOMAXPROCS(0))
	callers    atomic.Int64 // in the library, or waiting for a permit
	permits    = make(chan struct{}, maxThreads)
)

// enter and leave bracket a short call into the library: defer leave(enter()).
func enter() struct{} {
	if callers.Add(1) > maxThreads {
		<-permits
	}
	return struct{}{}
}

func leave(struct{}) {
	if callers.Add(-1) >= maxThreads {
		permits <- struct{}{}
	}
}

// Execute runs a request that does not block, and needs no slot.
func (r *Request) Execute() Result { return r.execute(C.ticketing_slots{}, 0) }

func (r *Request) execute(slots C.ticketing_slots, tag Name) Result {
	defer leave(enter())
	var pinner runtime.Pinner
	defer pinner.Unpin()
	request := r.encode(&pinner)
	request.slots, request.tag = slots, C.uint64_t(tag)
	event := execute(&request)
	return decode(&event)
}

func execute(request *C.ticketing_request) C.ticketing_event {
	event := C.ticketing_event{size: C.sizeof_ticketing_event}
	C.ticketing_execute(request, &event)
	return event
}

// encode returns a request that is valid until pinner is unpinned.
func (r *Request) encode(pinner *runtime.Pinner) C.ticketing_request {
	request := C.ticketing_request{
		size:      C.sizeof_ticketing_request,
		operation: C.int(r.Op),
		broker:    r.Broker.c(),
		mode:      C.int(r.Mode),
		target:    C.uint64_t(r.Target),
		details:   C.ticketing_details{id: C.uint64_t(r.Details)},
		elector:   r.Elector.c(),
		token:     C.uint64_t(r.Token),
		seconds:   C.double(r.Duration.Seconds()),
		limit:     C.int64_t(r.Limit),
	}
	if r.Context != "" {
		request.context, request.context_len = pinString(pinner, r.Context)
	}
	switch r.Op {
	case OpAcquire, OpReleaseToken, OpStatus, OpWatch:
		request.key, request.key_len = pinString(pinner, r.Key)
	case OpCampaign, OpElectorOpen:
		request.key, request.key_len = pinString(pinner, r.Key)
		request.value, request.value_len = pinString(pinner, r.Value)
		request.campaign_options = pin(pinner, r.campaignOptions)
	case OpAdopt:
		request.json, request.json_len = pinString(pinner, r.JSON)
	case OpAcquireAll:
		// The spare element gives an empty list an address.
		keys, lengths := make([]*C.char, len(r.Keys)+1), make([]C.size_t, len(r.Keys)+1)
		for i, key := range r.Keys {
			keys[i], lengths[i] = pinString(pinner, key)
		}
		request.keys, request.key_lens = pin(pinner, &keys[0]), pin(pinner, &lengths[0])
		request.key_count = C.size_t(len(r.Keys))
	}
	if r.acquireOptions != nil {
		request.options = pin(pinner, r.acquireOptions)
	}
	return request
}

func flag(set bool) C.int {
	if set {
		return 1
	}
	return 0
}

func pin[T any](pinner *runtime.Pinner, pointer *T) *T {
	pinner.Pin(pointer)
	return pointer
}

// pinString returns the bytes of s without copying them. The pointer is never nil.
func pinString(pinner *runtime.Pinner, s string) (*C.char, C.size_t) {
	if s == "" {
		return pin(pinner, new(C.char)), 0
	}
	return (*C.char)(unsafe.Pointer(pin(pinner, unsafe.StringData(s)))), C.size_t(len(s))
}

func decode(event *C.ticketing_event) Result {
	if event.details.id != 0 {
		return Result{Failure: takeFailure(event.details)}
	}
	first := decodeGrant(event.token, event.owner, event.has_domain, &event.domain)
	first.Share = decodeShare(event.generation, event.slot, event.share_limit)
	return Result{
		Elector:   Elector(event.elector.id),
		First:     first,
		LockCount: int(event.lock_count),
		Place:     int(event.place),
		Waiters:   int(event.waiters),
		Holders:   int(event.holders),
		// C.GoStringN would move the event to the heap.
		Value: string(unsafe.Slice((*byte)(unsafe.Pointer(&event.value[0])), event.value_len)),
	}
}

func decodeShare(generation C.uint64_t, slot, limit C.uint16_t) Share {
	if limit == 0 {
		return Share{}
	}
	return Share{uint64(generation), int(slot), int(limit)}
}

func decodeGrant(token, owner C.uint64_t, hasDomain C.int, domain *[16]C.uint8_t) Grant {
	grant := Grant{Token: uint64(token), Owner: uint64(owner)}
	if hasDomain != 0 {
		grant.Domain = formatDomain(*(*[16]byte)(unsafe.Pointer(domain)))
	}
	return grant
}

type formattedDomain struct {
	bytes [16]byte
	text  string
}

// lastDomain saves the allocations for the domain of nearly every grant.
var lastDomain atomic.Pointer[formattedDomain]

func formatDomain(bytes [16]byte) string {
	last := lastDomain.Load()
	if last == nil || last.bytes != bytes {
		last = &formattedDomain{bytes: bytes}
		last.text = hex.EncodeToString(last.bytes[:])
		lastDomain.Store(last)
	}
	return last.text
}

// takeFailure copies an error, and frees its handle unless a verify needs it.
func takeFailure(details C.ticketing_details) *Failure {
	read := func(index C.size_t) (*Failure, C.size_t) {
		e := C.ticketing_error{size: C.sizeof_ticketing_error}
		C.ticketing_details_get(details, index, &e)
		return &Failure{
			Status:          C.GoString(C.ticketing_status_name(e.status)),
			Message:         strings.Split(C.GoStringN(e.message_parts, C.int(e.message_parts_len)), "\x00"),
			Key:             C.GoString(e.key),
			LossReason:      C.GoString(e.loss_reason),
			Owner:           uint64(e.owner),
			Token:           uint64(e.token),
			Transient:       e.transient != 0,
			MayHaveReleased: e.may_have_released != 0,
		}, e.others
	}
	failure, others := read(0)
	for index := range others {
		other, _ := read(index + 1)
		failure.Others = append(failure.Others, other)
	}
	if failure.Status == "indeterminate" {
		failure.Details = Details(details.id)
	} else {
		C.ticketing_details_free(details)
	}
	return failure
}

// Free frees the details.
func (d Details) Free() { C.ticketing_details_free(C.ticketing_details{id: C.uint64_t(d)}) }

func (e Elector) c() C.ticketing_elector { return C.ticketing_elector{id: C.uint64_t(e)} }

// Stop withdraws a standby or signals the running term, without blocking.
func (e Elector) Stop() { C.ticketing_elector_stop(e.c(), 0) }

// Free frees the handle. It does not block, because the elector has no thread in the library.
func (e Elector) Free() { C.ticketing_elector_free(e.c()) }

// Token returns the fencing token of the current term, or 0.
func (e Elector) Token() uint64 {
	defer leave(enter())
	return uint64(C.ticketing_elector_token(e.c()))
}

// ParseGrant parses the JSON form of a grant.
func ParseGrant(json []byte) (Grant, error) {
	defer leave(enter())
	// The error message is thread-local.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var pinner runtime.Pinner
	defer pinner.Unpin()
	text, length := pinString(&pinner, string(json))
	grant := C.ticketing_grant{size: C.sizeof_ticketing_grant}
	if C.ticketing_grant_from_json(text, length, &grant) != C.TICKETING_OK {
		return Grant{}, errors.New(C.GoString(C.ticketing_last_message()))
	}
	return copyGrant(&grant), nil
}

func copyGrant(from *C.ticketing_grant) Grant {
	grant := decodeGrant(from.token, from.owner, from.has_domain, &from.domain)
	grant.Share = decodeShare(from.generation, from.slot, from.share_limit)
	grant.Key = C.GoStringN(&from.key[0], C.int(from.key_len))
	grant.Remaining = decodeSeconds(from.remaining)
	return grant
}

func decodeSeconds(seconds C.double) time.Duration {
	const maxSeconds = 1e9 // fits in a time.Duration
	return time.Duration(min(float64(seconds), maxSeconds) * float64(time.Second))
}

// KeyFor maps a name to a valid key. It fails only if the name exceeds the ABI's length limit.
func KeyFor(name string) (key string, ok bool) {
	var buffer [129]C.char
	var length C.size_t
	bytes := (*C.char)(unsafe.Pointer(unsafe.StringData(name)))
	status := C.ticketing_key_for(bytes, C.size_t(len(name)), &buffer[0], C.size_t(len(buffer)), &length)
	return C.GoStringN(&buffer[0], C.int(length)), status == C.TICKETING_OK
}
