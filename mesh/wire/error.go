package wire

import (
	"context"
	"errors"
)

// A Code classifies an Error. Only meshctl maps codes to exit statuses.
type Code uint8

// Error codes.
const (
	Internal    Code = iota
	Invalid          // the request is malformed
	Denied           // the caller is not authorised
	NotFound         // no such job, entry or blob
	NoMatch          // no provider matches the job's needs or price
	Funds            // insufficient funds, quota or disk space
	Unverified       // a proof, hash or signature is invalid
	Unavailable      // temporarily unavailable or unreachable; retry
)

// An Error is an RPC error that is sent to the caller. It holds a code, a message and a suggested next step.
type Error struct {
	Code Code   `cbor:"1,keyasint"`
	Text string `cbor:"2,keyasint"`
	Next string `cbor:"3,keyasint,omitempty"` // suggested command or change

	// The noReply field is set if the node could not be reached, as opposed to having replied with Unavailable.
	noReply bool
}

func unreachable(text string) *Error { return &Error{Code: Unavailable, Text: text, noReply: true} }

// IsUnreachable reports whether a call failed without any reply from the node.
func IsUnreachable(err error) bool {
	var e *Error
	return errors.As(err, &e) && e.noReply
}

func (e *Error) Error() string { return e.Text }

// Refuse returns an Error with the given code and message.
func Refuse(code Code, text string) *Error { return &Error{Code: code, Text: text} }

// Is reports whether err wraps a local or remote Error with the given code.
func Is(err error, code Code) bool {
	var e *Error
	return errors.As(err, &e) && e.Code == code
}

func asError(err error) *Error {
	var e *Error
	switch {
	case errors.As(err, &e):
		return e
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return &Error{Code: Unavailable, Text: err.Error()}
	}
	return &Error{Code: Internal, Text: err.Error()}
}

// IsDiskFull reports whether err was caused by a lack of disk space, which is a temporary condition.
func IsDiskFull(err error) bool { return Has(err, DiskFull) }

// RefuseDuplicateKey returns the error for a node whose key is in use by the node at the given address.
func RefuseDuplicateKey(addr string) *Error {
	return &Error{Code: Denied, Text: duplicateKey + " at " + addr,
		Next: "stop one of the two, or give this machine a home of its own"}
}

// IsDuplicateKey reports whether err comes from RefuseDuplicateKey.
func IsDuplicateKey(err error) bool { return Has(err, DuplicateKey) }
