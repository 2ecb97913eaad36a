package native

import (
	"testing"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/trial"
	"idlemesh/gpu/device/internal/custom/wasm"
)

// A countingRunner uses lockstep wherever that is allowed, and counts the items that finish in it.
type countingRunner struct {
	*compiledRunner
	finished *uint64
}

func (r countingRunner) Run(b ir.Batch) {
	r.lockstep.bind(r.kernel.Program, &b)
	for done := uint32(0); done < b.Items; done += Lanes {
		group := b
		group.First, group.Items, group.Rows = b.First+done, Lanes, b.Rows[uint64(done)*b.Uniforms[ir.RowSize]:]
		if finished, _ := r.run(r.lockstep, &group, 0, Lanes); finished == Lanes {
			*r.finished += Lanes
		} else {
			r.compiledRunner.Run(group)
		}
	}
}

func TestLockstepGivesTheInterpretersBytes(t *testing.T) {
	if !canExecute() {
		t.Skip("unavailable: AVX2")
	}
	cases := trial.EveryInstruction()
	for seed := range uint64(1500) {
		if trial.IsRegular(seed) {
			cases = append(cases, trial.Generate(seed), trial.GenerateWild(seed))
		}
	}
	useful := 0
	for i, c := range cases {
		p, err := wasm.Compile(c.Code)
		if err != nil {
			t.Fatal(err)
		}
		if !allowsLockstep(p, p.Varying()) {
			continue
		}
		k := Compile(p)
		k.lockstep = k.load(translateLockstep(p, p.Varying()))
		var finished uint64
		got := c.RunWith(countingRunner{k.NewRunner().(*compiledRunner), &finished}.Run)
		if difference := got.Compare(c.Interpret()); difference != "" {
			t.Fatalf("case %d: %s", i, difference)
		}
		if i == 0 && finished != uint64(c.Items) {
			t.Errorf("only %d items of the kernel with every instruction have run in lockstep", finished)
		}
		if finished > 0 {
			useful++
		}
	}
	if useful < len(cases)/4 {
		t.Errorf("only %d of %d kernels have run in lockstep", useful, len(cases))
	}
}
