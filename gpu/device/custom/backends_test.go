package custom

import (
	"crypto/sha256"
	"encoding/binary"
	"flag"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"

	"idlemesh/gpu/device/cpu"
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/trial"
	"idlemesh/gpu/device/internal/custom/wasm"
)

var (
	firstSeed = flag.Uint64("seed", 0, "seed of the first generated kernel")
	kernels   = flag.Uint64("kernels", 100, "number of generated kernels")
)

func newCPU(t testing.TB) *cpu.Backend {
	b := cpu.New(0)
	t.Cleanup(func() { b.Close() })
	return b
}

// requireInterpreters fails unless a backend gives the interpreter's result, and writes nothing else.
func requireInterpreters(t *testing.T, b trial.Backend, name any, c trial.Case) trial.Result {
	t.Helper()
	got, err := c.Run(b)
	if err != nil {
		t.Fatalf("%v: %v", name, err)
	}
	if difference := got.Compare(c.Interpret()); difference != "" {
		t.Fatalf("%v: %s", name, difference)
	}
	return got
}

func TestCPUComputesEveryInstruction(t *testing.T) {
	for i, c := range trial.EveryInstruction() {
		if got := requireInterpreters(t, newCPU(t), i, c); got.Report.MostFuel == 0 {
			t.Errorf("no item of kernel %d has finished: %#x", i, got.Report)
		}
	}
}

func TestCPUComputesGeneratedKernels(t *testing.T) {
	b, finished := newCPU(t), uint64(0)
	for seed := *firstSeed; seed < *firstSeed+*kernels; seed++ {
		c := trial.Generate(seed)
		if _, err := Check(c.Code); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if requireInterpreters(t, b, seed, c).Report.MostFuel > 0 {
			finished++
		}
	}
	if finished < *kernels/2 {
		t.Errorf("only %d of %d kernels have an item without a fault", finished, *kernels)
	}
}

func TestCPUComputesExpressions(t *testing.T) {
	b := newCPU(t)
	for seed := *firstSeed; seed < *firstSeed+*kernels; seed++ {
		if item, fault := requireInterpreters(t, b, seed, trial.Expressions(seed)).Report.Fault(); fault != 0 {
			t.Fatalf("seed %d: item %d has the fault %#x", seed, item, fault)
		}
	}
}

func TestKnownMiscompilationsHaveGosResults(t *testing.T) {
	c := trial.Miscompiled()
	rows := requireInterpreters(t, newCPU(t), "known", c).Rows
	operands := c.Inputs[len(c.Inputs)-8*int(c.Items):] // The last ones are the 32-bit integers.
	word := func(b []byte, i int) uint32 { return binary.LittleEndian.Uint32(b[8*i%len(b):]) }
	for item := range int(c.Items) {
		rotated := bits.RotateLeft32(-word(operands, item), 13) + 1
		isAtMost := uint32((int32(word(operands, item+1))|-0x4482002e)>>3) <= 0xc0000000
		if word(rows, 2*item) != rotated || (word(rows, 2*item+1) == 1) != isAtMost {
			t.Fatalf("item %d has %x, want %#x and %v", item, rows[16*item:][:16], rotated, isAtMost)
		}
	}
}

// The interpreter panics on an access outside a window, so these tests also show that the program checks each one.
func TestWildKernelsStayInTheirRows(t *testing.T) {
	b, kinds := newCPU(t), map[ir.FaultKind]bool{}
	for seed := *firstSeed; seed < *firstSeed+*kernels; seed++ {
		c := trial.GenerateWild(seed)
		report := requireInterpreters(t, b, seed, c).Report
		if report.MostFuel > uint64(c.Fuel) {
			t.Fatalf("seed %d: an item has used %d fuel of %d", seed, report.MostFuel, c.Fuel)
		}
		_, fault := report.Fault()
		kinds[fault.Kind()] = true
	}
	for kind := ir.OutOfFuel; kind <= ir.BadCell; kind++ {
		if !kinds[kind] {
			t.Errorf("no kernel has had a fault of kind %d", kind)
		}
	}
}

func TestCPULaunchesGeneratedKernels(t *testing.T) {
	b, finished := newCPU(t), uint64(0)
	for seed := *firstSeed; seed < *firstSeed+*kernels; seed++ {
		requireInterpreters(t, b, seed, trial.GenerateLaunch(seed, true))
		c := trial.GenerateLaunch(seed, false)
		report := requireInterpreters(t, b, seed, c).Report
		if _, fault := report.Fault(); fault.Kind() == ir.BadRead || fault.Kind() == ir.Invalid {
			t.Fatalf("seed %d: a kernel that stays within its inputs has the fault %#x", seed, fault)
		}
		if report.MostFuel > 0 {
			finished++
		}
	}
	if finished < *kernels/2 {
		t.Errorf("only %d of %d kernels have an item without a fault", finished, *kernels)
	}
}

func TestMutatedKernelsStayInTheirRows(t *testing.T) {
	b, accepted := newCPU(t), 0
	for seed := *firstSeed; seed < *firstSeed+*kernels; seed++ {
		c, random := trial.GenerateWild(seed), rand.New(rand.NewPCG(seed, 1))
		if seed%2 == 0 {
			c = trial.GenerateLaunch(seed, true)
		}
		original := c.Code
		for range 10 {
			c.Code = slices.Clone(original)
			c.Code[random.IntN(len(c.Code))] ^= 1 << random.IntN(8)
			if _, fault := requireInterpreters(t, b, seed, c).Report.Fault(); fault.Kind() != ir.Invalid {
				accepted++
			}
		}
	}
	if accepted < int(*kernels) {
		t.Errorf("only %d mutants have run", accepted)
	}
}

// A check compares the reports of nodes of different releases. Only a change to the generator may change this digest.
func TestFuelAndSitesOfFaultsAreFrozen(t *testing.T) {
	digest := sha256.New()
	for seed := range uint64(200) {
		report := trial.GenerateWild(seed).Interpret().Report
		fmt.Fprintf(digest, "{%d %d}\n", report.FirstFault, report.MostFuel)
	}
	if got, want := fmt.Sprintf("%.8x", digest.Sum(nil)), "d1b0a54b62de41f8"; got != want {
		t.Errorf("the reports have the digest %s, want %s", got, want)
	}
}

// FuzzKernel runs whatever the checker accepts.
func FuzzKernel(f *testing.F) {
	for seed := range uint64(8) {
		f.Add(trial.GenerateWild(seed).Code)
	}
	b, c := newCPU(f), trial.GenerateWild(0)
	f.Fuzz(func(t *testing.T, code []byte) {
		Embedded(code)
		if _, err := Check(code); err != nil {
			return
		}
		program, _ := wasm.Compile(code)
		c.Code, c.Items, c.Arguments = code, 4, make([]uint64, len(program.Arguments))
		requireInterpreters(t, b, "the kernel", c)
	})
}
