package trace

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"

	"idlemesh/sandbox/internal/varint"
)

// Max bounds the events of one task, and MaxData one event's data, in bytes.
const (
	Max     = 256 << 20
	MaxData = 64 << 20
)

// ErrFormat is returned for data that is not a list of events, and never because its source has failed.
var ErrFormat = errors.New("not a trace")

// A Kind says what an Event holds. The numbers are stored and must never change.
type Kind uint8

// Kinds of events. A step without an event has its usual result.
const (
	Request Kind = iota + 1 // a request to a service
	Notice                  // the milliseconds until a preemption, as 8 bytes
	Restore                 // the module's checkpoint
	Info                    // the description of the device, if it has changed
	Refusal                 // the error of an allocation
	Relax                   // no data; it sets State.Tolerant
	Read                    // the bytes of a device read, in a tolerant trace or in that of a service
	Sample                  // float32 results of a kernel, in a tolerant trace

	// The following events are not inputs. They are claims, which a recomputation compares with its own results.

	Response // the response of a service
	Mark     // a hash of the chain between two calls of the module's step function
	Resume   // no data; the following events belong to another run, which resumed from a snapshot

	// Clear is an input without data: the node has zeroed the module's scratch buffers for a snapshot.
	Clear

	Commit    // a claim: a Commitment, after the other events of its step
	Signature // the sender's signature of the Request before it, which the run does not interpret

	lastKind = Signature
)

// An Event is one entry of a run's trace. Most events are inputs: data that came from outside the module and its Spec,
// such as a request to a service, and that a recomputation must be given again. The others are claims: results that the
// provider reports, such as a response, and that a recomputation compares with its own.
type Event struct {
	Kind Kind
	Step uint64 // the step of the trace at which the event happened
	Data []byte // its meaning depends on Kind
}

// Append appends the encoding of e to b.
func Append(b []byte, e Event) []byte {
	b = binary.AppendUvarint(append(b, byte(e.Kind)), e.Step)
	return append(binary.AppendUvarint(b, uint64(len(e.Data))), e.Data...)
}

// A Reader reads untrusted events in the order of their steps.
type Reader struct {
	r    *bufio.Reader
	next Event // read ahead; its Kind is zero if there is none
	err  error
}

// NewReader returns a Reader of the events in r.
func NewReader(r io.Reader) *Reader {
	return &Reader{r: bufio.NewReaderSize(io.LimitReader(r, Max), 64<<10)}
}

// Take returns the data of the next event if it has the given step and kind. It skips the events of earlier steps.
func (r *Reader) Take(step uint64, kind Kind) (data []byte, ok bool, err error) {
	for r.err == nil && (r.next.Kind == 0 || r.next.Step < step) {
		r.next, r.err = r.read()
	}
	switch {
	case r.err == io.EOF:
		return nil, false, nil
	case r.err != nil:
		return nil, false, r.err
	case r.next.Step != step || r.next.Kind != kind:
		return nil, false, nil
	}
	data, r.next = r.next.Data, Event{}
	return data, true, nil
}

// All yields the events in r, and then any error.
func All(events io.Reader) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) {
		r := NewReader(events)
		for {
			e, err := r.read()
			if err == io.EOF || !yield(e, err) || err != nil {
				return
			}
		}
	}
}

func (r *Reader) read() (Event, error) {
	kind, err := r.r.ReadByte()
	if err != nil {
		return Event{}, err
	}
	step, err := varint.Read(r.r)
	if err != nil {
		return Event{}, readError(err)
	}
	size, err := varint.Read(r.r)
	if err != nil {
		return Event{}, readError(err)
	}
	if Kind(kind) < Request || Kind(kind) > lastKind || size > MaxData {
		return Event{}, fmt.Errorf("%w: invalid event of kind %d with %d bytes", ErrFormat, kind, size)
	}
	var data bytes.Buffer // The buffer grows as data arrives, so a forged size allocates nothing.
	if _, err := io.CopyN(&data, r.r, int64(size)); err != nil {
		return Event{}, readError(err)
	}
	return Event{Kind(kind), step, data.Bytes()}, nil
}

// readError explains a failed read within an event. It returns ErrFormat unless the source itself has failed.
func readError(err error) error {
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w: truncated event", ErrFormat)
	case errors.Is(err, varint.ErrOverflow):
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return err
}
