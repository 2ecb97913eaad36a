// Package challenge implements seeded tests of a device's speed and memory whose answers a CPU can verify cheaply.
//
// The device multiplies rows of random integers by one random matrix, and reduces each row of the product to a digest.
// The integers are small enough that binary32 sums are exact in any order. The prover commits to the digests with a
// Merkle root, and only then learns which ones it must open. The verifier recomputes those rows alone.
//
// In a speed test, a digest is the row's maximum, which has no linear shortcut. In a memory test, the device keeps the
// rows after a ReLU, and a digest is a row's dot product with a vector that is revealed later. Reading a row takes 16
// KiB of memory traffic, and recomputing it takes 8.4 million operations.
//
// The package opens no device and reads no clock. A Prover is not safe for concurrent use.
package challenge

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"golang.org/x/mod/sumdb/tlog"
)

const (
	depth = 1024 // terms of each sum; 128·128·depth is 2^24, the limit of exact integers in binary32
	width = 4096 // columns of the product

	// RowFLOP is the number of operations that one row of the product takes.
	RowFLOP = 2 * depth * width
	// RowBytes is the memory that one row of the product takes.
	RowBytes = 4 * width
	// RowStep is the number of digests in one leaf of the Merkle tree. Spec.Rows is a multiple of it.
	RowStep = 256
	// MaxRows is the largest Spec.Rows, which fills 256 GiB.
	MaxRows = 1 << 24
	// Samples is the number of rows that a verifier opens. A prover that skips half of the rows passes with a
	// probability of 2^-24.
	Samples = 24
	// Overhead bounds the device memory that a test needs besides the rows that it keeps and their digests, in bytes.
	Overhead = 128 << 20

	// rowCounter is the Philox counter of the first row. Lower counters generate the matrix or the vector.
	rowCounter = 1 << 40
)

// A Spec is the size and kind of a test.
type Spec struct {
	Rows uint32 `cbor:"1,keyasint"`
	Keep bool   `cbor:"2,keyasint,omitempty"` // the test is of memory, so the device keeps every row
}

// Validate returns an error if the number of rows is invalid.
func (s Spec) Validate() error {
	if s.Rows == 0 || s.Rows > MaxRows || s.Rows%RowStep != 0 {
		return fmt.Errorf("a challenge of %d rows: want a multiple of %d up to %d", s.Rows, RowStep, MaxRows)
	}
	return nil
}

// Bytes returns the device memory that the test needs.
func (s Spec) Bytes() uint64 {
	if s.Keep {
		return Overhead + uint64(s.Rows)*(RowBytes+4)
	}
	return Overhead + uint64(s.Rows)*4
}

// RowsWithin returns the most rows that a memory test can keep in the given number of bytes.
func RowsWithin(bytes uint64) uint32 {
	return uint32(min((bytes-min(bytes, Overhead))/(RowBytes+4), MaxRows)) / RowStep * RowStep
}

// A Phase is one step of a test. A speed test omits Scan.
type Phase uint8

// Phases, in their order.
const (
	Compute Phase = iota + 1 // multiply the rows that Step.Seed generates
	Scan                     // multiply the kept rows by the vector that Step.Seed generates
	Open                     // reveal the digests of Step.Rows
)

// A Step is one request of the verifier.
type Step struct {
	Phase Phase    `cbor:"1,keyasint"`
	Seed  uint64   `cbor:"2,keyasint,omitempty"`
	Rows  []uint32 `cbor:"3,keyasint,omitempty"`
}

// An Answer is the prover's reply to a Step.
type Answer struct {
	Root     [32]byte  `cbor:"1,keyasint,omitzero"`  // commitment to the digests, from the last step before Open
	Openings []Opening `cbor:"2,keyasint,omitempty"` // one for each of Step.Rows
}

// An Opening is the leaf that holds a row's digest, with its RFC 6962 inclusion path.
type Opening struct {
	Leaf []byte     `cbor:"1,keyasint"` // RowStep little-endian binary32 values
	Path [][32]byte `cbor:"2,keyasint"`
}

// A Transcript holds everything that the verifier sent and received in one test.
type Transcript struct {
	Spec
	ComputeSeed, ScanSeed uint64
	Root                  [32]byte
	Opened                []uint32 // rows that the verifier drew after it had the root
	Openings              []Opening
}

// ErrWrong is wrapped by the error for an answer that no working device gives.
var ErrWrong = errors.New("wrong answer")

// Verify recomputes the opened rows and compares them with the commitment.
func (t Transcript) Verify() error {
	if len(t.Openings) != len(t.Opened) {
		return fmt.Errorf("%w: got %d openings, want %d", ErrWrong, len(t.Openings), len(t.Opened))
	}
	matrix, vector := integers(t.ComputeSeed, 0, depth*width), integers(t.ScanSeed, 0, width)
	for i, row := range t.Opened {
		digest, err := t.Openings[i].digest(t.Root, t.Rows, row)
		if err != nil {
			return fmt.Errorf("%w: row %d: %w", ErrWrong, row, err)
		}
		product := productRow(t.ComputeSeed, row, matrix)
		want, tolerance := rowMaximum(product), 0.0
		if t.Keep {
			want, tolerance = rectifiedDot(product, vector)
		}
		if !(math.Abs(float64(digest)-want) <= tolerance) { // The negation also rejects NaN.
			return fmt.Errorf("%w: row %d has the digest %g, want %g", ErrWrong, row, digest, want)
		}
	}
	return nil
}

// digest returns a row's digest if the opening is in the tree with the given root.
func (o Opening) digest(root [32]byte, rows, row uint32) (float32, error) {
	if len(o.Leaf) != 4*RowStep {
		return 0, fmt.Errorf("the leaf has %d bytes", len(o.Leaf))
	}
	path := make(tlog.RecordProof, len(o.Path))
	for i, h := range o.Path {
		path[i] = h
	}
	err := tlog.CheckRecord(path, int64(rows/RowStep), root, int64(row/RowStep), tlog.RecordHash(o.Leaf))
	return math.Float32frombits(binary.LittleEndian.Uint32(o.Leaf[4*(row%RowStep):])), err
}
