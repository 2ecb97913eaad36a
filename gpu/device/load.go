package device

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"idlemesh/gpu/internal/selftest"
	"idlemesh/gpu/kernel"
)

// A Load describes a load test that has passed.
type Load struct {
	Filled uint64 // bytes of device memory that were written and read back
	Rounds int    // number of times that a matmul gave the bits of its first round
}

const (
	// loadBuffer is the size in bytes of the buffers that fill the memory, and loadChunk that of a transfer.
	loadBuffer, loadChunk = 128 << 20, 8 << 20
	// loadHeadroom is the memory in bytes that a load test leaves to the matmul's result and to the driver.
	loadHeadroom = 256 << 20
	// hostLoad is the most bytes that a load test fills on a device whose memory is the host's.
	hostLoad = 512 << 20
	// A round of the load test accumulates loadRepeats matmuls. Their size doubles from minLoadSize to maxLoadSize,
	// until a round takes loadRound.
	loadRepeats, minLoadSize, maxLoadSize = 8, 32, 2048
	loadRound                             = 50 * time.Millisecond
)

// LoadTest fills the device's memory with a pattern, repeats matmuls on it for about the given duration, and reads the
// pattern back, as gpu-burn does. It returns an error if a matmul's results vary or a byte has changed. If most is not
// zero, it limits the bytes to fill.
func (d *Device) LoadTest(ctx context.Context, limit time.Duration, most uint64, progress func(Step)) (Load, error) {
	out, err := d.b.Alloc(4 * maxLoadSize * maxLoadSize)
	if err != nil {
		return Load{}, err
	}
	t := &loadTest{b: d.b, out: out, progress: progress}
	defer t.free()
	size, err := d.loadSize(most)
	if err != nil {
		return Load{}, err
	}
	count := max(1, int(size/loadBuffer))
	if err := t.fill(ctx, count); err != nil {
		return Load{}, err
	}
	rounds, err := t.burn(ctx, limit)
	if err == nil {
		err = t.verify(ctx)
	}
	return Load{Filled: uint64(count) * loadBuffer, Rounds: rounds}, err
}

// loadSize returns the bytes that a load test should fill.
func (d *Device) loadSize(most uint64) (uint64, error) {
	free, err := d.Check()
	size := d.maxQuota
	if free > 0 {
		size = min(size, free)
	}
	size -= min(size, loadHeadroom)
	if info := d.Info(); info.Simulated || info.Backend == "cpu" {
		size = min(size, hostLoad)
	}
	if most > 0 {
		size = min(size, most)
	}
	return size, err
}

type loadTest struct {
	b        Backend
	out      kernel.Buffer
	buffers  []kernel.Buffer
	progress func(Step)
}

func (t *loadTest) free() {
	for _, b := range append(t.buffers, t.out) {
		t.b.Free(b)
	}
}

// loadPattern fills p with the contents of a buffer from an offset. They are float32 values of magnitude 0.5 to 1 that
// depend on their address, so that two addresses which share a memory cell are noticed.
func loadPattern(p []byte, buffer, offset int) {
	const signAndMantissa, exponent, goldenRatio = 0x807fffff_807fffff, 0x3f000000_3f000000, 0x9e3779b97f4a7c15
	first := uint64(buffer)*loadBuffer + uint64(offset)
	for i := 0; i < len(p); i += 8 {
		x := (first + uint64(i) + 1) * goldenRatio
		binary.LittleEndian.PutUint64(p[i:], (x^x>>29)&signAndMantissa|exponent)
	}
}

// fill allocates count buffers of loadBuffer bytes, and writes the pattern that verify expects to each.
func (t *loadTest) fill(ctx context.Context, count int) error {
	chunk := make([]byte, loadChunk)
	for i := 0; i < count && ctx.Err() == nil; i++ {
		t.progress(Step{Done: i, Total: count, Name: "filling the memory"})
		b, err := t.b.Alloc(loadBuffer)
		if err != nil {
			return fmt.Errorf("only %d of the %d MiB that the device offers can be allocated: %w",
				uint64(i)*loadBuffer>>20, uint64(count)*loadBuffer>>20, err)
		}
		t.buffers = append(t.buffers, b)
		for at := 0; at < loadBuffer; at += loadChunk {
			loadPattern(chunk, i, at)
			if err := t.b.Write(b, uint64(at), chunk); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// verify reads back the buffers that fill has written, and fails at the first chunk that differs from the pattern.
func (t *loadTest) verify(ctx context.Context) error {
	got, want := make([]byte, loadChunk), make([]byte, loadChunk)
	for i := 0; i < len(t.buffers) && ctx.Err() == nil; i++ {
		t.progress(Step{Done: i, Total: len(t.buffers), Name: "reading the memory back"})
		for at := 0; at < loadBuffer; at += loadChunk {
			if err := t.b.Read(t.buffers[i], uint64(at), got); err != nil {
				return err
			}
			loadPattern(want, i, at)
			if !bytes.Equal(got, want) {
				return fmt.Errorf("the memory has changed %d MiB into the pattern: %w",
					(uint64(i)*loadBuffer+uint64(at))>>20, selftest.Compare(got, want, 0))
			}
		}
	}
	return ctx.Err()
}

// burn repeats one round until the limit has passed, and returns the number of repetitions.
func (t *loadTest) burn(ctx context.Context, limit time.Duration) (rounds int, err error) {
	var want []byte
	size := uint32(minLoadSize)
	for ; ; size *= 2 {
		began := time.Now()
		if want, err = t.round(size); err != nil {
			return 0, err
		}
		if size == maxLoadSize || time.Since(began) >= loadRound {
			break
		}
	}
	for began := time.Now(); ctx.Err() == nil && (rounds == 0 || time.Since(began) < limit); rounds++ {
		t.progress(Step{Done: int(time.Since(began).Seconds()), Total: int(limit.Seconds()), Name: "repeating matmuls"})
		got, err := t.round(size)
		if err != nil {
			return rounds, err
		}
		if !bytes.Equal(got, want) {
			return rounds, fmt.Errorf("a matmul gave other bits in round %d: %w",
				rounds+1, selftest.Compare(got, want, 0))
		}
	}
	return rounds, ctx.Err()
}

// round sums the products of matrices from buffers all over the memory, and returns the result.
func (t *loadTest) round(size uint32) ([]byte, error) {
	cmds := make([]kernel.Command, loadRepeats)
	for i := range cmds {
		in := t.buffers[i*len(t.buffers)/loadRepeats]
		cmds[i] = kernel.Command{Op: kernel.Gemm, M: size, N: size, K: 4 * size, Dst: kernel.Operand{Buffer: t.out},
			A: kernel.Operand{Buffer: in}, B: kernel.Operand{Buffer: in, Offset: loadBuffer / 2}}
		if i > 0 {
			cmds[i].Params[kernel.GemmBeta] = math.Float32bits(1)
		}
	}
	if err := t.b.Launch(nil, cmds); err != nil {
		return nil, err
	}
	result := make([]byte, 4*size*size)
	return result, t.b.Read(t.out, 0, result)
}
