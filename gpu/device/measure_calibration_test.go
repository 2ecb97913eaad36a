package device

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/gpu/kernel"
)

// The simulated device has a slow setup and a fixed cost for each run, and two runs in a row are interrupted.
func TestInterruptionDoesNotLowerTheMeasuredSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		measure := func(interrupted int) uint64 {
			runs := 0
			rate, err := new(bench).run(t.Context(), benchmark{
				setup: func() error { time.Sleep(200 * time.Millisecond); return nil },
				runOnce: func(part uint32) (uint64, error) {
					if runs++; runs == interrupted || runs == interrupted+1 {
						time.Sleep(10 * time.Millisecond)
					}
					time.Sleep(time.Millisecond + 50*time.Millisecond/time.Duration(part))
					return 1 << 30 / uint64(part), nil
				},
			}, 200*time.Millisecond)
			if err != nil {
				t.Fatal(err)
			}
			return rate
		}
		for run, want := 1, measure(-1); run < 12; run++ {
			if got := measure(run); got != want {
				t.Errorf("an interruption of run %d gives %d, want %d", run, got, want)
			}
		}
	})
}

// The simulated GPU has a fixed cost for each launch, and its events leave out the host's time.
func TestWorkloadGrowsUntilItFillsAGPU(t *testing.T) {
	const speed, launch, host = 1e12, 50 * time.Microsecond, time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		for spare, want := range map[uint64]uint64{0: 1e7, 1e8: 8e7, 1e12: 512e7} {
			x, size := &bench{spare: spare}, uint64(1e7)
			rate, err := x.run(t.Context(), benchmark{
				runOnce: func(part uint32) (uint64, error) {
					work := size / uint64(part)
					x.busy = launch + time.Duration(work*1e9/speed)
					time.Sleep(host + x.busy)
					return work, nil
				},
				grow: func() (bool, error) {
					if 2*size > spare {
						return false, nil
					}
					size *= 2
					return true, nil
				},
			}, 100*time.Millisecond)
			if err != nil || size != want || size > 1e9 && rate < 0.98*speed {
				t.Errorf("%d spare bytes give the size %d and the rate %d, %v; want the size %d", spare, size, rate, err, want)
			}
		}
	})
}

// A steadyGPU has much memory, computes nothing, and takes a millisecond for each list. It records the most rows of
// each kernel's square or plain commands.
type steadyGPU struct {
	noopBackend
	rows map[kernel.Op]uint32
}

func (*steadyGPU) Info() kernel.Info { return kernel.Info{Backend: "cuda", VRAM: 128 << 30} }

func (b *steadyGPU) Launch(_ <-chan struct{}, cmds []kernel.Command) error {
	if c := cmds[0]; c.K == 0 || c.K == c.N {
		b.rows[c.Op] = max(b.rows[c.Op], c.M)
	}
	time.Sleep(time.Millisecond)
	return nil
}

func TestLargestBenchmarksAreValidLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 200 * time.Millisecond
		b := &steadyGPU{rows: map[kernel.Op]uint32{}}
		d := New(b, 0)
		_, err := d.Measure(t.Context(), limit, nil)
		if err := errors.Join(err, d.Compare(t.Context(), new(kernel.Report), limit, nil)); err != nil {
			t.Fatal(err)
		}
		if side, copied := b.rows[kernel.GemmHalf], b.rows[kernel.Copy]; side != maxGEMMSide ||
			4*columns*uint64(copied) != maxStream {
			t.Errorf("the largest product has %d rows, and the largest copy %d", side, copied)
		}
	})
}

func TestBenchmarkOperandFitsOneOpenCLObject(t *testing.T) {
	for vram, limit := range map[uint64]uint64{3 << 30: 768 << 20, 6 << 30: 1 << 30, 48 << 30: 1 << 30} {
		x := &bench{vram: vram, spare: vram / 2, rows: minStream / (4 * columns)}
		grow := x.growRows(1, func() error { return nil })
		for hasGrown := true; hasGrown; {
			hasGrown, _ = grow()
		}
		if size := 4 * columns * uint64(x.rows); size > limit || size <= limit/2 {
			t.Errorf("with %d MiB the matrix grows to %d MiB, want up to %d", vram>>20, size>>20, limit>>20)
		}
	}
}

// A crowdedGPU refuses buffers above the benchmarks' initial size, although it reports much free memory.
type crowdedGPU struct{ steadyGPU }

func (b *crowdedGPU) Alloc(size uint64) (kernel.Buffer, error) {
	if size > minStream {
		return 0, errors.New("out of device memory")
	}
	return b.steadyGPU.Alloc(size)
}

func TestBenchmarkKeepsItsSizeIfItCannotGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 200 * time.Millisecond
		d := New(&crowdedGPU{steadyGPU{rows: map[kernel.Op]uint32{}}}, 0)
		m, err := d.Measure(t.Context(), limit, nil)
		if err := errors.Join(err, d.Compare(t.Context(), new(kernel.Report), limit, nil)); err != nil {
			t.Fatal(err)
		}
		if want := uint64(minStream * time.Second / time.Millisecond); m.Bandwidth != want {
			t.Errorf("the bandwidth is %d, want %d", m.Bandwidth, want)
		}
	})
}
