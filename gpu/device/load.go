package device

import (
	"bytes"
	"cmp"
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
	// loadShift is the distance in bytes between the places in the pattern at which two successive buffers start.
	loadShift = 256
	// loadRow is the number of differences that the device sums for the host.
	loadRow = 4096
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
//
// The host writes only the first buffer. The device copies the others from it and compares them with it, because
// transfers of all memory would take minutes on a large GPU.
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
// depend on the buffer and the offset, so that two addresses which share a memory cell are noticed.
func loadPattern(p []byte, buffer, offset int) {
	const signAndMantissa, exponent, goldenRatio = 0x807fffff_807fffff, 0x3f000000_3f000000, 0x9e3779b97f4a7c15
	first := uint64(buffer)*loadShift + uint64(offset)
	for i := 0; i < len(p); i += 8 {
		x := (first + uint64(i) + 1) * goldenRatio
		binary.LittleEndian.PutUint64(p[i:], (x^x>>29)&signAndMantissa|exponent)
	}
}

// fill allocates count buffers of loadBuffer bytes, and gives each its pattern. The first is longer than that, so that
// it contains the patterns of all.
func (t *loadTest) fill(ctx context.Context, count int) error {
	for i := 0; i < count && ctx.Err() == nil; i++ {
		t.progress(Step{Done: i, Total: count, Name: "filling the memory"})
		size := loadBuffer
		if i == 0 {
			size += (count - 1) * loadShift
		}
		b, err := t.b.Alloc(uint64(size))
		if err != nil {
			return fmt.Errorf("only %d of the %d MiB that the device offers can be allocated: %w",
				uint64(i)*loadBuffer>>20, uint64(count)*loadBuffer>>20, err)
		}
		t.buffers = append(t.buffers, b)
		if i == 0 {
			err = t.writePattern(size)
		} else {
			err = t.b.Launch(nil, []kernel.Command{{
				Op: kernel.Copy, M: loadBuffer / (4 * loadRow), N: loadRow, Dst: operand(b, 0), A: t.source(i, 0),
			}})
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// writePattern transfers the first buffer's pattern.
func (t *loadTest) writePattern(size int) error {
	chunk := make([]byte, loadChunk)
	for at := 0; at < size; at += loadChunk {
		part := chunk[:min(loadChunk, size-at)]
		loadPattern(part, 0, at)
		if err := t.b.Write(t.buffers[0], uint64(at), part); err != nil {
			return err
		}
	}
	return nil
}

// source returns the place in the first buffer that has the pattern of another buffer from an offset.
func (t *loadTest) source(buffer, offset int) kernel.Operand {
	return operand(t.buffers[0], uint64(buffer*loadShift+offset))
}

// verify fails at the first buffer that differs from its pattern. The host reads the first and the last buffer itself,
// so that a device whose kernels write nothing cannot pass.
func (t *loadTest) verify(ctx context.Context) error {
	for i := 0; i < len(t.buffers) && ctx.Err() == nil; i++ {
		t.progress(Step{Done: i, Total: len(t.buffers), Name: "comparing the memory"})
		compare := t.compareOnDevice
		if i == 0 || i == len(t.buffers)-1 {
			compare = t.compareOnHost
		}
		if err := compare(i); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// compareOnHost reads a buffer back, and fails at the first chunk that differs from the pattern.
func (t *loadTest) compareOnHost(buffer int) error {
	got, want := make([]byte, loadChunk), make([]byte, loadChunk)
	for at := 0; at < loadBuffer; at += loadChunk {
		if err := t.b.Read(t.buffers[buffer], uint64(at), got); err != nil {
			return err
		}
		loadPattern(want, buffer, at)
		if !bytes.Equal(got, want) {
			return fmt.Errorf("the memory has changed %d MiB into the pattern: %w",
				(uint64(buffer)*loadBuffer+uint64(at))>>20, selftest.Compare(got, want, 0))
		}
	}
	return nil
}

// compareOnDevice has the device sum the squared differences between a buffer and its source. The least that a changed
// bit can add is 2⁻⁴⁸, which float32 holds.
func (t *loadTest) compareOnDevice(buffer int) error {
	const words, rows = loadChunk / 4, loadChunk / 4 / loadRow
	differences := operand(t.out, 0)
	subtract := kernel.Command{Op: kernel.Binary, M: 1, N: 1, K: 1, L: words, Dst: differences, Params: [10]uint32{
		kernel.BinaryFunction: kernel.Minus, kernel.BinaryLastStrideA: 1, kernel.BinaryLastStrideB: 1,
	}}
	sum := kernel.Command{
		Op: kernel.Reduce, M: rows, N: loadRow, K: 1, A: differences,
		Params: [10]uint32{kernel.ReduceFunction: kernel.ReduceSquares},
	}
	var cmds []kernel.Command
	var sumBytes uint64
	for at := 0; at < loadBuffer; at += loadChunk {
		subtract.A = operand(t.buffers[buffer], uint64(at))
		subtract.B = t.source(buffer, at)
		sum.Dst = operand(t.out, loadChunk+sumBytes)
		cmds = append(cmds, subtract, sum)
		sumBytes += 4 * rows
	}
	if err := t.b.Launch(nil, cmds); err != nil {
		return err
	}
	sums := make([]byte, sumBytes)
	if err := t.b.Read(t.out, loadChunk, sums); err != nil || bytes.Count(sums, []byte{0}) == len(sums) {
		return err
	}
	return cmp.Or(t.compareOnHost(buffer), fmt.Errorf(
		"the device finds a change in the %d MiB from %d MiB into the pattern, and the host finds none there",
		loadBuffer>>20, uint64(buffer)*loadBuffer>>20))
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
