package cpu

import (
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"idlemesh/gpu/kernel"
)

// TestCommandGroupMatchesSequentialExecution runs lists of single-row matmuls and Sample commands, some of which
// depend on each other. One launch must give the same results as one launch per command.
func TestCommandGroupMatchesSequentialExecution(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	const n, buffers = 200, 6
	r := rand.New(rand.NewPCG(1, 1))
	fresh := func() *Backend {
		d, r := New(0), rand.New(rand.NewPCG(2, 2))
		for range buffers {
			b, err := d.Alloc(4 * n)
			if err != nil {
				t.Fatal(err)
			}
			for i := range n {
				floats(d.bufs[b])[i] = r.Float32() - 0.5
			}
		}
		w, _ := d.Alloc(4 * n * n)
		for i := range n * n {
			floats(d.bufs[w])[i] = (r.Float32() - 0.5) / 4
		}
		return d
	}
	most := 0
	for round := range 200 {
		var cmds []kernel.Command
		for range 6 {
			of := func() kernel.Operand { return kernel.Operand{Buffer: kernel.Buffer(1 + r.IntN(buffers))} }
			c := kernel.Command{
				Op: kernel.Gemm, M: 1, N: n, K: n, Dst: of(), A: of(), B: kernel.Operand{Buffer: buffers + 1},
			}
			if c.Dst == c.A {
				continue // Validation rejects a GEMM whose Dst aliases A.
			}
			if r.IntN(2) == 0 {
				c.C = of()
			}
			if c.C == c.Dst {
				c.C = kernel.Operand{}
			}
			c.Params[7] = math.Float32bits(float32(r.IntN(2)))
			if round%2 == 1 && r.IntN(4) > 0 {
				c = kernel.Command{
					Op: kernel.Sample, M: 1, N: n, Dst: c.Dst, A: c.A,
					Params: [10]uint32{r.Uint32(), 4: math.Float32bits(1)},
				}
				c.Dst.Offset = 4 * r.Uint64N(3)
			}
			cmds = append(cmds, c)
		}
		var v commandGroup
		for rest := cmds; len(rest) > 0; rest = rest[v.count(rest):] {
			most = max(most, v.count(rest))
		}
		together, alone := fresh(), fresh()
		if err := together.Launch(nil, cmds); err != nil {
			t.Fatal(err)
		}
		for i := range cmds {
			if err := alone.Launch(nil, cmds[i:i+1]); err != nil {
				t.Fatal(err)
			}
		}
		for b := range together.bufs {
			if !slices.Equal(together.bufs[b], alone.bufs[b]) {
				t.Fatalf("buffer %d differs after %+v", b, cmds)
			}
		}
	}
	if most < 3 {
		t.Errorf("the largest command group had %d commands, want at least 3", most)
	}
}

// TestLaunchWorksAfterCommandGroupError checks that an error inside a command group does not break the next launch.
func TestLaunchWorksAfterCommandGroupError(t *testing.T) {
	const n = 200
	d := New(0)
	var b [4]kernel.Buffer
	for i, words := range []int{n, n, n, n * n} {
		b[i], _ = d.Alloc(uint64(4 * words))
		for j := range d.bufs[b[i]] {
			floats(d.bufs[b[i]])[j] = 1
		}
	}
	product := func(op kernel.Op, dst kernel.Buffer) kernel.Command {
		return kernel.Command{
			Op: op, M: 1, N: n, K: n, Dst: kernel.Operand{Buffer: dst}, A: kernel.Operand{Buffer: b[0]},
			B: kernel.Operand{Buffer: b[3]},
		}
	}
	l := &launch{pool: workerPool{running: &d.workers}}
	d.idle.New = func() any { return l }
	if err := d.Launch(nil, []kernel.Command{product(kernel.Gemm, b[1]), product(0, b[2])}); err == nil {
		t.Error("Launch with Op 0 succeeded, want an error")
	}
	if err := d.Launch(nil, []kernel.Command{product(kernel.Gemm, b[1])}); err != nil || floats(d.bufs[b[1]])[0] != n {
		t.Errorf("the next launch: %v, %v", floats(d.bufs[b[1]])[0], err)
	}
}

// TestConvolutionsInOneLaunch runs two independent single-image convolutions in one launch, like parallel branches of
// a network.
func TestConvolutionsInOneLaunch(t *testing.T) {
	const n, side, one = 256, 4, 1 | 1<<16
	for _, flags := range []uint16{0, kernel.FlagReLU} {
		d := New(0)
		ones := func(words int) kernel.Operand {
			b, _ := d.Alloc(uint64(4 * words))
			for i := range words {
				floats(d.bufs[b])[i] = 1
			}
			return kernel.Operand{Buffer: b}
		}
		cmds := make([]kernel.Command, 2)
		for i := range cmds {
			cmds[i] = kernel.Command{Op: kernel.Conv2D, Flags: flags, M: 1, N: n, K: n, Dst: ones(n * side * side),
				A: ones(n * side * side), B: ones(n * n),
				Params: [10]uint32{side, side, side, side, one, one}}
			if _, err := kernel.Check(&cmds[i], func(b kernel.Buffer) uint64 {
				return uint64(4 * len(d.bufs[b]))
			}); err != nil {
				t.Fatal(err)
			}
		}
		if err := d.Launch(nil, cmds); err != nil {
			t.Fatal(err)
		}
		for _, c := range cmds {
			if v := floats(d.bufs[c.Dst.Buffer]); slices.Min(v) != n || slices.Max(v) != n {
				t.Errorf("flags %d: sums from %v to %v, want %d", flags, slices.Min(v), slices.Max(v), n)
			}
		}
	}
}
