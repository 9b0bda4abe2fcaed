package ticketing

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"
	"unicode/utf8"

	"github.com/ticketing-lock/ticketing/bindings/go/internal/native"
)

// Grant is a held lock as plain data. Its JSON form is the same in every language.
type Grant struct {
	Key       string
	Token     uint64        // the fencing token
	Owner     uint64        // the owner ID of the acquire
	Domain    string        // the fencing domain as 32 hexadecimal digits; empty if the server reported none
	Remaining time.Duration // a lower bound on the remaining lease time when the value was created
	Share     Share         // zero for an exclusive lock
}

// Share is the fencing data of a lock that was acquired with [Shared] or a [Limit] above 1.
type Share struct {
	Generation uint64 `json:"generation,string"` // the token that started the current uninterrupted run of shares
	Slot       int    `json:"slot"`              // a number below Limit that no concurrent holder has
	Limit      int    `json:"limit"`             // the limit of the acquire; 65,535 for Shared

	_ struct{} // Later versions may add fields.
}

// Generation is like [Ticket.Generation].
func (g Grant) Generation() uint64 { return cmp.Or(g.Share.Generation, g.Token) }

// Slot is like [Ticket.Slot].
func (g Grant) Slot() int { return g.Share.Slot }

// MarshalJSON writes the token and the owner as decimal strings, and the remaining time in seconds. A share adds
// "generation", "slot" and "limit".
func (g Grant) MarshalJSON() ([]byte, error) {
	// The encoder would replace invalid bytes, which names another lock.
	if !utf8.ValidString(g.Key) {
		return nil, invalid("invalid grant: `key` is not valid UTF-8")
	}
	var domain *string
	if g.Domain != "" {
		domain = &g.Domain
	}
	var share *Share
	if g.Share != (Share{}) {
		share = &g.Share
	}
	return json.Marshal(struct {
		Key       string  `json:"key"`
		Token     uint64  `json:"token,string"`
		Owner     uint64  `json:"owner,string"`
		Domain    *string `json:"domain"`
		Remaining float64 `json:"remaining"`
		*Share
	}{g.Key, g.Token, g.Owner, domain, g.Remaining.Seconds(), share})
}

// UnmarshalJSON requires only "key" and "token", and ignores unknown fields. It fails with [ErrInvalidInput].
func (g *Grant) UnmarshalJSON(data []byte) error {
	if g == nil {
		return invalid("the Grant is nil")
	}
	if string(data) == "null" {
		return nil // By convention, null leaves a value unchanged.
	}
	parsed, err := native.ParseGrant(data)
	if err != nil {
		return invalid("%v", err)
	}
	*g = convertGrant(parsed)
	return nil
}

// Adopt takes over a detached lock, whichever client or language acquired it, for lease (1 s to 250 s) from now.
// The ticket has a new fencing token, so a grant has only one adopter.
//
// [ErrNotHeld] means that the grant was already adopted, was released or has expired, and [ErrWrongDomain] that it comes
// from another fencing domain. [ErrUnsupported] means that the servers do not support adoption. An adoption that
// completes after ctx is done is released.
func (b *Broker) Adopt(ctx context.Context, grant Grant, lease time.Duration) (*Ticket, error) {
	return asTicket(b.adopt(ctx, []Grant{grant}, lease))
}

// AdoptAll is like [Broker.Adopt] for 1 to 256 grants. If the first key in bytewise order fails, nothing changes.
// If another fails, all locks are released.
func (b *Broker) AdoptAll(ctx context.Context, grants []Grant, lease time.Duration) (*Tickets, error) {
	return asTickets(b.adopt(ctx, grants, lease))
}

func (b *Broker) adopt(ctx context.Context, grants []Grant, lease time.Duration) (*holding, error) {
	if err := checkUnit("lease", lease); err != nil {
		return nil, err
	}
	// A nil slice would be encoded as null.
	data, err := json.Marshal(append([]Grant{}, grants...))
	if err != nil {
		return nil, errors.Unwrap(err)
	}
	a := &acquisition{broker: b, parent: context.Background()}
	return a.run(ctx, &native.Request{Op: native.OpAdopt, JSON: string(data), Duration: lease})
}

// KeyFor maps any name to a valid key, the same in every language and version. A valid key is unchanged, and any other
// name becomes a readable prefix and a hash. A name longer than 16 MiB is returned as it is, so acquiring it fails.
func KeyFor(name string) string {
	if key, ok := native.KeyFor(name); ok {
		return key
	}
	return name
}

func convertGrant(g native.Grant) Grant {
	share := Share{Generation: g.Share.Generation, Slot: g.Share.Slot, Limit: g.Share.Limit}
	return Grant{g.Key, g.Token, g.Owner, g.Domain, g.Remaining, share}
}

func convertGrants(grants []native.Grant) []Grant {
	converted := make([]Grant, len(grants))
	for i, grant := range grants {
		converted[i] = convertGrant(grant)
	}
	return converted
}
