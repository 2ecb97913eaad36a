package engine

import (
	"fmt"

	"lukechampine.com/blake3"

	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/transcript"
)

// A run on the CPU backend is divided into segments, each with a fixed amount of kernel work. After each segment, a
// hash of device memory is added to the transcript. A verifier that recomputes the run can thus find the first
// segment that differs. The hashes also expose a provider that skips billed kernels whose results the module never
// reads.

const (
	// segment is the amount of kernel work between two hashes of device memory, measured in bytes read and written.
	// It corresponds to about one second of CPU time.
	segment = 10_000_000_000
	// flopPerByte is the number of FLOP that take as long as moving one byte.
	flopPerByte = 8
	// hashCost is the minimum ratio of a segment's memory traffic to the size of the device memory that is hashed
	// after the segment. Hashing one byte costs about as much as moving five, so this ratio keeps hashing below 2% of
	// the run time.
	hashCost = 250
)

// effort combines a run's kernel memory traffic and FLOP count into one measure of work, expressed in bytes moved.
func effort(s kernel.Spent) uint64 { return s.Bytes + s.FLOP/flopPerByte }

// crossesSegment reports whether a run passed a segment boundary while its total effort grew from the first value to
// the second. The third argument is the size of the run's writable buffers in bytes. The result depends only on the
// arguments, so a resumed run has the same segments.
func crossesSegment(before, after, held uint64) bool {
	every := uint64(segment)
	for every/hashCost < held {
		every *= 2
	}
	return before/every != after/every
}

// recordSegment records a hash of device memory if the run has just passed a segment boundary. The argument is the
// run's total effort before the latest kernels.
func (t *recorder) recordSegment(before uint64) error {
	after := effort(t.acc.Spent())
	if before/segment == after/segment || !t.r.gpu.onCPU() {
		return nil
	}
	all, held := t.acc.Save().Buffers, uint64(0)
	for _, b := range all {
		if b.Loaded == "" {
			held += b.Size
		}
	}
	if !crossesSegment(before, after, held) {
		return nil
	}
	e := transcript.Event{Op: transcript.State}
	if t.replay == nil || t.recomputes {
		sum, err := hashMemory(t.acc, all)
		if err != nil {
			return t.r.abort(fmt.Errorf("hash device memory: %w", err))
		}
		e.Data = sum
	}
	_, err := t.record(e, nil, after)
	return err
}

// hashMemory returns the BLAKE3 hash of the CBOR-encoded buffer list followed by the contents of the writable buffers.
func hashMemory(device Accelerator, all []kernel.HeldBuffer) ([]byte, error) {
	list, err := canonical.Marshal(all)
	if err != nil {
		return nil, err
	}
	h := blake3.New(32, nil)
	h.Write(list)
	buf := make([]byte, copyChunk)
	err = eachChunk(kernel.Held{Buffers: all}, func(b kernel.Buffer, off, n uint64) error {
		err := device.Read(b, off, buf[:n])
		h.Write(buf[:n])
		return err
	})
	return h.Sum(nil), err
}
