package fencing

import (
	"encoding/json"
	"fmt"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
)

// request is the input of the core's fence, which has no state of its own.
type request struct {
	Dialect     Dialect `json:"dialect"`
	Table       string  `json:"table,omitempty"`
	Placeholder string  `json:"placeholder,omitempty"`
	Locks       []lock  `json:"locks,omitzero"`
	Responses   []any   `json:"responses,omitempty"` // a row or an error message for each earlier statement
}

// lock is the part of a grant that the fence reads. Every step encodes all locks, and Grant.MarshalJSON is much slower.
type lock struct {
	Key    string `json:"key"`
	Token  uint64 `json:"token,string"`
	Domain string `json:"domain,omitempty"`
	*ticketing.Share
}

// step is a statement to execute, or a verdict.
type step struct {
	Step string

	SQL        string
	Parameters []struct {
		Value  string
		Binary bool
	}
	ReturnsRow bool `json:"returns_row"`

	Reason               Reason
	Message, Key, Domain string
	Token, Seen          uint64 `json:",string"`
	SeenDomain           string `json:"seen_domain"`
}

func (s *step) arguments() []any {
	arguments := make([]any, len(s.Parameters))
	for i, parameter := range s.Parameters {
		if arguments[i] = parameter.Value; parameter.Binary {
			arguments[i] = []byte(parameter.Value)
		}
	}
	return arguments
}

// call passes a request to native.FenceStep or native.FenceSchema.
func call(function func([]byte) ([]byte, string), r *request) (s step, err error) {
	input, err := json.Marshal(r)
	if err != nil {
		return s, err
	}
	output, status := function(input)
	switch ticketing.Kind(status) {
	case "":
	case ticketing.ErrInvalidInput:
		return s, invalid("the fence request is too large: %d bytes", len(input))
	default:
		return s, fmt.Errorf("%w: the fence check failed with status %s", ticketing.ErrInternal, status)
	}
	if err = json.Unmarshal(output, &s); err == nil && s.Step == "invalid" {
		err = invalid("%s", s.Message)
	}
	return s, err
}
