package native

// #include <ticketing.h>
// static ticketing_acquire_options acquire_defaults(void) { return (ticketing_acquire_options)TICKETING_ACQUIRE_OPTIONS_INIT; }
// static ticketing_acquire_options hold_defaults(void) { return (ticketing_acquire_options)TICKETING_HOLD_OPTIONS_INIT; }
// static ticketing_campaign_options campaign_defaults(void) { return (ticketing_campaign_options)TICKETING_CAMPAIGN_OPTIONS_INIT; }
import "C"

import (
	"reflect"
	"unsafe"
)

var acquireDefaults, holdDefaults, campaignDefaults = C.acquire_defaults(), C.hold_defaults(), C.campaign_defaults()

// Options are the values that differ from the defaults, by their field name in ticketing_acquire_options or
// ticketing_campaign_options. Each is a float64 in seconds, an int, or true.
type Options map[string]any

// IsElection reports whether the operation reads the campaign options.
func (op Op) IsElection() bool { return op == OpCampaign || op == OpElectorOpen }

// SetOptions stores the options in the request, and reports whether its operation has all of them.
func (r *Request) SetOptions(options Options) (ok bool) {
	switch {
	case r.Op.IsElection():
		r.campaignOptions, ok = withOptions(&campaignDefaults, options)
	case r.IsHold:
		r.acquireOptions, ok = withOptions(&holdDefaults, options)
	default:
		r.acquireOptions, ok = withOptions(&acquireDefaults, options)
	}
	return ok
}

func withOptions[T any](defaults *T, options Options) (*T, bool) {
	// A global needs neither an allocation nor a pin.
	if len(options) == 0 {
		return defaults, true
	}
	fields := *defaults
	for name, value := range options {
		if value == true {
			value = 1
		}
		// A duration of zero, as in HoldAtLeast(0), asks for nothing.
		if !setField(&fields, name, value) && value != 0.0 {
			return nil, false
		}
		// Where this flag exists, it distinguishes zero from "not set".
		setField(&fields, "has_"+name, 1)
	}
	return &fields, true
}

// setField reports whether the C struct has the field.
func setField[T any](fields *T, name string, value any) bool {
	field, exists := reflect.TypeFor[T]().FieldByName(name)
	if exists {
		// The names are in lower case, so reflect can set the fields only through their address.
		address := unsafe.Add(unsafe.Pointer(fields), field.Offset)
		reflect.NewAt(field.Type, address).Elem().Set(reflect.ValueOf(value).Convert(field.Type))
	}
	return exists
}
