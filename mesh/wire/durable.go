package wire

import (
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"idlemesh/ledger/frame"
	"idlemesh/ledger/record"
	"idlemesh/sandbox/trace"
)

// A durable service numbers its calls from 1, and runs each once and in order. A caller chooses the numbers, and may
// send a call again over any path. A service that has resumed from a snapshot tells the caller which call it needs
// next, and the caller repeats its calls from there.

// MaxInFlight is the most calls that a caller may have sent beyond the last reply that it has received.
const MaxInFlight = 64

// SleepAfter is how long a service waits for a call before it frees its device.
const SleepAfter = 2 * time.Minute

// An OrderedCall is a call to a durable service.
type OrderedCall struct {
	Job   record.Ref `cbor:"1,keyasint"`
	Lease record.Ref `cbor:"2,keyasint,omitzero"` // see record.RunOf; a gateway fills it in
	// Number is the call's position in the order, from 1. Zero makes no call, and only asks for the reply's Next and
	// Saved.
	Number uint64 `cbor:"3,keyasint,omitempty"`
	// Session is a random ID that all consecutive calls of one caller share, and First is the number of the first of
	// those calls. A new session replaces the previous one if First is the call that the service needs next.
	Session uint64 `cbor:"4,keyasint,omitempty"`
	First   uint64 `cbor:"5,keyasint,omitempty"`
	// Oldest is the lowest number that the caller has in flight.
	Oldest    uint64 `cbor:"6,keyasint,omitempty"`
	Data      []byte `cbor:"7,keyasint,omitempty"` // see trace.Enclose
	Signature []byte `cbor:"8,keyasint,omitempty"` // of the job, the number and Data; a gateway fills it in
}

// Object implements Owned.
func (q OrderedCall) Object() record.Ref { return q.Job }

// An OrderedReply answers an OrderedCall.
type OrderedReply struct {
	Outcome OrderOutcome `cbor:"1,keyasint,omitempty"`
	Data    []byte       `cbor:"2,keyasint,omitempty"` // see trace.Enclose
	// Delivery is set with OrderAnswered if the job has record.FeatureParts.
	Delivery *record.Signed[record.Delivery] `cbor:"3,keyasint,omitempty"`
	// Next is the number of the call that the service needs next. It is set if the call has not run.
	Next uint64 `cbor:"4,keyasint,omitempty"`
	// Saved is the number of calls in the gateway's latest snapshot. The caller will never have to repeat those, and
	// may forget them. Only a gateway sets the field.
	Saved uint64 `cbor:"5,keyasint,omitempty"`
	// Resumed is set with Next if the service has lost a provider, and has had no call since. Only a gateway sets it.
	Resumed bool `cbor:"6,keyasint,omitempty"`
}

// An OrderOutcome says what has become of an OrderedCall.
type OrderOutcome uint8

// These are the outcomes of an OrderedCall.
const (
	OrderAnswered OrderOutcome = iota
	OrderRecalled              // An earlier provider has run the call, and its reply comes from the snapshot.
	OrderBehind                // The call has not run, because the service lacks earlier ones.
	OrderReplaced              // The call has not run now, because another session has taken the caller's place.
)

// A MessageTransfer opens the stream of a call's large request or reply. The sender writes the message's bytes. The
// receiver of a request then calls EndUpload.
type MessageTransfer struct {
	Job     record.Ref   `cbor:"1,keyasint"`
	Lease   record.Ref   `cbor:"2,keyasint,omitzero"` // see OrderedCall
	Number  uint64       `cbor:"3,keyasint"`
	Digest  trace.Digest `cbor:"4,keyasint"`
	IsReply bool         `cbor:"5,keyasint,omitempty"`
	// IsDirect says that no gateway relays the stream, so the provider may offer a Bypass.
	IsDirect bool `cbor:"6,keyasint,omitempty"`
}

// Object implements Owned.
func (q MessageTransfer) Object() record.Ref { return q.Job }

// A TransferReply accepts a MessageTransfer.
type TransferReply struct {
	// Needless is set if the service needs no bytes of the request, and the stream then ends.
	Needless bool `cbor:"1,keyasint,omitempty"`
	// Bypass, unless it is zero, is the token of a blob.Bypass for a caller on the provider's machine.
	Bypass record.Ref `cbor:"2,keyasint,omitzero"`
}

// TransferChunk is the size in bytes of the pieces in which a message is best copied.
const TransferChunk = 1 << 20

// EndUpload is called by the receiver of a large request. It tells the sender that the request has been stored if err
// is nil, and otherwise sends err.
func EndUpload(s io.Writer, err error) error {
	var end reply
	if refusal, ok := errors.AsType[*Error](err); ok {
		end.Err = refusal
	} else if err != nil {
		end.Err = Refuse(Unavailable, "call: "+err.Error())
	}
	return frames.Write(s, nil, end)
}

// Upload writes the bytes of a request to its stream, and returns the error that the receiver has passed to EndUpload.
// It reads that answer while it writes, because a receiver that fails stops reading, which would block the write.
func Upload(s io.ReadWriteCloser, from io.Reader, size int64) error {
	answer := make(chan error, 1)
	go func() {
		err := readEndOfUpload(s)
		if err != nil {
			interrupt(s)
		}
		answer <- err
	}()
	var n int64 // After an error, the answer has the cause.
	if whole, ok := from.(*bytes.Reader); ok && int64(whole.Len()) == size {
		n, _ = whole.WriteTo(s)
	} else {
		n, _ = io.CopyBuffer(s, io.LimitReader(from, size), make([]byte, TransferChunk))
	}
	if n < size {
		late := time.AfterFunc(time.Second, func() { interrupt(s) })
		defer late.Stop()
	}
	return <-answer
}

// readEndOfUpload reads the answer that the receiver has sent with EndUpload, and returns its error.
func readEndOfUpload(s io.Reader) error {
	var end reply
	n, err := frames.ReadLength(s)
	if err == nil {
		err = frame.ReadBody(s, n, &end)
	}
	switch {
	case err != nil:
		return Refuse(Unavailable, "call: the upload has broken off: "+err.Error())
	case end.Err != nil:
		return end.Err
	}
	return nil
}

// Interruptible makes the reads and writes of an upgraded stream fail when ctx is cancelled, until stop is called.
func Interruptible(ctx context.Context, s io.Closer) (stop func() bool) {
	return context.AfterFunc(ctx, func() { interrupt(s) })
}
