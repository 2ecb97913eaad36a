package record

import (
	"fmt"
	"math"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A Directive is a decision of a team's operator about a member or a node. It needs LevelOperators.
type Directive struct {
	Action  DirectiveAction `cbor:"1,keyasint"`
	Subject NodeID          `cbor:"2,keyasint"`           // a key or an account; the directive covers the whole account
	Slots   uint32          `cbor:"3,keyasint,omitempty"` // the limit that LimitSlots sets; zero lifts it
	Reason  string          `cbor:"4,keyasint,omitempty"` // one line of at most 128 bytes
}

// A DirectiveAction says what a Directive does.
type DirectiveAction uint8

// Actions of a Directive. The numbers are stored in the log and must never change.
const (
	RemoveMember DirectiveAction = iota + 1 // excludes an account and its nodes for good
	DrainNode                               // keeps new tasks off a node
	ResumeNode                              // ends a drain
	LimitSlots                              // limits the slots that a member holds on the nodes of others
)

// String describes the directive.
func (d Directive) String() string {
	what := fmt.Sprintf("limited to %d slots", d.Slots)
	switch {
	case d.Action == RemoveMember:
		what = "removed"
	case d.Action == DrainNode:
		what = "drained"
	case d.Action == ResumeNode:
		what = "resumed"
	case d.Slots == 0:
		what = "no longer limited"
	}
	if d.Reason != "" {
		what += ": " + d.Reason
	}
	return d.Subject.Short() + " is " + what
}

// Forever is the expiry of the Ban that stands for a member's removal. No Ban entry can have it.
const Forever Millis = math.MaxInt64

// maxReason is the most bytes in an operator's reason.
const maxReason = 128

// CheckReason returns an error unless an operator's reason is one short line of text.
func CheckReason(s string) error {
	if strings.TrimSpace(s) == "" || len(s) > maxReason || !utf8.ValidString(s) ||
		strings.ContainsFunc(s, unicode.IsControl) {
		return fmt.Errorf("a reason must be one line of 1 to %d bytes", maxReason)
	}
	return nil
}
