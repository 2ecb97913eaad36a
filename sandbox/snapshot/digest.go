package snapshot

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"

	"github.com/fxamacker/cbor/v2"
	"lukechampine.com/blake3"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/trace"
)

// MaxStreams bounds the streams of a snapshot together, in bytes.
const MaxStreams = 64 << 20

// Printed hashes what a guest prints and logs, so that a commitment need not read all of it again.
type Printed struct {
	stdout, stderr, log hash.Hash
	size                uint64 // of stdout and stderr
}

// NewPrinted returns the Printed of a guest that has not begun.
func NewPrinted() *Printed {
	return &Printed{stdout: sha256.New(), stderr: sha256.New(), log: sha256.New()}
}

// Add appends data to the stream "stdout" or "stderr". It ignores other streams, which belong to the node.
func (p *Printed) Add(stream string, data []byte) {
	switch stream {
	case "stdout":
		p.stdout.Write(data)
	case "stderr":
		p.stderr.Write(data)
	default:
		return
	}
	p.size += uint64(len(data))
}

// AddLine appends a line to the log.
func (p *Printed) AddLine(l Line) {
	p.log.Write(binary.AppendUvarint([]byte{l.Level}, uint64(len(l.Text))))
	p.log.Write([]byte(l.Text))
}

// ErrNoCommitment is returned for a state that no snapshot could hold.
var ErrNoCommitment = errors.New("the state cannot be committed to")

// Totals returns the commitment to a traced run's state, without its digest.
func (s State) Totals() trace.Commitment {
	const picosPerNano = 1000
	c := trace.Commitment{Step: s.Trace.Steps, Fuel: s.Fuel, Slept: uint64(s.Slept), Size: s.Memory + s.fileBytes()}
	if s.Device == nil {
		return c
	}
	c.Work = s.Device.Picos / picosPerNano
	for _, b := range s.Device.Buffers {
		switch {
		case b.Loaded != "":
		case s.isScratch(b.Handle):
			c.Scratch += b.Size
		default:
			c.Size += b.Size
		}
	}
	return c
}

func (s State) fileBytes() (sum uint64) {
	for _, f := range s.Files {
		sum += f.Size
	}
	return sum
}

func (s State) isScratch(b kernel.Buffer) bool {
	_, found := slices.BinarySearch(s.Scratch, b)
	return found
}

// Commit returns the commitment to a traced run's state. The callback must write the memory, the files and the writable
// buffers other than scratch, in a snapshot's order.
func Commit(s State, printed *Printed, contents func(io.Writer) error) (trace.Commitment, error) {
	c := s.Totals()
	header, err := s.committedPart()
	if err != nil {
		return c, err
	}
	h := blake3.New(len(c.Digest), nil)
	h.Write(header)
	if err := contents(h); err != nil {
		return c, err
	}
	if printed.size > MaxStreams {
		return c, ErrNoCommitment
	}
	h.Write(slices.Concat(printed.stdout.Sum(nil), printed.stderr.Sum(nil), printed.log.Sum(nil)))
	h.Sum(c.Digest[:0])
	return c, nil
}

// committedPart encodes the State without what only describes the node, or is hashed as a Printed.
func (s State) committedPart() ([]byte, error) {
	t := *s.Trace
	t.Size, t.Info, t.Constrained, t.Committed = 0, [32]byte{}, false, trace.Commitment{}
	s.Trace = &t
	if s.Device != nil {
		held := *s.Device
		held.Relaxed = false
		s.Device = &held
	}
	s.Ran, s.Cached, s.Short, s.Streams, s.Log = "", nil, "", nil, nil
	mode, err := cbor.CanonicalEncOptions().EncMode()
	if err != nil {
		return nil, err
	}
	encoded, err := mode.Marshal(s)
	// Half of the room remains for the log and for the fields that are left out here.
	if err != nil || len(encoded) > maxState/2 || strict.Unmarshal(encoded, new(State)) != nil {
		return nil, ErrNoCommitment
	}
	return encoded, nil
}

// Opens reports whether an untrusted snapshot holds the state to which a run has committed. It takes time in proportion
// to the sizes in the commitment, and little memory. An error means that r has failed or ctx is cancelled.
func Opens(ctx context.Context, r io.Reader, want trace.Commitment) (bool, error) {
	got, err := readCommitment(ctx, r, want)
	if errors.Is(err, ErrFormat) || errors.Is(err, ErrNoCommitment) {
		return false, nil
	}
	return err == nil && got == want, err
}

// readCommitment computes the commitment to the snapshot in r from its contents. It returns ErrNoCommitment unless the
// snapshot states the commitment want, and has the same totals. The caller must compare the digests.
func readCommitment(ctx context.Context, r io.Reader, want trace.Commitment) (trace.Commitment, error) {
	in, s, err := NewReader(r)
	if err != nil {
		return trace.Commitment{}, err
	}
	if s.Trace == nil || s.Trace.Committed != want {
		return trace.Commitment{}, ErrNoCommitment
	}
	want.Digest = [32]byte{}
	if s.Totals() != want {
		return trace.Commitment{}, ErrNoCommitment
	}
	return commitToContents(ctx, in, s)
}

// maxCommitted bounds the bytes that CommitmentOf hashes, because zeros take no space in a snapshot.
const maxCommitted = 1 << 40

// CommitmentOf returns the State of an untrusted snapshot, and the commitment to it. The commitment is zero if the
// snapshot is malformed. An error means that r has failed or ctx is cancelled.
func CommitmentOf(ctx context.Context, r io.Reader) (State, trace.Commitment, error) {
	var c trace.Commitment
	in, s, err := NewReader(r)
	if err == nil && s.Trace != nil && max(s.Totals().Size, s.Totals().Scratch) <= maxCommitted {
		c, err = commitToContents(ctx, in, s)
	}
	if errors.Is(err, ErrFormat) || errors.Is(err, ErrNoCommitment) {
		return s, trace.Commitment{}, nil
	}
	return s, c, err
}

func commitToContents(ctx context.Context, in *Reader, s State) (trace.Commitment, error) {
	want, printed := s.Totals(), NewPrinted()
	for _, l := range s.Log {
		printed.AddLine(l)
	}
	return Commit(s, printed, func(w io.Writer) error {
		from := contentCopier{expander{r: in}, ctx.Err, make([]byte, buffered), want.Size + want.Scratch + MaxStreams}
		return from.copyLive(w, s, printed)
	})
}

// A contentCopier passes on the contents of a snapshot.
type contentCopier struct {
	expander
	cancelled func() error
	buffer    []byte
	left      uint64 // bytes that may still be read; the sum of forged sizes can overflow
}

// copyLive writes to w what Commit needs, and adds the streams to printed.
func (c *contentCopier) copyLive(w io.Writer, s State, printed *Printed) error {
	hashed := func(p []byte) { _, _ = w.Write(p) } // A hash never fails.
	err := c.pass(s.Memory, hashed)
	for _, x := range s.Streams {
		err = errors.Join(err, c.pass(x.Size, func(p []byte) { printed.Add(x.Name, p) }))
	}
	err = errors.Join(err, c.pass(s.fileBytes(), hashed))
	if s.Device == nil {
		return err
	}
	for _, b := range s.Device.Buffers {
		switch {
		case err != nil || b.Loaded != "":
		case s.isScratch(b.Handle):
			err = c.pass(b.Size, func([]byte) {})
		default:
			err = c.pass(b.Size, hashed)
		}
	}
	return err
}

// pass gives the next n bytes to a callback, in pieces.
func (c *contentCopier) pass(n uint64, to func([]byte)) error {
	if n > c.left {
		return fmt.Errorf("%w: its contents exceed their committed size", ErrFormat)
	}
	c.left -= n
	for n > 0 {
		p := c.buffer[:min(n, buffered)]
		if _, err := io.ReadFull(&c.expander, p); err != nil {
			return readError(err)
		}
		if err := c.cancelled(); err != nil {
			return err
		}
		to(p)
		n -= uint64(len(p))
	}
	return nil
}
