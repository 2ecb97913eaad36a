// Package protocol keeps an old import path working.
//
// Deprecated: Use [idlemesh/gpu/model/protocol].
package protocol

import "idlemesh/gpu/model/protocol"

const (
	Cut       = protocol.Cut
	Embedded  = protocol.Embedded
	Invalid   = protocol.Invalid
	MaxBytes  = protocol.MaxBytes
	Read      = protocol.Read
	Signature = protocol.Signature
	Stopped   = protocol.Stopped
	TooLong   = protocol.TooLong
	Wrote     = protocol.Wrote
)

type (
	Call     = protocol.Call
	Event    = protocol.Event
	Kind     = protocol.Kind
	Odds     = protocol.Logprob
	Reply    = protocol.Reply
	Request  = protocol.Request
	Sampling = protocol.Sampling
	Start    = protocol.Start
)

func Decode[T protocol.Call | protocol.Request | protocol.Reply](b []byte) (T, error) {
	return protocol.Decode[T](b)
}

func Encode[T protocol.Call | protocol.Request | protocol.Reply](v T) []byte {
	return protocol.Encode[T](v)
}
