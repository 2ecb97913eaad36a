// Package benchmark measures the speed of a device, stores the signed result, and decides whether a stored one still
// describes the device.
//
// Files are replaced atomically, so all functions are safe for concurrent use.
package benchmark

import (
	"context"
	"crypto"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/fxamacker/cbor/v2"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/sandbox"
	"idlemesh/sandbox/frame"
)

const (
	// ttl is how long a benchmark stays valid. Performance drifts as hardware ages and drivers change.
	ttl = 30 * 24 * time.Hour
	// MaxSize limits the size of a benchmark's file, in bytes.
	MaxSize = 64 << 10
)

// Measure benchmarks a device in one of its workers, and signs the result.
func Measure(
	ctx context.Context, d *sandbox.Device, key crypto.Signer, limit time.Duration, report func(frame.Measured),
) (record.Signed[record.Bench], error) {
	begin := time.Now()
	hello, result, err := d.Measure(ctx, limit, report)
	if err != nil {
		return record.Signed[record.Bench]{}, err
	}
	var info kernel.Info
	var m kernel.Measured
	if err := errors.Join(cbor.Unmarshal(hello.Device, &info), cbor.Unmarshal(result, &m)); err != nil {
		return record.Signed[record.Bench]{}, fmt.Errorf("measure: %w", err)
	}
	return record.Sign(key, record.Bench{Model: info.Model, Backend: info.Backend, Hardware: hello.Hardware,
		FLOPS: m.FLOPS, Bandwidth: m.Bandwidth,
		Tokens: m.Tokens, Write: m.Write, Read: m.Read, At: record.At(begin), Took: record.Span(time.Since(begin))})
}

// Store writes b to a file, where running and future providers pick it up. If the file holds a benchmark of other
// hardware, that one is kept in a file beside it, where its device still finds it.
func Store(path string, b record.Signed[record.Bench]) error {
	raw, _ := read(path) // A missing or unreadable benchmark is simply replaced.
	if old, err := record.Open[record.Bench](raw); err == nil && old.Value.Hardware != b.Value.Hardware {
		if err := atomicfile.WriteFile(Displaced(path, old.Value.Hardware), raw); err != nil {
			return err
		}
	}
	return atomicfile.WriteFile(path, b.Raw())
}

// Displaced returns the file that keeps a benchmark of the given hardware once another has replaced it at path.
func Displaced(path, hardware string) string {
	if path == "" {
		return ""
	}
	return fmt.Sprintf("%s.%.8x", path, sha256.Sum256([]byte(hardware)))
}

// read returns a benchmark file's bytes, unless it exceeds MaxSize. An empty path counts as a missing file.
func read(path string) ([]byte, error) {
	if path == "" {
		return nil, fs.ErrNotExist
	}
	info, err := os.Stat(path)
	if err == nil && info.Size() > MaxSize {
		err = fmt.Errorf("%d bytes", info.Size())
	}
	if err != nil {
		return nil, err
	}
	return os.ReadFile(path)
}

// A Subject is the node and the device that a benchmark must describe.
type Subject struct {
	Node                     record.NodeID
	Model, Backend, Hardware string
	// TurnedOff is when one of the device's kernels was last turned off, or zero.
	TurnedOff time.Time
}

// IsOutdated reports whether a benchmark has ended before one of the device's kernels was turned off.
func (s Subject) IsOutdated(b record.Bench) bool {
	return !s.TurnedOff.IsZero() && b.At+b.Took < record.At(s.TurnedOff)
}

// Load returns the newest valid benchmark in the device's own file and in some that it shares with others. If there is
// none, the error is that of its own file.
func (s Subject) Load(now record.Millis, own string, shared ...string) (record.Signed[record.Bench], error) {
	newest, err := s.loadFile(now, own)
	for _, path := range shared {
		if b, e := s.loadFile(now, path); e == nil && (err != nil || b.Value.At > newest.Value.At) {
			newest, err = b, nil
		}
	}
	return newest, err
}

// loadFile reads the benchmark at path. It returns an error unless the benchmark is recent, and describes this node,
// its hardware and its current kernels.
func (s Subject) loadFile(now record.Millis, path string) (b record.Signed[record.Bench], err error) {
	raw, err := read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return b, errors.New("the device has not been benchmarked yet")
	}
	if err == nil {
		b, err = record.Open[record.Bench](raw)
	}
	age := now - b.Value.At
	switch {
	case err != nil:
		return b, fmt.Errorf("cannot read the stored benchmark: %w", err)
	case b.By() != s.Node:
		return b, errors.New("the stored benchmark belongs to another node")
	case b.Value.Model != s.Model || b.Value.Backend != s.Backend || b.Value.Hardware != s.Hardware:
		return b, errors.New("the stored benchmark is for different hardware")
	case s.IsOutdated(b.Value):
		return b, errors.New("a fast kernel has been turned off since the stored benchmark")
	case age > record.Span(ttl) || age < -record.Span(time.Hour):
		return b, errors.New("the stored benchmark is too old, or is dated in the future")
	}
	return b, nil
}
