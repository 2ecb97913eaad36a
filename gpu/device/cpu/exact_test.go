package cpu

import (
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

func TestResultIsIndependentOfThreadCount(t *testing.T) {
	a, b := inexact(3, 150*400), inexact(4, 400*170)
	want := multiply(t, 150, 170, 400, 0, a, b)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	for _, threads := range []int{1, 2, 5} {
		runtime.GOMAXPROCS(threads)
		if got := multiply(t, 150, 170, 400, 0, a, b); !slices.Equal(got, want) {
			t.Errorf("%d threads change the result", threads)
		}
	}
}

// inexact returns random values of widely varying magnitude, so that additions incur rounding errors.
func inexact(seed uint64, n int) []float32 {
	r := rand.New(rand.NewPCG(seed, 9))
	v := make([]float32, n)
	for i := range v {
		v[i] = float32(math.Ldexp(r.NormFloat64(), r.IntN(12)))
	}
	return v
}

func multiply(t *testing.T, m, n, k int, flags uint16, a, b []float32) []float32 {
	t.Helper()
	d := New(0)
	c := kernel.Command{Op: kernel.Gemm, Flags: flags, M: uint32(m), N: uint32(n), K: uint32(k)}
	for i, o := range []*kernel.Operand{&c.Dst, &c.A, &c.B} {
		o.Buffer, _ = d.Alloc(uint64(4 * []int{m * n, m * k, k * n}[i]))
	}
	copy(floats(d.bufs[c.A.Buffer]), a)
	copy(floats(d.bufs[c.B.Buffer]), b)
	if err := d.Launch(nil, []kernel.Command{c}); err != nil {
		t.Fatal(err)
	}
	return floats(d.bufs[c.Dst.Buffer])
}

func TestStopEndsALaunch(t *testing.T) {
	d := New(0)
	h, _ := d.Alloc(1 << 20)
	stop := make(chan struct{})
	close(stop)
	c := kernel.Command{Op: kernel.Fill, M: 1, N: 1 << 18, Dst: kernel.Operand{Buffer: h}, Params: [10]uint32{1}}
	if err := d.Launch(stop, []kernel.Command{c}); err != ErrStopped {
		t.Errorf("Launch = %v, want ErrStopped", err)
	}
	if d.bufs[h][0] != 0 {
		t.Error("a stopped launch still ran")
	}
}

func TestFreedMemoryIsZero(t *testing.T) {
	d := New(1 << 20)
	var kept [][]uint32
	fill := func() kernel.Buffer {
		h, err := d.Alloc(4096)
		if err != nil {
			t.Fatal(err)
		}
		words := d.bufs[h]
		for i := range words {
			words[i] = 7
		}
		kept = append(kept, words)
		return h
	}
	d.Free(fill())
	fill()
	d.Close()
	for i, words := range kept {
		if slices.ContainsFunc(words, func(w uint32) bool { return w != 0 }) {
			t.Errorf("buffer %d was not zeroed", i)
		}
	}
	if _, err := d.Alloc(1 << 20); err != nil {
		t.Errorf("freed memory is still counted: %v", err)
	}
}

// TestGiantWindows runs commands that have a huge window or stride but a low metered cost. They must finish quickly,
// so that a guest cannot use much more time than it is billed for.
func TestGiantWindows(t *testing.T) {
	const most = 1<<16 - 1
	d := New(0)
	h, _ := d.Alloc(4096)
	g, _ := d.Alloc(4096)
	wide, _ := d.Alloc(1 << 26)
	at := func(b kernel.Buffer) kernel.Operand { return kernel.Operand{Buffer: b} }
	for name, c := range map[string]kernel.Command{
		"pool": {Op: kernel.Pool2D, M: 1, Dst: at(h), A: at(g),
			Params: [10]uint32{4, 4, 8, 8, most | most<<16, 1 | 1<<16, (most - 1) | (most-1)<<16, 0, kernel.ReduceMax}},
		"dilated pool": {Op: kernel.Pool2D, M: 1, Dst: at(h), A: at(g),
			Params: [10]uint32{4, 4, 8, 8, most | most<<16, 1 | 1<<16, 9 | 9<<16, most | most<<16, kernel.ReduceMean}},
		"stride": {Op: kernel.Conv2DBackData, M: 1, N: 1000, K: 1, Dst: at(wide), A: at(h), B: at(g),
			Params: [10]uint32{4000, 4000, 1, 1, 1 | 1<<16, most | most<<16}},
	} {
		t.Run(name, func(t *testing.T) {
			if err := d.Launch(nil, []kernel.Command{c}); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestRadixArgsort(t *testing.T) {
	a := numbers(rand.New(rand.NewPCG(1, 2)), 20000, true)
	a = append(append(a, a[:500]...), float32(math.Inf(-1)))
	want := make([]int32, len(a))
	for i := range want {
		want[i] = int32(i)
	}
	slices.SortFunc(want, func(x, y int32) int { return rank(a, x, y) })
	if !slices.Equal(radixArgsort(a, make([]uint32, 4*len(a))), want) {
		t.Error("radixArgsort differs from sorting by rank")
	}
}

// TestAttentionBundlingIsExact checks that computing attention for several queries together gives the same bits as
// the one-query-at-a-time definition in kernel.Specs.
func TestAttentionBundlingIsExact(t *testing.T) {
	const m, heads, dim, kv, pos = 30, 6, 20, 2, 750
	r := rand.New(rand.NewPCG(3, 4))
	in := [4][]float32{}
	for i, n := range []int{m * heads, m * heads, (pos + m) * kv, (pos + m) * kv} {
		for range n * dim {
			in[i] = append(in[i], float32(r.NormFloat64()))
		}
	}
	for _, window := range []int{400, pos + m} {
		c := kernel.Command{Op: kernel.Attention, Flags: kernel.Causal, M: m, N: heads, K: dim, L: kv,
			C:      kernel.Operand{Buffer: 4},
			Params: [10]uint32{pos, pos + m, math.Float32bits(0.3), uint32(window)}}
		got := compute(t, c, in, vnni)
		for q := range m * heads {
			end := pos + q/heads + 1
			e, want := make([]float32, min(end, window)), make([]float32, dim)
			at := ((end-len(e))*kv + q%heads/(heads/kv)) * dim
			scores(e, in[1][q*dim:][:dim], in[2][at:], kv*dim, 0.3)
			sum := exponentials(e)
			weightedSum(want, e, in[3][at:], kv*dim)
			divide(want, sum)
			if !slices.Equal(frow(got, q, dim), want) {
				t.Fatalf("window %d: query %d differs from the reference", window, q)
			}
		}
	}
}
