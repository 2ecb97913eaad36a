//go:build slow

package cuda_test

import (
	"flag"
	"os"
	"strings"
	"testing"

	"idlemesh/gpu/device"
	"idlemesh/gpu/device/custom"
	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/trial"
	"idlemesh/gpu/kernel"
)

var (
	firstSeed  = flag.Uint64("seed", 0, "seed of the first generated own kernel")
	ownKernels = flag.Uint64("kernels", 100, "number of generated own kernels")
)

func TestOwnKernelsGiveTheInterpretersBytes(t *testing.T) {
	in := newInterpreter(t)
	if err := trial.Check(in.open(t), *firstSeed, *ownKernels); err != nil {
		log, _ := os.ReadFile(in.log)
		t.Errorf("%v\n%s", err, log[max(len(log)-500, 0):])
	}
}

// The interpreter claims the threads of an RTX 4090, for which a full stack takes 1.3 GiB more than a context has.
func TestLocalMemoryIsBorrowedFromTheUnusedQuota(t *testing.T) {
	in := newInterpreter(t)
	b := in.open(t)
	d := device.New(b, 2<<30)
	d.UseFallbacks(nil)
	session := d.Session(0, kernel.Reference{FLOPS: 1e12, Bandwidth: 1e12})
	defer session.Close()
	const addI32 = 0x6a
	f := &trial.Function{Params: []ir.Type{ir.I32, ir.I32}}
	f.Op(trial.LocalGet, 0).I32(custom.StackAddress).Op(addI32).Op(trial.LocalGet, 0).Store(ir.I32, 0)
	code := (&trial.Module{Functions: []*trial.Function{f}, StackSize: custom.MaxStack}).Encode()
	c := trial.Case{Code: code, Items: 1, RowSize: 4, Fuel: 1 << 16}
	run := func(wantLaunches, wantReturns int) {
		t.Helper()
		got, err := c.Run(b)
		if err != nil || got.Compare(c.Interpret()) != "" {
			t.Fatalf("%+v, %v", got, err)
		}
		log, _ := os.ReadFile(in.log)
		launches, returns := strings.Count(string(log), "took "), strings.Count(string(log), "limit 0 is 1024")
		if launches != wantLaunches || returns != wantReturns {
			t.Errorf("%d launches and %d returns of memory, want %d and %d", launches, returns, wantLaunches, wantReturns)
		}
	}
	run(1, 0)
	d.Resize(1<<30 + 400<<20)
	run(2, 0)
	buffer, err := session.Alloc(100 << 20)
	if err != nil {
		t.Fatal(err)
	}
	run(2, 1)
	session.Free(buffer)
	run(3, 1)
}
