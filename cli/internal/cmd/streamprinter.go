package cmd

import (
	"context"
	"crypto/sha256"
	"hash"
	"io"

	"idlemesh/ledger/record"
)

// A streamPrinter prints each byte of a stream once and in order. The stream arrives first as live chunks, which may
// be repeated or missing, and finally as a complete blob.
type streamPrinter struct {
	w    io.Writer
	n    uint64    // number of bytes of the stream printed so far
	sum  hash.Hash // hash of the bytes printed
	lost bool      // a chunk was missed, so the rest is printed from the complete blob
}

func newStreamPrinter(w io.Writer) *streamPrinter { return &streamPrinter{w: w, sum: sha256.New()} }

// take prints the part of a chunk at offset that has not been printed yet.
func (s *streamPrinter) take(offset uint64, chunk []byte) error {
	switch end := offset + uint64(len(chunk)); {
	case offset > s.n:
		s.lost = true
	case end <= s.n || end < offset:
		return nil
	}
	if s.lost {
		return nil
	}
	return s.print(chunk[s.n-offset:])
}

func (s *streamPrinter) print(b []byte) error {
	n, err := s.w.Write(b)
	s.n += uint64(n)
	s.sum.Write(b[:n])
	return err
}

// finish prints the unprinted part of b, the task's complete stored output. It returns false if b does not start with
// the bytes already printed, which happens when a retried task produces different output.
func (s *streamPrinter) finish(
	ctx context.Context, b record.Blob, read func(context.Context, record.Blob, *tail) error,
) (bool, error) {
	if b.Size == s.n && s.n == 0 {
		return true, nil
	}
	tail := &tail{printer: s, skip: s.n, sum: sha256.New()}
	if err := read(ctx, b, tail); err != nil {
		return true, err
	}
	return tail.skip == 0 && !tail.differs, nil
}

// A tail is a writer that skips the bytes that a streamPrinter has already printed. It forwards the remaining bytes
// only if the skipped ones match what was printed.
type tail struct {
	printer *streamPrinter
	skip    uint64
	sum     hash.Hash
	differs bool
}

func (t *tail) Write(b []byte) (int, error) {
	n := len(b)
	if t.skip > 0 {
		m := min(t.skip, uint64(len(b)))
		t.sum.Write(b[:m])
		t.skip -= m
		b = b[m:]
		if t.skip == 0 {
			t.differs = string(t.sum.Sum(nil)) != string(t.printer.sum.Sum(nil))
		}
	}
	if len(b) == 0 || t.differs {
		return n, nil
	}
	return n, t.printer.print(b)
}

// A lineTracker records whether the last write left a line unfinished.
type lineTracker struct {
	w    io.Writer
	open bool
}

func (l *lineTracker) Write(b []byte) (int, error) {
	if len(b) > 0 {
		l.open = b[len(b)-1] != '\n'
	}
	return l.w.Write(b)
}
