package native

import (
	"flag"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/specialize"
	"idlemesh/gpu/device/internal/custom/trial"
	"idlemesh/gpu/device/internal/custom/wasm"
)

var (
	firstSeed = flag.Uint64("seed", 0, "seed of the first generated kernel")
	kernels   = flag.Uint64("kernels", 60, "number of generated kernels of each kind")
)

func requireMachineCode(t testing.TB) {
	if !canExecute() {
		t.Skip("unavailable: machine code for this CPU")
	}
}

// runnerOf returns a runner that uses only vector code or only scalar code, as far as it can.
func runnerOf(k *Kernel, b *ir.Batch, usesVectors bool) (*compiledRunner, *variantRunner) {
	r := &compiledRunner{kernel: k}
	v := r.variantFor(b)
	v.chooser = chooser{votes: int(bit(usesVectors)), pause: math.MaxInt64}
	return r, v
}

// requireInterpreters fails unless the scalar and the vector code of a case have the interpreter's results, whether
// they know the uniforms or not. An access just outside the rows or an input crashes the test. The result says whether
// vector code has finished some items.
func requireInterpreters(t *testing.T, name any, c trial.Case) (usedVectors bool) {
	t.Helper()
	p, err := c.Program()
	if err != nil {
		t.Fatalf("%v: %v", name, err)
	}
	want := c.RunWith(ir.NewInterpreter(p).Run)
	for _, knowsUniforms := range []bool{true, false} {
		k := Compile(p)
		for run, usesVectors := range []bool{false, true, true} {
			got := c.RunWith(func(b ir.Batch) {
				if !knowsUniforms && run == 0 {
					launch := specialize.Launch{Known: []uint32{ir.RowSize}, Uniforms: b.Uniforms, LastItem: math.MaxUint32}
					k.variants = []*variant{k.compile(launch)}
				}
				r, v := runnerOf(k, &b, usesVectors)
				runFenced(t, r, b, run == 1)
				usedVectors = usedVectors || usesVectors && v.state != nil && v.state.Done > 0
			})
			if difference := got.Compare(want); difference != "" {
				t.Fatalf("%v, with vectors %v and known uniforms %v: %s", name, usesVectors, knowsUniforms, difference)
			}
		}
	}
	return usedVectors
}

func runFenced(t *testing.T, r Runner, b ir.Batch, atEnd bool) {
	rows := b.Rows
	b.Inputs = slices.Clone(b.Inputs)
	for i := range b.Inputs {
		var release func()
		b.Inputs[i], release = fenced(t, b.Inputs[i], atEnd)
		defer release()
	}
	var release func()
	b.Rows, release = fenced(t, rows, atEnd)
	defer release()
	r.Run(b)
	copy(rows, b.Rows)
}

func TestVectorsComputeEveryInstruction(t *testing.T) {
	requireMachineCode(t)
	for i, c := range trial.EveryInstruction() {
		if !requireInterpreters(t, i, c) && i == 0 {
			t.Error("the kernel has not run in vectors")
		}
	}
}

func TestVariantsHaveTheInterpretersResults(t *testing.T) {
	requireMachineCode(t)
	for name, generate := range map[string]func(uint64) trial.Case{
		"joined":      trial.Generate,
		"launch":      func(seed uint64) trial.Case { return trial.GenerateLaunch(seed, false) },
		"wild":        func(seed uint64) trial.Case { return trial.GenerateLaunch(seed, true) },
		"expressions": trial.Expressions,
		"indices":     trial.Indices,
		"structs":     trial.Structs,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var inVectors uint64
			for seed := *firstSeed; seed < *firstSeed+*kernels; seed++ {
				inVectors += uint64(bit(requireInterpreters(t, fmt.Sprint("seed ", seed), generate(seed))))
			}
			t.Logf("%d of %d kernels have finished in vectors", inVectors, *kernels)
			if inVectors < *kernels/4 {
				t.Fail()
			}
		})
	}
}

func TestChangingUniformsMakeFewVariants(t *testing.T) {
	requireMachineCode(t)
	c := trial.Indices(1)
	c.RowSize = 2 * wasm.MaxFixedRow // The program then serves rows of any size.
	p, err := c.Program()
	if err != nil {
		t.Fatal(err)
	}
	k := Compile(p)
	r := k.NewRunner()
	for i := range uint64(4 * maxVariants) {
		c.Arguments[1], c.RowSize = 2+i, c.RowSize+4*uint32(i/(2*maxVariants))
		if difference := c.RunWith(r.Run).Compare(c.RunWith(ir.NewInterpreter(p).Run)); difference != "" {
			t.Fatalf("launch %d: %s", i, difference)
		}
		if i == 2*maxVariants-1 && len(k.variants) != exactVariants+1 {
			t.Errorf("one changing argument has made %d variants", len(k.variants))
		}
	}
	if len(k.variants) != maxVariants {
		t.Errorf("there are %d variants", len(k.variants))
	}
}

func TestLongItemsKeepTheFuelOfTheirGroups(t *testing.T) {
	requireMachineCode(t)
	for seed := range uint64(20) {
		c := trial.Indices(seed)
		c.Fuel = entryFuel >> (seed % 5) // A call of machine code then runs only a part of a group.
		requireInterpreters(t, seed, c)
	}
}

func TestStopEndsABatchOfEndlessItems(t *testing.T) {
	p := new(ir.Program)
	b := ir.NewBuilder(p)
	fuel, start := b.NewVariable(ir.I32), b.NewLabel()
	b.Emit(ir.Instr{Op: ir.Move, Dst: fuel, A: b.Compute(ir.I32, ir.Instr{Op: ir.Uniform, Imm: ir.FuelLimit})})
	b.Emit(ir.Instr{Op: ir.Loop, Imm: start})
	b.Emit(ir.Instr{Op: ir.Add, Dst: fuel, A: fuel, B: b.Const(ir.I32, math.MaxUint32)})
	b.Emit(ir.Instr{Op: ir.Stop, Cond: b.Compare(ir.Less, fuel, 0), Imm: uint32(ir.OutOfFuel)})
	b.JumpIf(ir.Cond{}, start)
	b.Emit(ir.Instr{Op: ir.EndLoop})
	b.Emit(ir.Instr{Op: ir.Return, A: fuel})
	b.Finish()
	for _, r := range []Runner{Compile(p).NewRunner(), ir.NewInterpreter(p)} {
		stop, report := make(chan struct{}), new(ir.Report)
		time.AfterFunc(time.Millisecond, func() { close(stop) })
		uniforms := []uint64{ir.FuelLimit: 1 << 20, ir.FirstArgument: 0}
		r.Run(ir.Batch{Items: math.MaxUint32, Uniforms: uniforms, Report: report, Stop: stop}) // All would take weeks.
	}
}
