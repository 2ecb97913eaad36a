package snapshot

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/sandbox/internal/varint"
	"idlemesh/sandbox/trace"
)

// Equal reports whether two snapshots hold the same state of a guest. It leaves out the named streams, and what only
// describes the node or the way in which the run was recorded. Only the first snapshot must be trusted.
func Equal(trusted, other io.Reader, ignoredStreams ...string) (bool, error) {
	wantState, want, err := canonical(trusted, ignoredStreams)
	if err != nil {
		return false, err
	}
	gotState, got, err := canonical(other, ignoredStreams)
	if err != nil || !bytes.Equal(wantState, gotState) {
		return false, err
	}
	a, b := make([]byte, buffered), make([]byte, buffered)
	for {
		n, errWant := io.ReadFull(want, a)
		m, errGot := io.ReadFull(got, b)
		for _, err := range []error{errWant, errGot} {
			if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
				return false, err
			}
		}
		if same := bytes.Equal(a[:n], b[:m]); !same || n < len(a) {
			return same, nil
		}
	}
}

// canonical returns the encoded State and the contents of a snapshot, without the parts that Equal ignores.
func canonical(r io.Reader, ignoredStreams []string) (state []byte, contents io.Reader, _ error) {
	in, s, err := NewReader(r)
	if err != nil {
		return nil, nil, err
	}
	all := &expander{r: in}
	parts := []io.Reader{io.LimitReader(all, int64(s.Memory))}
	var kept []Stream
	for _, x := range s.Streams {
		stream := io.LimitReader(all, int64(min(x.Size, trace.Max)))
		if slices.Contains(ignoredStreams, x.Name) {
			stream = skipped{stream}
		} else {
			kept = append(kept, x)
		}
		parts = append(parts, stream)
	}
	if len(s.Streams)-len(kept) > len(ignoredStreams) {
		return nil, nil, fmt.Errorf("%w: a stream is listed twice", ErrFormat)
	}
	if t := s.Trace; t != nil {
		s.Trace = &trace.State{Steps: t.Steps, Calls: t.Calls, Chain: t.Chain, NextSample: t.NextSample}
	}
	s.Ran, s.Cached, s.Short, s.Streams = "", nil, "", kept
	mode, err := cbor.CanonicalEncOptions().EncMode()
	if err == nil {
		state, err = mode.Marshal(s)
	}
	return state, io.MultiReader(append(parts, all)...), err
}

// A skipped reader discards its data.
type skipped struct{ io.Reader }

// Read implements io.Reader.
func (s skipped) Read([]byte) (int, error) {
	if _, err := io.Copy(io.Discard, s.Reader); err != nil {
		return 0, err
	}
	return 0, io.EOF
}

// An expander reads the contents of a snapshot as one stream, without knowing the sizes of their blocks.
type expander struct {
	r           *Reader
	empty, full uint64 // what is left of the current run
}

// Read implements io.Reader.
func (e *expander) Read(p []byte) (n int, err error) {
	if e.empty == 0 && e.full == 0 {
		if e.empty, err = varint.Read(e.r.r); err == io.EOF {
			return 0, err
		} else if err == nil {
			e.full, err = varint.Read(e.r.r)
		}
		if err != nil {
			return 0, readError(err)
		} else if max(e.empty, e.full) > math.MaxInt64 || e.empty+e.full == 0 {
			return 0, fmt.Errorf("%w: invalid run of %d data bytes and %d zero bytes", ErrFormat, e.full, e.empty)
		}
	}
	if e.empty > 0 {
		n = int(min(e.empty, uint64(len(p))))
		clear(p[:n])
		e.empty -= uint64(n)
		return n, nil
	}
	if n, err = io.ReadFull(e.r.r, p[:min(e.full, uint64(len(p)))]); err != nil {
		return n, readError(err)
	}
	e.full -= uint64(n)
	return n, nil
}
