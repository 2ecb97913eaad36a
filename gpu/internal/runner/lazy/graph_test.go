package lazy

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"idlemesh/gpu/internal/runner/abort"
	"idlemesh/gpu/internal/runner/machine"
	"idlemesh/gpu/kernel"
	"idlemesh/sandbox/guest"
)

// A countingDevice records what a graph asks of the native device.
type countingDevice struct {
	guest.Device
	commands       []kernel.Op
	buffers, lists int
	dry            bool // commands are not run
}

func (d *countingDevice) Alloc(size uint64) (kernel.Buffer, error) {
	d.buffers++
	return d.Device.Alloc(size)
}

func (d *countingDevice) FromInput(path string, offset, size uint64) (kernel.Buffer, error) {
	d.buffers++
	return d.Device.FromInput(path, offset, size)
}

func (d *countingDevice) Free(b kernel.Buffer) {
	d.buffers--
	d.Device.Free(b)
}

func (d *countingDevice) Submit(list []kernel.Command) (kernel.Event, error) {
	d.lists++
	for _, c := range list {
		d.commands = append(d.commands, c.Op)
	}
	if d.dry {
		checker := kernel.Checker{Size: func(kernel.Buffer) uint64 { return 1 << 40 }}
		_, _, err := checker.List(list, kernel.Reference{})
		return 0, err
	}
	return d.Device.Submit(list)
}

func newGraph(t *testing.T) (*Graph, *countingDevice) {
	d := &countingDevice{}
	g := New(d, machine.Target{})
	t.Cleanup(g.machine.Close)
	return g, d
}

func upload(g *Graph, elements []float32, shape ...int) *Tensor {
	t := g.Empty(kernel.F32, shape...)
	data, _ := binary.Append(nil, binary.LittleEndian, elements)
	t.Write(0, data)
	return t
}

// read returns the first n elements.
func read(t *Tensor, n int) []float32 {
	data, elements := make([]byte, 4*n), make([]float32, n)
	t.Read(0, data)
	binary.Decode(data, binary.LittleEndian, elements)
	return elements
}

func first(t *Tensor) float32 { return read(t, 1)[0] }

func (t *Tensor) with(f kernel.Function, x float32) *Tensor {
	return t.Combine(f, t.graph.Float(kernel.F32, float64(x)))
}

func (t *Tensor) scale(x float32) *Tensor { return t.with(kernel.Times, x) }

func (t *Tensor) sub(u *Tensor) *Tensor { return t.Combine(kernel.Minus, u) }

func (t *Tensor) mul(u *Tensor) *Tensor { return t.Combine(kernel.Times, u) }

// large is a length at which a tensor has a buffer to itself.
const large = 1 << 20

func TestChainIsOneCommandInPlace(t *testing.T) {
	g, d := newGraph(t)
	x := g.Random(kernel.Uniform, 1, 0, []int{large})
	x.Apply(kernel.Exp) // Nothing reads this result.
	x.scale(2).with(kernel.Plus, 1).Apply(kernel.Sqrt).mul(x).Eval()
	if want := []kernel.Op{kernel.Random, kernel.ArrayMap}; !slices.Equal(d.commands, want) || d.buffers != 1 {
		t.Errorf("the commands are %v in %d buffers, want %v in one", d.commands, d.buffers, want)
	}
}

func TestSmallExpressionsAreComputedInTheirPlaceWithoutACollection(t *testing.T) {
	g, d := newGraph(t)
	x := upload(g, []float32{1, 2, 3, 4}, 2, 2)
	a, b := x.SliceAs([]int{2}, 0, Stride{0, 1, 1}), x.SliceAs([]int{2}, 0, Stride{1, 1, 1})
	have := read(Stack(b.sub(a).scale(10), a.mul(b).with(kernel.Modulo, 2)), 4)
	if want := []float32{20, 20, 1, 0}; !slices.Equal(have, want) {
		t.Errorf("the result is %v, want %v", have, want)
	}
	if want := []kernel.Op{kernel.ArrayMap, kernel.ArrayMap}; !slices.Equal(d.commands, want) {
		t.Errorf("the commands are %v, want %v", d.commands, want)
	}
}

func TestNestedConcatenationsCopyEachPartOnce(t *testing.T) {
	g, d := newGraph(t)
	x := g.Random(kernel.Uniform, 1, 0, []int{1024, 1024})
	row := x.Range(0, 0, 1).Reshape(1024)
	blocks := Concat(1, Concat(0, x, x.scale(2)), Concat(0, Stack(row, row.scale(3)), x, x.Range(0, 2, 1024)))
	if have := read(blocks, 4096); have[1024] != have[0] || have[3072] != 3*have[0] {
		t.Errorf("the rows begin with %v, %v and %v", have[0], have[1024], have[3072])
	}
	if parts := 6; len(d.commands) != 2+parts { // One command draws x, and one detaches the row.
		t.Errorf("the commands are %v", d.commands)
	}
}

func TestTemporariesThatTheProgramKeepsAreComputedOnlyOnceMore(t *testing.T) {
	const n = 3 * maxPendingNodes
	g, d := newGraph(t)
	steps := []*Tensor{upload(g, []float32{0}, 1)}
	for i := range n {
		steps = append(steps, steps[i].with(kernel.Plus, 1))
	}
	for i, step := range slices.Backward(steps) {
		if have := first(step); have != float32(i) {
			t.Fatalf("step %d has the value %v", i, have)
		}
	}
	if len(d.commands) > 2*n {
		t.Errorf("%d operations took %d commands", n, len(d.commands))
	}
}

// oscillate runs a loop on small tensors, and returns the position after every so many steps.
func oscillate(g *Graph, steps, interval int) (kept []*Tensor) {
	x, v := upload(g, []float32{1}, 1), upload(g, []float32{0}, 1)
	for i := 1; i <= steps; i++ {
		v = v.sub(x.scale(0.01))
		x = x.add(v.scale(0.01))
		if i%interval == 0 {
			kept = append(kept, x)
		}
	}
	return kept
}

func TestSpeculationChangesNoResultAndPausesForALoopThatKeepsItsSteps(t *testing.T) {
	const steps = 8 * maxPendingNodes
	for _, interval := range []int{steps, 1000, 100} {
		g, d := newGraph(t)
		kept := oscillate(g, steps, interval)
		if pauses, want := g.speculation.held >= maxHeldRuns, interval < steps; pauses != want {
			t.Errorf("interval %d: %d runs are held", interval, g.speculation.held)
		}
		have := read(Stack(kept...), len(kept))
		x, v := float32(1), float32(0)
		for i := 1; i <= steps; i++ {
			v -= float32(x * 0.01)
			x += float32(v * 0.01)
			if i%interval == 0 && have[i/interval-1] != x {
				t.Fatalf("interval %d: step %d gives %v, want %v", interval, i, have[i/interval-1], x)
			}
		}
		if len(d.commands) > 3*steps {
			t.Errorf("interval %d: %d steps of two commands took %d", interval, steps, len(d.commands))
		}
	}
}

func TestReachableViewKeepsItsElements(t *testing.T) {
	g, _ := newGraph(t)
	x := upload(g, slices.Repeat([]float32{3}, large), large)
	view := x.Range(0, 0, large/2)
	polynomial := x
	for range 8 { // This needs several commands.
		polynomial = polynomial.mul(x).with(kernel.Plus, 1)
	}
	changed := x.Replace([]Stride{{0, 1, 1}}, g.Float(kernel.F32, 7, 1))
	have := []float32{first(polynomial), first(changed), first(view)}
	if want := []float32{22963, 7, 3}; !slices.Equal(have, want) {
		t.Errorf("the results start with %v, want %v", have, want)
	}
}

func TestLoopsHaveFlatMemory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "zeros")
	if err := os.WriteFile(path, make([]byte, 4*large), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		next                func(g *Graph, x *Tensor) *Tensor
		iterations, buffers int
	}{
		"deferred": {func(_ *Graph, x *Tensor) *Tensor { return x.sub(x.Reduce(kernel.Most, 0, kernel.F32)) }, 3000, 3},
		"read":     {func(_ *Graph, x *Tensor) *Tensor { return x.scale(first(x)) }, 50, 2},
		"inputs":   {func(g *Graph, x *Tensor) *Tensor { return x.add(g.Input(kernel.F32, path, 0, large)) }, 30, 10},
	} {
		g, d := newGraph(t)
		d.dry = true
		x := g.Empty(kernel.F32, large)
		for i := range c.iterations {
			x = c.next(g, x)
			if d.buffers > c.buffers || len(g.resident) > 2*c.buffers {
				t.Fatalf("%s: iteration %d has %d buffers and %d results", name, i, d.buffers, len(g.resident))
			}
		}
	}
}

func TestProbesDoNotKeepTheirSteps(t *testing.T) {
	g, d := newGraph(t)
	d.dry = true
	x := g.Empty(kernel.F32, large)
	var probes []*Tensor
	for range 100 {
		x = x.scale(2)
		probes = append(probes, x.Range(0, 5, 6))
	}
	Concat(0, probes...).Eval()
	if d.buffers > 3 {
		t.Errorf("the probes hold %d buffers", d.buffers)
	}
}

func TestLargeProductsAreSplitAmongLists(t *testing.T) {
	g, d := newGraph(t)
	d.dry = true
	x := g.Empty(kernel.F32, 4096, 4096)
	x.MatMul(x).Reshape(1, 1, 1, 1<<24).Correlate(g.Empty(kernel.F32, 1, 1, 1, 70_000)).Eval()
	if d.lists < 2 {
		t.Errorf("the work took %d lists", d.lists)
	}
}

func TestFailureOfTheDeviceFailsEveryLaterRead(t *testing.T) {
	g, _ := newGraph(t)
	x := upload(g, []float32{1}, 1)
	for _, do := range []func(){func() { g.Input(kernel.F32, "missing", 0, 1) }, x.Eval} {
		if err := abort.Catch(do); !errors.Is(err, guest.ErrDevice) {
			t.Errorf("the error is %v, want that of the device", err)
		}
	}
}

type fullDevice struct{ guest.Device }

func (d fullDevice) Alloc(uint64) (kernel.Buffer, error) { return d.Device.Alloc(1 << 60) }

func TestLackOfMemoryNamesTheShape(t *testing.T) {
	err := abort.Catch(New(fullDevice{}, machine.Target{}).Random(kernel.Uniform, 1, 0, []int{1024, 512}).Eval)
	if err == nil || !strings.Contains(err.Error(), "[1024 512] (2 MiB); raise submit's --min-vram") {
		t.Errorf("the error is %v", err)
	}
}
